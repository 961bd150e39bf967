"""Long handlers are generators, so that a master can apply one entry over several turns of its loop.

Each `yield` ends a slice of about a millisecond at most, and passes on that slice's events. Nothing else
changes the state between slices, so the result does not depend on where a master pauses. Other tasks can
read the state there, so its tables and indexes must agree at every `yield`.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from itertools import islice
from typing import TypeAlias, TypeVar, cast

from titan import limits
from titan.fsm.kernel.events import Event

T = TypeVar("T")
R = TypeVar("R")
Sliced: TypeAlias = Generator[Sequence[Event], None, T]


def parts_of(rows: Iterable[T]) -> Iterator[list[T]]:
    """Divide rows into lists that one slice can visit."""
    rest = iter(rows)
    while part := list(islice(rest, limits.ROWS_PER_SLICE)):
        yield part


def each(rows: Iterable[T], visit: Callable[[T], R]) -> Sliced[list[R]]:
    """Call a cheap function for every row, and return its results."""
    results: list[R] = []
    for part in parts_of(rows):
        results += map(visit, part)
        yield ()
    return results


def count_as(slices: int) -> Sliced[None]:
    """End work that could not be divided, and took as long as so many slices."""
    for _ in range(slices):
        yield ()


def at_once(work: Sliced[T]) -> T:
    """Run all slices of work that has no events."""
    try:
        while True:
            events = next(work)
            assert not events, "nobody would hear of these events"
    except StopIteration as end:
        return cast("T", end.value)
