"""The calls of an attempt in editions 1 and 2, where steps do not declare what they undo."""

from __future__ import annotations

from titan.compat.steps.history import OlderHistory
from titan.sdk.task.call_order import CallOrder


class OlderCallOrder(CallOrder):
    """Takes every step of the user's in an error handler for a cleanup."""

    _history_class = OlderHistory

    def _error_of_step(self, is_users: bool, /) -> BaseException | None:
        return self._note_handling() if is_users else None
