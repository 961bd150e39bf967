"""Orders that wait in the warden for a slot, and which jobs pass theirs on. It imports little.

The warden counts no slots: one job ends and one begins. `titan/exec/standby.py` is the other end.
"""

from __future__ import annotations

from titan.exec.warden.spawn import SpawnOrder


class StandbyQueue:
    """In order of arrival; the worker bounds it."""

    def __init__(self) -> None:
        self._waiting: dict[int, SpawnOrder] = {}
        self._passing: set[int] = set()  # jobs whose slot goes to the first that waits

    def add(self, order: SpawnOrder) -> None:
        """Let it wait."""
        self._waiting[order.key] = order

    def take(self, key: int, *, passes_slot: bool = False) -> SpawnOrder | None:
        """The order waits no more; None when a slot was passed to it before."""
        order = self._waiting.pop(key, None)
        if order is not None and passes_slot:
            self._passing.add(key)
        return order

    def job_ended(self, key: int, *, has_succeeded: bool) -> SpawnOrder | None:
        """The order that gets its slot, if any does. After a failure the worker decides."""
        if key not in self._passing:
            return None
        self._passing.remove(key)
        if not has_succeeded or not self._waiting:
            return None
        return self.take(next(iter(self._waiting)), passes_slot=True)

    def stop_passing(self) -> None:
        """No job that runs now passes its slot on."""
        self._passing.clear()
