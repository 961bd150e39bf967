"""`python -m tests.steps FIRST END` plays these seeds, and shows the shortest case for each violation."""
# ruff: noqa: T201

import logging
import sys
from collections import Counter, defaultdict

from tests.steps.cases import Case

logging.disable(logging.WARNING)
seeds = range(int(sys.argv[1]), int(sys.argv[2]))
happened, failures = Counter(), defaultdict(list)
for seed in seeds:
    case = Case(seed).play()
    happened += case.happened
    if case.model.violations:
        failures[case.model.violations[0]].append(case.report())
for rule, reports in failures.items():
    print(f"{len(reports)} cases violate: {rule}\n{min(reports, key=len)}\n")
print(f"{len(seeds)} cases, {sum(map(len, failures.values()))} failed: {dict(happened)}")
sys.exit(bool(failures))
