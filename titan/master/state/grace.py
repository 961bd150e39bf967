"""The grace period of long entries, during which the leader lets no lock or lease expire.

Renewals wait behind such an entry at every master, and some are refused and retried. The period
therefore lasts beyond the entry, for as long again as the entry took, up to a limit.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Final

_AFTER_S_MAX: Final = 5.0  # covers a client's backoff and a slower follower
_SERIES_S_MAX: Final = 30.0  # an entry that begins later ends the period, so that timers still fire


class Grace:
    """Times the entries that this master applies in parts."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._entry_began_s: float | None = None
        self._began_s = self._ends_s = -math.inf
        self._applying_s = 0.0

    def is_on(self) -> bool:
        """Return whether a renewal that arrived in time may still be waiting."""
        return self._entry_began_s is not None or self._clock() < self._ends_s

    def applying_ms(self) -> int:
        """Return the total duration of the long entries that have ended."""
        return int(self._applying_s * 1000)

    def entry_paused(self) -> None:
        """Note that an entry is partly applied."""
        if not self.is_on():
            self._began_s = self._clock()
        if self._entry_began_s is None:
            self._entry_began_s = self._clock()

    def entry_ended(self) -> None:
        """Note that no entry is partly applied."""
        began_s, self._entry_began_s = self._entry_began_s, None
        if began_s is None:
            return
        now_s = self._clock()
        self._applying_s += now_s - began_s
        if began_s - self._began_s > _SERIES_S_MAX:
            self._ends_s = now_s
        else:
            self._ends_s = max(self._ends_s, now_s + min(now_s - began_s, _AFTER_S_MAX))
