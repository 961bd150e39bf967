"""Which checkpoint files of different ranks belong to one save, judged by the numbers in their names.

`step-7/rank-0.pt` and `step-7/rank-1.pt` have one shape. One number counts the ranks, or their devices.
The others tell the saves apart. `rank_resume.resume` decides what follows from that.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from titan.spec.globs import LOGS, first_match

_NUMBER: Final = re.compile(r"[0-9]+")

Held = tuple[int, str]  # a rank, and a path that it has saved


class Series(NamedTuple):
    """The files of one shape, by save."""

    complete: list[list[Held]]  # the saves that all of its ranks have, the oldest first
    ahead: list[Held]  # of later saves
    names_ranks: bool  # otherwise the ranks use the same names


def is_state(path: str) -> bool:
    """Whether a program may resume from the file."""
    return first_match(LOGS, path) is None and ".tfevents." not in path


def shape_of(path: str) -> str:
    """The path without its numbers."""
    return _NUMBER.sub("0", path)


def series_in(files: Iterable[Held]) -> Iterator[Series]:
    """One for each shape that several ranks have saved, unless its names show no relation."""
    shapes: dict[str, dict[Held, tuple[int, ...]]] = {}
    for rank, path in files:
        numbers = tuple(map(int, _NUMBER.findall(path)))
        shapes.setdefault(shape_of(path), {})[rank, path] = numbers
    for numbered in shapes.values():
        ranks = {rank for rank, _ in numbered}
        if len(ranks) < 2:
            continue
        at = _place_of_rank(numbered, ranks)
        saves: dict[tuple[int, ...], list[Held]] = {}
        for held, numbers in numbered.items():
            key = numbers if at is None else numbers[:at] + numbers[at + 1 :]
            saves.setdefault(key, []).append(held)
        sizes = {
            key: [sum(one == rank for one, _ in saves[key]) for rank in ranks] for key in saves
        }
        full = [max(column) for column in zip(*sizes.values(), strict=True)]
        complete = sorted(key for key in saves if sizes[key] == full)
        if complete or at is not None:
            ahead = [one for key in saves if [key] > complete[-1:] for one in saves[key]]
            yield Series([saves[key] for key in complete], ahead, at is not None)


def _place_of_rank(numbered: Mapping[Held, tuple[int, ...]], ranks: Collection[int]) -> int | None:
    """Which of the numbers counts the ranks or their devices, from 0 or else from 1."""
    for first in (0, 1):
        for at in range(len(next(iter(numbered.values())))):
            seen = {(rank, numbers[at]) for (rank, _), numbers in numbered.items()}
            devices = max(sum(one == rank for one, _ in seen) for rank in ranks)
            if all((number - first) // devices == rank for rank, number in seen):
                return at
    return None
