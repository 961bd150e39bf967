"""Whether a worker may have a job: one small predicate per reason, each answering a code or "".

Placement and `explain` share them, so that what is explained is what is done.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from titan.fsm.replicas import routes
from titan.fsm.state.model import State
from titan.ids import WorkerId
from titan.limits import LENDERS_PER_SLOT_MAX
from titan.sched.demand import Borrows, Need
from titan.sched.hold import JobKey
from titan.sched.workers.worker_load import WorkerLoad
from titan.spec.gpu_shares import GPUS, MEMORY, MILLI, taken
from titan.spec.worker_policy import JobTraits

LENT: Final = "lent"  # in place of a resource: waiting tasks are in the way
TIME_LIMIT: Final = "time_limit"  # in place of a resource: the job would outlast the worker
ADMINS: Final = "admins"  # the worker's jobs could read a master's data
CARD_RESOURCES: Final = (GPUS, MEMORY, MILLI)  # what a job takes of these depends on the worker
_FILLED: Final = ("memory_mb", *CARD_RESOURCES)  # also by a process that waits


def closed(load: WorkerLoad) -> str:
    """Why the worker takes no work at all: offline, no_session, cordoned, draining, resting."""
    if not load.online:
        return "offline"
    if not load.session:
        return "no_session"
    if load.mode != "open":
        return load.mode
    return "resting" if load.rests_until_ms else ""


def lacks_tags(capabilities: tuple[str, ...], requirement: tuple[str, ...]) -> str:
    """The first required tag that is not offered."""
    for tag in requirement:
        if tag not in capabilities:
            return tag
    return ""


def policy_refuses(load: WorkerLoad, need: Need) -> str:
    """`namespace`, `isolation` or `admins` if the worker excludes the job; `version` if it is too old."""
    return refuses(load, need.traits)


def refuses(load: WorkerLoad, traits: JobTraits | None) -> str:
    """The same for any job with these traits. A job of unknown traits is refused by all."""
    if load.policy is not None and (code := load.policy.refuses(traits)):
        return code
    if load.admins_only and not (traits and traits.is_of_admins):
        return ADMINS
    is_too_old = load.old_version and (traits is None or load.old_version < traits.worker_version)
    return "version" if is_too_old else ""


def is_unfit(load: WorkerLoad, need: Need) -> bool:
    """Whether the worker lacks a capability, or its policy or version excludes the job."""
    is_selective = load.policy is not None or load.old_version or load.admins_only
    if is_selective and policy_refuses(load, need):
        return True
    return bool(lacks_tags(load.capabilities, need.requirement))


def lacks_time(load: WorkerLoad, need: Need) -> bool:
    """Whether the worker's time limit excludes the job, as it does one of unknown traits."""
    return bool(load.ends_ms) and (need.traits is None or need.time_ms >= load.left_ms)


def too_small(load: WorkerLoad, need: Need) -> str:
    """The first resource of which even the idle worker has too little."""
    if need.slots > load.slots:
        return "slots"
    asked = need.others
    if asked and MILLI in load.totals:
        asked = taken(asked, load.totals)
    for name, amount in asked:
        if amount > load.totals.get(name, 0):
            return _asked(name, need)
    return TIME_LIMIT if load.ends_ms and lacks_time(load, need) else ""


def lacks_room(load: WorkerLoad, need: Need, *, queued: bool = False) -> str:
    """The first resource besides slots of which too little is free now.

    `attempts`: it holds as many as the state machine allows, whatever they need. A job that may be
    `queued` on the worker can wait there for its CPUs.
    """
    if need.overlap and load.has_process_for(need):
        return TIME_LIMIT if lacks_time(load, need) else ""
    if load.count >= load.count_max:
        return "attempts"
    if load.ends_ms and lacks_time(load, need):
        return TIME_LIMIT
    asked = need.others
    if asked and MILLI in load.totals:
        asked = taken(asked, load.totals)
    for name, amount in asked:
        if amount > (load.room_for(name) if queued else load.free.get(name, 0)):
            return _asked(name, need)
    if load.lenders and kept_by_lenders(load, need):
        return LENT
    return _asked(MILLI, need) if asked and load.cards and lacks_card(load, need) else ""


def lacks_card(load: WorkerLoad, need: Need) -> bool:
    """Whether no single GPU has enough left for the job, or too few are unused."""
    asked, with_lent = taken(need.others, load.totals), need.borrows is not Borrows.ALL
    return load.cards is not None and not load.cards.fits(asked, with_lent=with_lent)


def kept_by_lenders(load: WorkerLoad, need: Need) -> str:
    """What waiting tasks do not lend to such a job; `processes` when there are too many of them."""
    if need.borrows is Borrows.ALL:
        return ""
    if has_too_many_lenders(load, need):
        return "processes"
    for name, amount in taken(need.demand.resources, load.totals):
        if amount and _kept(load, need, name) and amount > available(load, need, name):
            return GPUS if name == MILLI else name
    return ""


def has_too_many_lenders(load: WorkerLoad, need: Need) -> bool:
    """Whether the worker takes only children of its waiting tasks, and the job is none."""
    return need.borrows is not Borrows.ALL and load.lenders >= load.slots * LENDERS_PER_SLOT_MAX


def available(load: WorkerLoad, need: Need, name: str) -> int:
    """How much of a resource such a job could have now. Negative for slots under a queue."""
    free = load.slots - load.used if name == "slots" else load.free.get(name, 0)
    return free - _kept(load, need, name)


def _kept(load: WorkerLoad, need: Need, name: str) -> int:
    is_kept = need.borrows is Borrows.NOTHING or (
        need.borrows is Borrows.UNUSED and name in _FILLED
    )
    return load.lent.get(name, 0) if is_kept else 0


def _asked(name: str, need: Need) -> str:
    """The word by which the job has asked for it: for a whole card, or for a part of one."""
    names = need.shape[1]
    return name if name in names else next(one for one in (GPUS, MEMORY) if one in names)


def lacks_port(load: WorkerLoad, state: State, *, port: int, service: JobKey | None) -> str:
    """`no_services` when the worker is too old to have any, `port` when another one holds the fixed port,
    `withheld` when routes to another one may still lead there."""
    if not load.offers_services:
        return "no_services"
    if service is None:
        return ""
    if port in state.ports.get(load.machine, {}):
        return "port"
    return "withheld" if withholders(load, state, port=port, service=service) else ""


def withholders(load: WorkerLoad, state: State, *, port: int, service: JobKey) -> list[WorkerId]:
    """The workers whose routes keep the service from that port here."""
    target, run = state.workers.get(load.id), state.runs.get(service[0])
    return routes.withholders(state, run, service[1], target=target, port=port) if target else []


def lacks_slots(load: WorkerLoad, need: Need) -> str:
    """`slots` when too few are free now; a job that takes no slot always finds enough."""
    if need.overlap and load.has_process_for(need):
        return ""
    return "slots" if need.slots and need.slots > load.slots - load.used else ""


class Refusal(NamedTuple):
    """The first filter that refuses a worker, and what it says."""

    filter: str  # closed, tags, policy, size, room or slots
    code: str


def trace(load: WorkerLoad, need: Need) -> Refusal | None:
    """All of the filters in the order in which they bind; None when every one lets the worker pass."""
    for name, code in (
        ("closed", closed(load)),
        ("tags", lacks_tags(load.capabilities, need.requirement)),
        ("policy", policy_refuses(load, need)),
        ("size", too_small(load, need)),
        ("room", lacks_room(load, need)),
        ("slots", lacks_slots(load, need)),
    ):
        if code:
            return Refusal(name, code)
    return None
