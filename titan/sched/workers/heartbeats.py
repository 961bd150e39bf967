"""Decides when the workers of a large fleet send their next heartbeat.

Each heartbeat costs the leader about as much as a request, so intervals grow with the fleet. A small
fleet keeps the usual interval, and with it the time in which a hung worker or leader is noticed.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable
from typing import Final

from titan.fsm.state.model import State
from titan.ids import AttemptId, WorkerId
from titan.limits import QUIET_HEARTBEAT_MS

HEARTBEAT_MS: Final = 1000
_PER_S: Final = 100  # heartbeats of the whole fleet, until the interval is `QUIET_HEARTBEAT_MS`
_PER_S_MAX: Final = 500  # the same beyond it, until the longest interval is reached
_INTERVAL_MS_MAX: Final = 10_000  # a worker must notice a hung leader within the grace period
_SLOT_MS: Final = 250  # waking an idle leader costs more than a heartbeat does
_PAUSE_MS_MIN: Final = 50  # a nearer slot is the one for which the heartbeat came early
_SLOT_WORKERS_MAX: Final = (
    1000  # a larger fleet has shorter slots, so that each stays brief to serve
)
_SHORT_SLOT_MS: Final = 10


def interval_ms(workers: int) -> int:
    """Return the interval for a fleet of this size, or 0 for the usual interval."""
    needed_ms = min(workers // _PER_S_MAX * 1000, _INTERVAL_MS_MAX)
    wanted_ms = max(needed_ms, min(workers // _PER_S * 1000, QUIET_HEARTBEAT_MS))
    return wanted_ms if wanted_ms > HEARTBEAT_MS else 0


def until_slot_ms(worker: WorkerId, *, every_ms: int, now_ms: int, workers: int = 0) -> int:
    """Return the time until the worker's fixed place in the interval.

    With equal pauses instead, heartbeats that one stall has brought together would stay together.
    """
    slot_ms = _SLOT_MS if workers <= _SLOT_WORKERS_MAX else _SHORT_SLOT_MS
    left_ms = (zlib.crc32(worker.encode()) * slot_ms - now_ms) % every_ms
    return left_ms if left_ms >= _PAUSE_MS_MIN else every_ms


def are_plain_jobs(state: State, attempts: Iterable[AttemptId]) -> bool:
    """Return whether all are live and none is a service. Deploys wait for reports of the others."""
    found = map(state.attempts.get, attempts)
    return all(attempt and attempt.job not in state.runs[attempt.run].services for attempt in found)
