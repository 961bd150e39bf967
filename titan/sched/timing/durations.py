"""How long jobs of a run usually take, from their recent ends: integers only.

Kept by namespace and name of run, which outlive a run and which its jobs have in common. Not kept by
worker: one long job would stop a worker from queueing short ones long after it has ended.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from titan.ids import DEFAULT_NAMESPACE
from titan.limits import (
    DEEP_PREFILL_COVER_US,
    DEEP_PREFILL_JOB_US_MAX,
    DEEP_PREFILL_PER_SLOT_MAX,
    DURATIONS_REMEMBERED_MAX,
    NESTED_KINDS_MAX,
    PREFILL_COVER_US,
    PREFILL_PER_SLOT_MAX,
)

_VARYING: Final = re.compile(r"[0-9a-f]{12}|[0-9]+")


class Durations:
    """A moving average per name that rises fast and falls slowly.

    A run that mixes short and long jobs therefore counts as long: queueing a long job on a busy worker
    costs far more than a round trip saves.
    """

    def __init__(self) -> None:
        self._average_us: dict[tuple[str, str], int] = {}
        self._by_kind_us: dict[tuple[str, str, str], int] = {}
        # Where tasks have waited, the same average for each kind of job.
        self._nested_us: dict[tuple[str, str], dict[str, int]] = {}

    def observe(
        self, name: str, duration_us: int, *, team: str = DEFAULT_NAMESPACE, job: str = ""
    ) -> None:
        """A job took this long; 0 means that it never started and says nothing."""
        if duration_us <= 0:
            return
        before = self._average_us.pop((team, name), None)
        self._average_us[team, name] = (
            duration_us if before is None else _blend(before, duration_us)
        )
        if len(self._average_us) > DURATIONS_REMEMBERED_MAX:
            del self._average_us[oldest := next(iter(self._average_us))]
            self._nested_us.pop(oldest, None)
        if job and self._nested_us and (kinds := self._nested_us.get((team, name))) is not None:
            known_us = kinds.pop(kind := kind_of(job), duration_us)
            kinds[kind] = _blend(known_us, duration_us)
            if len(kinds) > NESTED_KINDS_MAX:
                del kinds[next(iter(kinds))]
        if (
            job and max(duration_us, before or 0) > PREFILL_COVER_US
        ):  # floods of short jobs skip this
            key = team, name, kind_of(job)
            self._by_kind_us[key] = (self._by_kind_us.pop(key, duration_us) + duration_us) // 2
            if len(self._by_kind_us) > DURATIONS_REMEMBERED_MAX:
                del self._by_kind_us[next(iter(self._by_kind_us))]

    def observe_wait(self, name: str, job: str, *, team: str, as_us: int) -> None:
        """A task has begun or ended a wait, so jobs like it count as long for now.

        Queued on a worker, each might become a waiting process. The calls that it waits for may be queued.
        """
        self.observe(name, as_us, team=team)
        kinds = self._nested_us.setdefault((team, name), {})
        if (kind := kind_of(job)) in kinds or len(kinds) < NESTED_KINDS_MAX:
            kinds[kind] = max(as_us, kinds.get(kind, 0))

    def nested_us(self, name: str, job: str, *, team: str) -> int | None:
        """Return the average of such jobs, if tasks of the pipeline have waited."""
        kinds = self._nested_us.get((team, name))
        return kinds.get(kind_of(job)) if kinds else None

    def of_kind_ms(self, name: str, job: str, *, team: str) -> int | None:
        """As `of_job_ms`, but never concluded from the pipeline's other jobs."""
        found_us = self._by_kind_us.get((team, name, kind_of(job)))
        return None if found_us is None else -(-found_us // 1000)

    def of_job_ms(self, name: str, job: str, *, team: str) -> int | None:
        """The average of the pipeline's jobs whose ids differ only in numbers. The other jobs of a pipeline
        say nothing about this one, unless all of them are short."""
        found_us = self._by_kind_us.get((team, name, kind_of(job)))
        if found_us is None and is_short(typical_us := self._average_us.get((team, name))):
            found_us = typical_us
        return None if found_us is None else -(-found_us // 1000)

    def typical_us(self, name: str, *, team: str = DEFAULT_NAMESPACE) -> int | None:
        """The average, or None when no job of that name has ended yet."""
        return self._average_us.get((team, name))


@lru_cache(maxsize=DURATIONS_REMEMBERED_MAX)
def kind_of(job: str) -> str:
    """What similar jobs have in common: the id without numbers and the hash of a child task."""
    return _VARYING.sub("", job)


def _blend(before: int, sample: int) -> int:
    if sample > before:
        return before + (sample - before + 1) // 2
    return before - (before - sample) // 8


def is_short(typical_us: int | None, cover_us: int = PREFILL_COVER_US) -> bool:
    """Whether a job is known to be short enough to wait behind another on a worker."""
    return typical_us is not None and typical_us <= cover_us


def prefill_depth(typical_us: int | None, cover_us: int) -> int:
    """How many such jobs may wait for each slot of a worker; 0 when they are long or unknown."""
    if typical_us is None or typical_us > cover_us:
        return 0
    return min(PREFILL_PER_SLOT_MAX, cover_us // max(typical_us, 1))


def deep_prefill_depth(typical_us: int | None, cover_us: int) -> int:
    """The same while their run has the workers to itself."""
    if typical_us is None or typical_us > DEEP_PREFILL_JOB_US_MAX:
        return prefill_depth(typical_us, cover_us)
    cover_us = max(cover_us, DEEP_PREFILL_COVER_US)
    return min(DEEP_PREFILL_PER_SLOT_MAX, cover_us // max(typical_us, 1))
