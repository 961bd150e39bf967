"""The dependencies that wait for a job of another run. Behavior: `titan/fsm/jobs/dependencies.py`."""

from __future__ import annotations

from typing import ClassVar, Final

import msgspec

from titan.fsm.state.inputs import BLOCKED_MS
from titan.ids import JobId, RunId

AWAITING_MS: Final = BLOCKED_MS + 1  # `Job.not_before_ms` of a waiting dependency; no timer has it


class Dependents(msgspec.Struct, array_like=True):
    """The dependencies on one job, oldest first. A cancelled one stays until that job has ended."""

    since: ClassVar[int] = 11
    waiting: dict[tuple[RunId, JobId], None] = {}
    due_ms: int = 0  # when they get the job's outcome; 0 until it has ended
