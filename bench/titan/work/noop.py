"""The functions that the benchmark calls: they do nothing, so that all that is measured is Titan."""

from __future__ import annotations

from titan.sdk import task


@task(retries=0)
def nothing() -> None:
    """Nothing."""


@task(retries=0)
def same(item: int) -> int:
    """Return the argument."""
    return item


@task(retries=0)
def following(before: None) -> None:
    """Nothing, after another."""


@task(retries=0)
def add(left: int, right: int) -> int:
    """Next to nothing."""
    return left + right


@task(retries=0)
def total(items: list[int]) -> int:
    """Return the sum."""
    return sum(items)
