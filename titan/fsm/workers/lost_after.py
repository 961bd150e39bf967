"""`lost_after`: how long the attempts of a disconnected worker wait for it. Reads the state only."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.fsm.replicas.deployments import is_own_job
from titan.fsm.state.model import Attempt, State, Worker
from titan.fsm.volumes.placement import is_pinned
from titan.limits import LOST_AFTER_DEFAULT_MS_MAX, LOST_AFTER_RUN_MS_MIN

NEVER_MS: Final = 1 << 62


class _Declared(msgspec.Struct, frozen=True, gc=False):
    lost_after_ms: int | None = None


_decode = msgspec.msgpack.Decoder(_Declared).decode


def default_ms(ran_ms: int) -> int:
    """The wait grows with the work that a rerun would repeat."""
    return 0 if ran_ms < LOST_AFTER_RUN_MS_MIN else min(ran_ms // 2, LOST_AFTER_DEFAULT_MS_MAX)


def due_ms(state: State, attempt: Attempt) -> int:
    """When an attempt of a disconnected worker counts as lost."""
    worker, run = state.workers[attempt.worker], state.runs[attempt.run]
    wait_ms = _decode(run.jobs[attempt.job].spec).lost_after_ms
    if wait_ms is None and is_pinned(state, attempt):
        return NEVER_MS  # giving it up would only take a service offline that may be reachable
    if wait_ms is None and is_own_job(run, attempt.job):
        return NEVER_MS  # no retry could start anyway; its deploy has a deadline
    if wait_ms is None:
        wait_ms = worker.lost_after_ms
    if wait_ms is None:
        is_service = attempt.job in run.services
        wait_ms = 0 if is_service else default_ms(worker.disconnected_ms - attempt.assigned_ms)
    return worker.disconnected_ms + max(wait_ms, worker.restart_ms)


def dues_ms(state: State, worker: Worker) -> list[int]:
    """When each attempt of a disconnected worker is lost; without any, when the worker itself is."""
    attempts = filter(None, map(state.attempts.get, worker.live))  # a namespace sees only its own
    return [due_ms(state, one) for one in attempts] or [worker.disconnected_ms + worker.restart_ms]


def are_all_pinned(state: State, worker: Worker) -> bool:
    """Whether all its attempts wait for it without a limit."""
    return min(dues_ms(state, worker)) == NEVER_MS


def next_due_ms(state: State, worker: Worker) -> int:
    """When the leader has to repeat `DisconnectWorker`."""
    if are_all_pinned(state, worker) and not worker.is_overdue:
        return worker.disconnected_ms + worker.restart_ms
    return min(dues_ms(state, worker))


def last_due_ms(state: State, worker: Worker) -> int:
    """When nothing waits for the worker any more; 0 if it is not disconnected, or for never."""
    last_ms = max(dues_ms(state, worker)) if worker.disconnected_ms else 0
    return 0 if last_ms == NEVER_MS else last_ms


def state_of(worker: Worker) -> str:
    """The worker's state as users see it."""
    if worker.online:
        return "online" if worker.mode == "open" else worker.mode
    if worker.disconnected_ms:
        return "restarting" if worker.restart_ms else "disconnected"
    return "lost"
