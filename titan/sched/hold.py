"""The capacity that one attempt or proposal holds on a worker."""

from __future__ import annotations

import msgspec

from titan.ids import JobId, RunId
from titan.sched.demand import Need

JobKey = tuple[RunId, JobId]


class Hold(msgspec.Struct, frozen=True, eq=False):
    """Capacity taken on a worker by a live attempt, or by a proposal on its way."""

    job: JobKey
    need: Need
    is_short: bool  # known to end within `Fleet.cover_us`
    is_pinned: bool = False  # the job wants this very worker
    is_lent: bool = False  # its task waits: others may have the capacity
    is_recalled: bool = False  # its task wants it back: it is taken, so that nobody else gets it
    process: str = ""  # the calls of one process hold the capacity together

    @property
    def owner(self) -> JobKey:
        """The job, or a key that stands for its shared process."""
        return (RunId(""), JobId(self.process)) if self.process else self.job
