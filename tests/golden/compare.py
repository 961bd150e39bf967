"""Compares today's state machine with that of a released commit: `python -m tests.golden.compare COMMIT`.

Both replay random logs of the released version. They must give the same answers, and the older code
must read today's snapshot as its own. The recordings beside this file hold a few such logs for good.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, Final

import msgpack

from tests.fsm.logs import long_log
from titan.fsm.machine import Machine

VERSION: Final = """
try:
    from titan.api.commands import VERSION
except ImportError:
    from titan.fsm.commands import VERSION
print(VERSION)
"""
# Run by the older code, of which it uses what has been there since the first release.
OLDER: Final = """
import sys, msgpack
from titan.fsm.machine import Machine

def sections(machine):
    return [msgpack.unpackb(block, strict_map_key=False, use_list=False) for block in machine.freeze()]

def differs(case):
    machine, other = Machine(), Machine()
    for index, (payload, digest) in enumerate(case["log"], start=1):
        machine.apply(index, payload)
        if machine.digest != digest:
            return f"entry {index} is answered in another way"
    other.restore(case["snapshot"])
    mine, theirs = sections(machine), sections(other)
    for one, two in zip(mine, theirs):
        if one != two:
            return f"another state, in section {one[0]}: {one[1]!r:.3000} and now {two[1]!r:.3000}"
    return "" if len(mine) == len(theirs) else "another state: it has other sections"

sys.stdout.buffer.write(msgpack.packb([differs(case) for case in msgpack.unpack(sys.stdin.buffer)]))
"""


def case(seed: int, *, steps: int, version: int) -> dict[str, Any]:
    """A log with the digest after each entry, and the snapshot at its end."""
    machine, log = Machine(), []
    grown = long_log(seed, steps=steps, upgrade_at=steps, first=version)
    for index, payload in enumerate(grown, start=1):
        machine.apply(index, payload)
        log.append((payload, machine.digest))
    return {"log": log, "snapshot": list(machine.freeze())}


def _older(code: str, *, home: str, given: bytes = b"") -> bytes:
    return subprocess.run(
        [sys.executable, "-c", code], cwd=home, env={"PYTHONPATH": home},
        input=given, stdout=subprocess.PIPE, check=True,
    ).stdout  # fmt: skip


def main() -> int:
    """Compare; 1 when any log leads elsewhere."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("commit")
    parser.add_argument("--seeds", type=int, default=50)
    parser.add_argument("--steps", type=int, default=400)
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory() as home:
        root = Path(__file__).parent.parent.parent
        archive = subprocess.run(
            ["git", "archive", asked.commit, "titan"], cwd=root, stdout=subprocess.PIPE, check=True
        )
        subprocess.run(["tar", "x", "-C", home], input=archive.stdout, check=True)
        version = int(_older(VERSION, home=home))
        cases = [case(seed, steps=asked.steps, version=version) for seed in range(asked.seeds)]
        answers = msgpack.unpackb(_older(OLDER, home=home, given=msgpack.packb(cases)))
    found = {seed: why for seed, why in enumerate(answers) if why}
    for seed, why in found.items():
        sys.stdout.write(f"seed {seed}: {why}\n")
    sys.stdout.write(f"{len(cases) - len(found)} of {len(cases)} logs lead to the same state\n")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
