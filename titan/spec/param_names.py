"""The variables of a run's parameters: `TITAN_PARAM_run-date`, and for shells `TITAN_PARAM_run_date`."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from typing import Final

_NOT_IN_A_SHELL: Final = re.compile(r"[^A-Za-z0-9_]")


def shell_name(name: str) -> str:
    """The name as shells can read it."""
    return _NOT_IN_A_SHELL.sub("_", name)


def variables(texts: Mapping[str, str]) -> dict[str, str]:
    """Every parameter under its own name, and under the one for shells unless that may mean another."""
    if not texts:
        return {}
    count = Counter(map(shell_name, texts))
    more = {shell_name(name): text for name, text in texts.items() if count[shell_name(name)] == 1}
    return {f"TITAN_PARAM_{name}": text for name, text in {**more, **texts}.items()}
