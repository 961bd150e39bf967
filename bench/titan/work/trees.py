"""A tree reduction, for any system whose futures can be arguments."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from bench import program

Submit = Callable[[Any, Any], Any]
_WARM_UP_CALLS = 50


def add(left: int, right: int) -> int:
    """The work of each call."""
    return left + right


def figures(calls: int, submit: Submit, get: Callable[[Any], int]) -> program.Figures:
    """Of a tree of that many calls of `add`, after a small one."""
    _reduce(_WARM_UP_CALLS, submit, get)
    used_s, start = program.family_cpu_s(), time.perf_counter()
    _reduce(calls, submit, get)
    took_s = time.perf_counter() - start
    return {"per_s": calls / took_s, "cpu_us": (program.family_cpu_s() - used_s) * 1e6 / calls}


def _reduce(calls: int, submit: Submit, get: Callable[[Any], int]) -> None:
    """Sum the numbers up to `calls`, and check the sum."""
    level: list[Any] = list(range(calls + 1))
    while len(level) > 1:
        odd = level[-1:] if len(level) % 2 else []
        level = [*map(submit, level[::2], level[1::2]), *odd]
    total = get(level[0])
    assert total == calls * (calls + 1) // 2, total
