"""Breaks one promise at a time in a copy of the checkout, and fails unless the tests catch each fault."""

from __future__ import annotations

import argparse
import sys
from fnmatch import fnmatchcase

from tests.mutants.copies import copy_of_checkout
from tests.mutants.table import read_faults
from tests.mutants.trials import Trials, Verdict

PLUGINS = ("pytest_asyncio.plugin", "pytest_timeout", "titan.pytest_plugin")


def say(text: str) -> None:
    sys.stdout.write(f"{text}\n")
    sys.stdout.flush()


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.mutants", description=__doc__)
    parser.add_argument("names", nargs="*", help="faults, patterns or topics (default: all)")
    parser.add_argument("--list", action="store_true", help="only show the faults")
    parser.add_argument("--verbose", action="store_true", help="also show the expected failures")
    options = parser.parse_args()
    faults, chosen = read_faults(), []
    for name in options.names or ["*"]:
        matches = [one for one in faults if one.topic == name or fnmatchcase(one.name, name)]
        if not matches:
            parser.error(f"there is no fault or topic {name!r}; --list shows them")
        chosen += [one for one in matches if one not in chosen]
    if options.list:
        for fault in chosen:
            say(f"{fault.topic:12} {fault.name:32} {fault.promise}")
        return 0
    missed = []
    with copy_of_checkout() as (root, python):
        trials = Trials(root, python=python, plugins=PLUGINS)
        for fault in chosen:
            verdict, output = trials.judge(fault)
            say(f"{verdict:12} {fault.name:32} {fault.promise}")
            if verdict != Verdict.CAUGHT:
                missed.append(fault.name)
            if verdict != Verdict.CAUGHT or options.verbose:
                say(output)
    say(f"The tests caught {len(chosen) - len(missed)} of {len(chosen)} faults.")
    if missed:
        say(f"Not caught: {' '.join(missed)}")
    return int(bool(missed))


if __name__ == "__main__":
    sys.exit(main())
