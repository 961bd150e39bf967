"""The processes of one worker in which calls overlap (`titan/fsm/rules/shared_slots.py`).

Each call has its own hold, but the worker's load counts one hold for the whole process.
"""

from __future__ import annotations

import itertools

import msgspec

from titan.fsm.rules.shared_slots import Overlap
from titan.sched.hold import Hold


class _Process(msgspec.Struct):
    calls: int = 0  # including those that wait, which keep their place in the process
    lent: int = 0
    recalled: int = 0
    counted: Hold | None = None


class SharedProcesses:
    """Counts the calls of each process."""

    __slots__ = ("_by_name", "open")

    def __init__(self) -> None:
        self._by_name: dict[str, _Process] = {}
        self.open: dict[str, dict[str, None]] = {}  # by kind, those that have a slot and room

    def __len__(self) -> int:
        return len(self._by_name)

    def count(self, call: Hold, *, sign: int) -> tuple[Hold | None, Hold | None]:
        """Add or remove a call. Returns the hold of its process before and after."""
        assert call.need.overlap is not None
        kind, calls_max = call.need.overlap
        process = self._by_name.setdefault(call.process, _Process())
        process.calls += sign
        process.lent += sign * call.is_lent
        process.recalled += sign * call.is_recalled
        is_lent = process.lent == process.calls
        is_recalled = not is_lent and process.lent + process.recalled == process.calls
        names = self.open.setdefault(kind, {})
        if is_lent or is_recalled or process.calls >= calls_max:
            names.pop(call.process, None)
        else:
            names[call.process] = None
        if not names:
            del self.open[kind]
        before = process.counted
        if not process.calls:
            del self._by_name[call.process]
            return before, None
        if before is None or (before.is_lent, before.is_recalled) != (is_lent, is_recalled):
            process.counted = Hold(
                call.owner, call.need, is_short=False, is_lent=is_lent, is_recalled=is_recalled
            )
        return before, process.counted

    def choose(self, overlap: Overlap) -> str:
        """Return the process for one more call: an open one, or else one that needs a slot."""
        if names := self.open.get(overlap.kind):
            return next(iter(names))
        return next(
            name
            for name in map(overlap.process, itertools.count())
            if name not in self._by_name or self._by_name[name].calls < overlap.calls_max
        )
