"""The time that a leader stamps its entries with: it goes on whatever happens to the wall clocks.

Committed time never goes backwards, so after a leader whose wall clock was an hour ahead, one that
trusted its own would stand still for that hour and every delay and back-off with it. This clock is never
behind committed time. When it has been ahead of the wall clock for a while it runs slower than time,
until they meet. When it was the wall clock that was wrong, and is put right, this one makes up for that
slowly too: a jump would end locks before their time. For the same reason a master follows the time of
its leader, and goes on from there when it leads itself, whatever its own wall clock says. What goes by the
time of day, as schedules do, asks `time_of_day_ms` instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Final

from titan.common.polling import aligned_s

SLOWNESS: Final = 0.75  # an hour is made up for in four, and delays take a third longer meanwhile
HASTE: Final = 0.01  # of the time of a lock: less than what its holder needs to know that it has it
PATIENCE_S: Final = 60.0  # clocks are wrong for a moment, too
APART_MS: Final = 1000  # more than masters on one network differ by
FOLLOW_S: Final = 1.0


class LeaderClock:
    """`now_ms` is for stamps and timers of this master; see the module."""

    def __init__(
        self,
        *,
        wall_ms: Callable[[], int],
        monotonic_s: Callable[[], float],
        committed_ms: Callable[[], int],
    ) -> None:
        self.time_of_day_ms = wall_ms
        self._monotonic_s = monotonic_s
        self._committed_ms = committed_ms
        self._last_ms = 0.0
        self._last_s = monotonic_s()
        self._lost_ms = 0.0  # by running slower, and not made up for
        self._met_s = monotonic_s()  # when it was last not ahead of the wall clock
        self._heard_ms: int | None = None  # what was committed when this master last followed

    def now_ms(self) -> int:
        """Milliseconds since 1970, never less than what was answered or committed before."""
        now_s, wall_ms = self._monotonic_s(), self.time_of_day_ms()
        passed_ms = max(0.0, now_s - self._last_s) * 1000
        steady_ms = self._last_ms + passed_ms
        if wall_ms < steady_ms:
            pace = SLOWNESS if now_s - self._met_s > PATIENCE_S else 1.0
            found_ms = max(wall_ms, self._last_ms + passed_ms * pace)
            self._lost_ms += steady_ms - found_ms
        else:
            found_ms = min(wall_ms, max(wall_ms - self._lost_ms, steady_ms + passed_ms * HASTE))
            self._lost_ms = wall_ms - found_ms
            self._met_s = now_s
        self._last_ms = max(found_ms, self._committed_ms())
        self._last_s = now_s
        return int(self._last_ms)

    async def run(self, *, follows: Callable[[], bool]) -> None:
        """Until cancelled. `follows` says whether this master hears a leader and is up to date."""
        while True:
            await asyncio.sleep(aligned_s(FOLLOW_S))
            self.look(follows=follows())

    def look(self, *, follows: bool) -> None:
        """Take over the leader's time when a stamp has come since the last look, and so is a new one."""
        heard_ms, self._heard_ms = self._heard_ms, self._committed_ms() if follows else None
        if heard_ms is None or self._heard_ms is None or heard_ms == self._heard_ms:
            return
        ahead_ms = self.time_of_day_ms() - self._heard_ms
        self._last_ms, self._last_s = self._heard_ms, self._monotonic_s()
        self._lost_ms = ahead_ms if ahead_ms > FOLLOW_S * 1000 + APART_MS else 0.0

    def corrected_ms(self) -> int:
        """The time of day when a stamp made now would differ from it, else 0."""
        time_of_day_ms = self.time_of_day_ms()
        return time_of_day_ms if abs(self.now_ms() - time_of_day_ms) > APART_MS else 0
