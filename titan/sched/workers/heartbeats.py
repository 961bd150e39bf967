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
from titan.limits import IDLE_HEARTBEAT_MS_MAX

HEARTBEAT_MS: Final = 1000
IDLE_PER_S: Final = 100  # heartbeats of an idle fleet, until the longest interval is reached
BUSY_PER_S: Final = 500  # the same for workers that run jobs
_INTERVAL_MS_MAX: Final = 10_000  # a worker must notice a hung leader within the grace period
_SLOT_MS: Final = 50  # waking an idle leader costs more than a heartbeat does
_SLOT_WORKERS_MAX: Final = (
    1000  # a larger fleet has shorter slots, so that each stays brief to serve
)
_SHORT_SLOT_MS: Final = 10


def interval_ms(workers: int, *, per_s: int) -> int:
    """Return the interval that keeps a fleet near this rate, or 0 for the usual interval."""
    busy_ms = min(workers // BUSY_PER_S * 1000, _INTERVAL_MS_MAX)
    wanted_ms = max(busy_ms, min(workers // per_s * 1000, IDLE_HEARTBEAT_MS_MAX))
    return wanted_ms if wanted_ms > HEARTBEAT_MS else 0


def until_slot_ms(worker: WorkerId, *, every_ms: int, now_ms: int, workers: int = 0) -> int:
    """Return the time until the worker's fixed place in the interval.

    With equal pauses instead, heartbeats that one stall has brought together would stay together.
    """
    slot_ms = _SLOT_MS if workers <= _SLOT_WORKERS_MAX else _SHORT_SLOT_MS
    left_ms = (zlib.crc32(worker.encode()) * slot_ms - now_ms) % every_ms
    return left_ms if left_ms >= _SLOT_MS else every_ms


def are_plain_jobs(state: State, attempts: Iterable[AttemptId]) -> bool:
    """Return whether all are live and none is a service. Deploys wait for reports of the others."""
    found = map(state.attempts.get, attempts)
    return all(attempt and attempt.job not in state.runs[attempt.run].services for attempt in found)
