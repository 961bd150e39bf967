"""`lost_after`: how long the attempts of a disconnected worker wait for it. Reads the state only."""

from __future__ import annotations

import msgspec

from titan.fsm.state.model import Attempt, State, Worker
from titan.limits import LOST_AFTER_DEFAULT_MS_MAX, LOST_AFTER_RUN_MS_MIN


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


def state_of(worker: Worker) -> str:
    """The worker's state as users see it."""
    if worker.online:
        return "online" if worker.mode == "open" else worker.mode
    if worker.disconnected_ms:
        return "restarting" if worker.restart_ms else "disconnected"
    return "lost"
