"""`python -m tests.reference SEED` shows one scenario; `FIRST LAST` lists the seeds that fail."""

# ruff: noqa: T201

from __future__ import annotations

import sys
from collections import Counter

from tests.reference.scenario import Scenario


def show(seed):
    scenario = Scenario(seed)
    try:
        scenario.play()
    finally:
        print(scenario.report())


def search(first, last):
    counts = Counter()
    for seed in range(first, last + 1):
        try:
            counts += Scenario(seed).play()
            counts["passing seeds"] += 1
        except KeyboardInterrupt:
            break
        except Exception as error:
            counts["failing seeds"] += 1
            print(f"seed {seed}: {error!r}"[:300], flush=True)
    print(dict(counts))
    return bool(counts["failing seeds"])


if __name__ == "__main__":
    seeds = [int(one) for one in sys.argv[1:]]
    sys.exit(show(*seeds) if len(seeds) == 1 else search(*seeds))
