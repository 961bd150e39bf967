"""What a function call leaves besides its result. Handlers: `titan/fsm/tasks/call_records.py`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.calls import ItemBatch
from titan.ids import AttemptId


class CallRecord(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The stream and the exception of one attempt. Deleted when the job completes or is rerun."""

    since: ClassVar[int] = 7
    attempt: AttemptId
    batches: tuple[ItemBatch, ...] = ()
    size_bytes: int = 0  # of the batches
    raised: bytes = b""  # opaque here: see `titan/calls/exceptions.py`
