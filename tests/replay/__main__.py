"""`python -m tests.replay` plays the table of work that runs again, and groups its violations by kind."""
# ruff: noqa: T201

import argparse
import asyncio
import logging
import os
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

from tests.replay.stage import OTHER_PYTHON, play
from tests.replay.table import sample, table

parser = argparse.ArgumentParser(prog="python -m tests.replay", description=__doc__)
parser.add_argument("--sample", type=int, metavar="N", help="play only so many cells")
parser.add_argument("--seed", type=int, default=0, help="chooses the forms and the sample")
parser.add_argument("--only", default="", metavar="PATTERN", help="a regex for WHO/ACTIONS/THEN")
parser.add_argument("--list", action="store_true", help="name the cells, and play none")


async def main(options: argparse.Namespace) -> bool:
    cells, left_out = table(options.seed, only=options.only)
    if not OTHER_PYTHON:
        possible = [cell for cell in cells if cell.event != "another_python"]
        left_out["TITAN_TEST_CLIENTS names no other Python."] = len(cells) - len(possible)
        cells = possible
    if options.sample is not None:
        cells = sample(cells, options.sample, seed=options.seed)
    if not cells:
        parser.error("no cell is selected")
    if options.list:
        print(*cells, sep="\n")
        return True
    violations = defaultdict(list)
    with tempfile.TemporaryDirectory(prefix="replay") as folder:
        async for played in play(cells, Path(folder)):
            if played.violation:
                violations[played.violation].append(played.cell)
                print(played.report(), flush=True)
    for kind, failed in sorted(violations.items()):
        print(f"\n{len(failed)} cells: {kind}", *failed, sep="\n    ")
    print()
    for reason, count in (+left_out).items():
        print(f"{count} cells are left out. {reason}")
    print(f"{len(cells)} cells, {sum(map(len, violations.values()))} violate the rules")
    return not violations


logging.disable(logging.WARNING)
os.environ["TITAN_RUN_AS"] = "root"  # Other users could not write the ledgers.
sys.exit(not asyncio.run(main(parser.parse_args())))
