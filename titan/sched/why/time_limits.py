"""The part of `titan why` about workers with a time limit."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from titan.api.blockers import Blocker, BlockerKind, Wake
from titan.fsm.state.records import Pool
from titan.sched.demand import Need
from titan.sched.explain_types import Binding, Why
from titan.sched.timing.time_needs import pool_time_ms
from titan.sched.workers.filters import TIME_LIMIT
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.durations import in_words

BLOCKER: Final = Blocker(BlockerKind.TIME_LIMIT, Wake.WORKER_JOINED)
_NO_WORKER: Final = ("no_workers", "capability", "size", TIME_LIMIT)


def about(span_ms: int) -> str:
    """A duration in whole seconds."""
    return in_words(max(1000, round(span_ms, -3)))


def time_left(load: WorkerLoad, need: Need) -> str:
    """Why the worker's time limit excludes the job."""
    if load.left_ms <= 0:
        return "has reached its time limit"
    return f"has {about(load.left_ms)} left, and the job needs {about(need.time_ms)}"


def too_short(loads: Sequence[WorkerLoad], need: Need) -> Binding:
    """The binding reason when only their time limits exclude these workers."""
    longest = max(loads, key=lambda load: load.left_ms)
    text = f"no capable worker has enough time left: worker {longest.id} {time_left(longest, need)}"
    return Binding(TIME_LIMIT, text)


def pool_time(pool: Pool, need: Need) -> str:
    """Why no worker of the pool is long enough."""
    has, needs = about(pool_time_ms(pool)), about(need.time_ms)
    return f"a new worker has {has} for jobs, and this job needs {needs}"


def with_short_pools(why: Why) -> Why:
    """If no worker can take the job and the pools that could are all too short, say that instead."""
    short = next((one for one in why.pools if one.code == TIME_LIMIT), None)
    if short is None or why.code not in _NO_WORKER or any(one.serves for one in why.pools):
        return why
    text = f"no worker of pool {short.pool} is ever long enough: {short.text}"
    remedy = f"a longer --time-limit for pool {short.pool}, or {why.change.text or 'a shorter job'}"
    change = msgspec.structs.replace(why.change, text=remedy)
    return msgspec.structs.replace(why, code=TIME_LIMIT, text=text, change=change)
