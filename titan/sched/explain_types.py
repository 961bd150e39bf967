"""The shapes of an explanation, as programs see them. `why/explain.py` fills them. Codes are stable.

The SDK returns these classes, so users' pickles name this module: it must not move.
"""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.blockers import Blocker
from titan.ids import AttemptId, JobId, RunId, WorkerId


class Verdict(msgspec.Struct, frozen=True):
    """What the planner's filters say of one worker: the first that refuses, "" when none does."""

    worker: WorkerId
    filter: str  # closed, tags, size, room, slots, reserved; "" when it could have the job now
    code: str  # what is missing or in the way: offline, cordoned, a tag, the name of a resource, …
    text: str


class PoolVerdict(msgspec.Struct, frozen=True):
    """Whether a pool could start a worker for the job, and why it does not now."""

    pool: str
    serves: bool
    code: str  # lacks, time_limit, or as in `autoscale.Standing`
    text: str


class Remedy(msgspec.Struct, frozen=True, kw_only=True):
    """The smallest change that was found; `text` for people, the rest for programs.

    `kind`: nothing; time (`after_ms`); parents (`jobs` must end); approve (`jobs`); retry (`jobs`);
    open, connect or rest (`worker`); free (`attempts` must end on `worker`, and the job needs at least
    `priority` when that is not 0); worker (one more with `capabilities`, `slots`, `resources`);
    raise_max (`pool`); port; priority (at least `priority`); quota; key; resume; cancel (one of `jobs`);
    volume.
    `proven`: the planner, rehearsed with this change, assigned the job in its next plan.
    """

    kind: str
    text: str = ""
    proven: bool = False
    after_ms: int = 0
    jobs: tuple[JobId, ...] = ()
    worker: WorkerId = WorkerId("")
    attempts: tuple[AttemptId, ...] = ()
    capabilities: tuple[str, ...] = ()
    slots: int = 0
    resources: dict[str, int] = {}
    pool: str = ""
    priority: int = 0


NOTHING: Final = Remedy(kind="nothing")


class Binding(msgspec.Struct, frozen=True):
    """The binding reason, and the change that it suggests when no rehearsal finds one."""

    code: str
    text: str
    change: Remedy = NOTHING


class Why(msgspec.Struct, frozen=True, kw_only=True):
    """Why a job does not run. `code` names the binding reason, `change` what would start it.

    Codes: over, running, queued_on_worker, settling, gate, subrun, parents, delay, retry, placing, next,
    no_workers, capability, namespace, isolation, admins, version,
    size, nodes, port, no_services, offline, no_session, cordoned, draining, resting,
    disk_full, building,
    affinity, lent, lock, returning, suspended, lenders, circle, disconnected,
    attempts, resources, slots, behind, unread, reserved, concurrency, quota, rate, volume, time_limit,
    rollout, held, budget, paused, date, object_storage.
    """

    run: RunId
    job: JobId
    state: str
    code: str
    text: str
    change: Remedy
    ahead: int = 0  # ready jobs that go first; with a turn in `text`, those that it names
    workers: tuple[Verdict, ...] = ()
    pools: tuple[PoolVerdict, ...] = ()
    starts_in_ms: int = 0  # an estimate, while it waits for its turn; 0: none
    blockers: tuple[Blocker, ...] = ()  # all of them; the job's `reason` describes the first
