"""A task whose steps do next to nothing, so that only their records are measured."""

from __future__ import annotations

from titan.sdk import step, task


def increment(number: int) -> int:
    """Return the next number."""
    return number + 1


@task(retries=0)
def count_up(start: int, steps: int) -> int:
    """Add one in each step."""
    for _ in range(steps):
        start = step("increment", increment, start)
    return start
