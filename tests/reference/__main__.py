"""`python -m tests.reference SEED` shows a seed's scenarios; `FIRST LAST` lists the seeds that fail."""

# ruff: noqa: T201

from __future__ import annotations

import sys
from collections import Counter

from tests.reference.scenario import SCENARIOS


def show(seed):
    for kind in SCENARIOS:
        scenario = kind(seed)
        try:
            scenario.play()
        finally:
            print(scenario.report())


def search(first, last):
    counts = Counter()
    for seed in range(first, last + 1):
        try:
            for kind in SCENARIOS:
                counts += kind(seed).play()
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
