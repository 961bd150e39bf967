"""Decides which run covers each part of a date, for backfills and dependencies by date alike.

After a schedule has changed, the intervals of its runs no longer match its times. A scheduled time has
succeeded when all of its interval has. This needs no calendar, so apply can call it.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from titan.api.states import RunState
from titan.spec.dates import Interval, ms_of

EARLIEST_MS: Final = -(2**62)
LATEST_MS: Final = 2**62
_DAILY_MS: Final = 18 * 3_600_000  # days differ in length
# The order in which the parts of an interval decide for it.
FAILED, MISSING, ACTIVE, SUCCEEDED = range(4)


class Part(NamedTuple):
    """A stretch of time, without its start. `place` is that of the latest run for it."""

    start_ms: int
    end_ms: int
    verdict: int
    place: int | None


def span_of(interval: Interval | None) -> tuple[int, int] | None:
    """Return the ends of an interval in milliseconds."""
    return None if interval is None else (ms_of(interval.start), ms_of(interval.end))


def is_whole_day(interval: Interval | None) -> bool:
    """Return whether the interval is that of a daily run, at whatever hour."""
    return interval is None or ms_of(interval.end) - ms_of(interval.start) >= _DAILY_MS


def parts_of(
    date: str | None, runs: Sequence[tuple[Interval | None, str]], *, is_daily: bool
) -> list[Part]:
    """Split time into ordered parts. `runs` has each interval and ending ("" if active), oldest first.

    Older editions judge one `date` at a time. Without one, each run covers exactly its interval.
    """
    spans = [_span(date, interval, is_daily=is_daily) for interval, _ in runs]
    edges = sorted({EARLIEST_MS, LATEST_MS, *(edge for span in spans for edge in span)})
    ahead = sorted(range(len(spans)), key=lambda place: -spans[place][0])
    begun: list[int] = []  # a heap of negated places
    found = []
    for start_ms, end_ms in pairwise(edges):
        while ahead and spans[ahead[-1]][0] <= start_ms:
            heapq.heappush(begun, -ahead.pop())
        while begun and spans[-begun[0]][1] <= start_ms:
            heapq.heappop(begun)
        if begun:
            found.append(Part(start_ms, end_ms, _verdict(runs[-begun[0]][1]), -begun[0]))
        else:
            found.append(Part(start_ms, end_ms, MISSING, None))
    return found


def _span(date: str | None, interval: Interval | None, *, is_daily: bool) -> tuple[int, int]:
    """Return the span that a run covers. Where a date's first one starts is left to the date before."""
    if interval is None or (is_daily and is_whole_day(interval)):
        return EARLIEST_MS, LATEST_MS
    is_first = date is not None and interval.start[: len(date)] < date
    return EARLIEST_MS if is_first else ms_of(interval.start), ms_of(interval.end)


def _verdict(ending: str) -> int:
    return ACTIVE if not ending else SUCCEEDED if ending == RunState.COMPLETED.value else FAILED


def between(parts: list[Part], start_ms: int, end_ms: int) -> list[Part]:
    """Return the parts that overlap the interval."""
    first = bisect_right(parts, start_ms, key=lambda one: one.end_ms)
    return parts[first : bisect_left(parts, end_ms, key=lambda one: one.start_ms)]


def deciding(parts: Iterable[Part]) -> Part:
    """Return the part that stands for all: the first that is worst, or the last if all have succeeded."""
    return min(
        parts,
        key=lambda one: (one.verdict, -one.end_ms if one.verdict == SUCCEEDED else one.end_ms),
    )
