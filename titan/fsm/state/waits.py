"""Records of tasks that wait. Handlers: `titan/fsm/jobs/waits.py`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.waits import Wait
from titan.spec.versions import Since7


class Loan(msgspec.Struct, kw_only=True):
    """A live attempt has lent its slots and resources."""

    since: ClassVar[int] = 6
    waits: tuple[Wait, ...]
    recalled: int = 0  # the log index at which it asked for them back: its place in the line
    is_endless: Since7[bool] = False  # see `LendSlot`


class Suspension(msgspec.Struct, frozen=True, kw_only=True):
    """A job has left its process. Like a timer it counts only while the job is held until `until_ms`."""

    since: ClassVar[int] = 6
    waits: tuple[Wait, ...]
    until_ms: int
    has_deadline: bool  # whether the task has chosen that time
