"""Folding a run's jobs for people: one row for the instances of a foreach, or for many calls of a function.

The masters say which group a job is in (`titan/fsm/rules/fan_outs.py`). The dashboard folds the same way
(`web/src/run/fanouts.ts`).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from titan.api.origins import quoted
from titan.api.states import JobState
from titan.errors import NotFound
from titan.limits import FOLDED_CALLS_MIN

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.api.runs import RunView

CALLS: Final = "()"  # ends the name of a group of calls, which therefore is no job's id
FAILED: Final = ("FAILED", "DEAD")
_URGENCY: Final = {"FAILED": 0, "DEAD": 0, "RUNNING": 1, "WAITING": 2, "PENDING": 3, "CANCELLED": 4}


class FanOut(NamedTuple):
    """A group with its items, failures first. `job` is the foreach job; calls have none."""

    id: str
    job: JobView | None
    items: list[JobView]

    @property
    def counts(self) -> dict[str, int]:
        """The items by state, the most urgent first."""
        return Counter(item.state for item in self.items)

    @property
    def state(self) -> str:
        """The state of the whole."""
        return fan_out_state(self.counts, foreach=self.job.state if self.job else "")


def fan_out_state(items: Iterable[str], *, foreach: str) -> str:
    """That of the most urgent item. A foreach job has the last word, and nothing completes before it."""
    state = min(items, key=lambda one: (urgency(one), one))
    is_decided = foreach and (JobState(foreach).is_over or state not in _URGENCY)
    return str(foreach if is_decided else state)


def urgency(state: str) -> int:
    """A sort key: failures, then live jobs, then the rest."""
    return _URGENCY.get(state, len(_URGENCY))


def is_folded(group: str, size: int) -> bool:
    """Whether a group of this size is shown as one row."""
    return size >= FOLDED_CALLS_MIN or not group.endswith(CALLS)


def folded(jobs: Sequence[JobView]) -> list[JobView | FanOut]:
    """The jobs in their order, with each fan-out in the place of its first job."""
    groups = defaultdict(list)
    for job in jobs:
        if job.group:
            groups[job.group].append(job)
    rows: dict[str, JobView | FanOut] = {}
    for job in jobs:
        if job.id in groups:
            rows[job.id] = FanOut(job.id, job, _failures_first(groups[job.id]))
        elif not job.group or not is_folded(job.group, len(groups[job.group])):
            rows[job.id] = job
        elif job.group not in rows:
            rows[job.group] = FanOut(job.group, None, _failures_first(groups[job.group]))
    return list(rows.values())


def failures(jobs: Sequence[JobView]) -> list[JobView]:
    """The failed jobs, without foreach jobs that merely report the failure of their instances.
    Tolerated failures come last."""
    failed = sorted((job for job in jobs if job.state in FAILED), key=lambda job: job.tolerated)
    groups = {job.group for job in failed if not job.tolerated}
    return [job for job in failed if job.id not in groups]


def finished_of(run: RunView) -> tuple[int, int]:
    """How many jobs have finished, and of how many. A foreach job counts as its instances."""
    counts = run.counts or run.jobs
    return sum(n for state, n in counts.items() if JobState(state).is_over), sum(counts.values())


def items_of(jobs: Sequence[JobView], *, group: str = "", text: str = "") -> list[JobView]:
    """The items of one fan-out, or of all, that contain `text`; failures first. Raises `NotFound`."""
    names = (group, group + CALLS)
    items = [job for job in jobs if job.group and (not group or job.group in names)]
    if group and not items:
        known = ", ".join(list(dict.fromkeys(job.group for job in jobs if job.group))[:10])
        raise NotFound(f"the run has no fan-out '{group}'", hint=known and f"it has {known}")
    return _failures_first(job for job in items if text.casefold() in job.item.casefold())


def with_item(job: JobView) -> str:
    """The job's id, followed by its item if it has one."""
    return f"{job.id} ({quoted(job.item)})" if job.item else job.id


def _failures_first(jobs: Iterable[JobView]) -> list[JobView]:
    return sorted(jobs, key=lambda job: urgency(job.state))
