"""Decides when an attempt can have back what it has lent, for the planner and the handler alike."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from titan.api.waits import CountReturns, LendSlot
from titan.fsm.rules.shared_slots import counted_once
from titan.fsm.sharing import quotas
from titan.fsm.state.model import Attempt, Demand, State, Worker
from titan.spec.gpu_shares import MILLI, taken

QUOTA: Final = "quota"  # in place of a resource: its team has no room for it


def why_not_back(state: State, attempt: Attempt, *, kept: Sequence[Demand] = ()) -> str:
    """Return the resource that others use or have `kept` on the worker; "" if the attempt may go on.

    What nobody else uses is free even where the worker offers less by now than the attempt began with.
    """
    if not quotas.fits_again(state, attempt):
        return QUOTA
    worker = state.workers[attempt.worker]
    if attempt.process in worker.shared:
        return ""  # other calls have kept the slot of its process
    running = (state.attempts[number] for number in worker.live if number not in worker.lenders)
    others = list(counted_once(running))
    used = {**worker.used, "slots": sum(_demand(state, one).of("slots") for one in others)}
    for demand in kept:
        for name, amount in taken(demand.resources, worker.resources):
            used[name] = used.get(name, 0) + amount
    totals = {**worker.resources, "slots": worker.slots}
    for name, amount in taken(_demand(state, attempt).resources, worker.resources):
        if amount and used.get(name) and used[name] + amount > totals.get(name, 0):
            return "gpus" if name == MILLI else name
    if _cards(state, attempt) and any(_may_share(state, attempt, one) for one in others):
        return "gpus"
    return ""


def needs_lent_cards(state: State, worker: Worker, attempt: Attempt) -> bool:
    """Return whether an attempt that has just been counted fits only on cards of tasks that wait."""
    if not _cards(state, attempt):
        return False
    lenders = counted_once(state.attempts[number] for number in worker.lenders)
    lent = sum(_cards(state, lender) for lender in lenders if lender.process not in worker.shared)
    return worker.used.get(MILLI, 0) + lent > worker.resources.get(MILLI, 0)


def count_returns(state: State, query: CountReturns) -> int | None:
    """Answer `CountReturns`."""
    attempt = state.attempts.get(query.attempt)
    if attempt is None or state.version < LendSlot.since:
        return None
    return None if attempt.job in state.runs[attempt.run].services else attempt.returns


def _may_share(state: State, attempt: Attempt, other: Attempt) -> bool:
    """Return whether both may be on one GPU. A process cannot move, and only its worker knows its card."""
    newer = attempt if attempt.id > other.id else other
    return newer.borrows_cards and bool(_cards(state, other))


def _cards(state: State, attempt: Attempt) -> int:
    """Return the attempt's GPU demand in thousandths of a card."""
    offered = state.workers[attempt.worker].resources
    return dict(taken(_demand(state, attempt).resources, offered)).get(MILLI, 0)


def _demand(state: State, attempt: Attempt) -> Demand:
    return state.runs[attempt.run].jobs[attempt.job].demand
