"""Records about transient results. Handlers: `titan/fsm/transient`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.ids import AttemptId, WorkerId
from titan.spec.versions import Since11


class HeldResult(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A transient result that a worker holds. Its manifest is in `State.artifacts`."""

    since: ClassVar[int] = 7
    worker: WorkerId
    attempt: AttemptId  # that made it
    has_future: Since11[bool] = False  # It stays even if no consumer is left.
    is_wanted: Since11[bool] = False  # The leader is to have it stored.

    @property
    def may_be_read(self) -> bool:
        """Return whether something other than the run's jobs may still need it."""
        return self.has_future or self.is_wanted
