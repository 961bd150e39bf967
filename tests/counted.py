"""Measures work as the number of function calls, which the load of the machine does not change."""

from __future__ import annotations

import cProfile
from collections.abc import Callable
from typing import TypeVar

T = TypeVar("T")


def counted(step: Callable[[], T]) -> tuple[T, int]:
    """Return the result of the step and its calls, including those of built-in functions."""
    with cProfile.Profile() as profile:
        result = step()
    return result, sum(entry.callcount for entry in profile.getstats())
