"""What schedules are due: the leader's clock and calendar, and nothing else.

Computes nominal times from the state and proposes them; the state machine takes each once. Forgetting
everything here costs nothing: the next leader computes the same from the same state.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Final

import msgspec

from titan.api.schedules import FireSchedule
from titan.fsm.schedules.firing import is_live, jitter_of
from titan.fsm.state.model import State
from titan.fsm.state.records import Schedule
from titan.fsm.triggers.calendars import backfill_times
from titan.fsm.triggers.seams import joined
from titan.limits import (
    BACKFILLS_RUNNING_MAX,
    CATCHUP_FIRINGS_MAX,
    SCHEDULE_AHEAD_MS,
    SCHEDULE_LATE_MS,
)
from titan.master.leader.services import LeaderService
from titan.spec.cron import Calendar
from titan.spec.namespaces import spelt
from titan.spec.timetable import date_at, interval_to
from titan.spec.version_gates import Since

log = logging.getLogger(__name__)

SCAN_STEPS: Final = 500  # times looked at in one go: ten milliseconds
_NEVER: Final = 2**62


class _Scan:
    """A walk over the times that have come; only the newest are kept."""

    def __init__(self, basis: tuple[int, int], times: Iterator[int]) -> None:
        self.basis = basis
        self.newest: deque[int] = deque(maxlen=CATCHUP_FIRINGS_MAX)
        self.count = 0
        self._times = times

    def advance(self, has_come: Callable[[int], bool]) -> bool:
        """Walk on for a moment; whether the present is reached."""
        for at_ms in islice(self._times, SCAN_STEPS):
            if not has_come(at_ms):
                return True
            self.newest.append(at_ms)
            self.count += 1
        return False


@dataclass
class CronScheduler(LeaderService):
    """Proposes the firings that are due. `now_ms` is the time of day as it is now, which is behind the
    time of the log after some master's clock was ahead."""

    now_ms: Callable[[], int]
    is_held: Callable[[int], bool] = lambda _revision: False

    def __post_init__(self) -> None:
        self._calendars: dict[tuple[str, str], Calendar | None] = {}
        self._scans: dict[str, _Scan] = {}
        self._next: dict[str, tuple[tuple[int, int], int]] = {}  # name → computed from, next time
        self._anew: dict[
            str, tuple[int, int]
        ] = {}  # name → last time, far ahead; since when instead

    async def tick(self) -> None:
        """Fire every schedule that is due."""
        state, now_ms = self.term.state, self.now_ms()
        for name in [name for name in self._next if name not in state.schedules]:
            del self._next[name]
            self._scans.pop(name, None)
            self._anew.pop(name, None)
        for schedule in tuple(state.schedules.values()):
            if self.is_held(schedule.revision):
                continue
            if schedule.name in self._scans or not (
                schedule.is_paused or schedule.name in self._next
            ):
                await asyncio.sleep(0)  # calendar arithmetic follows
            for command in self._due(state, schedule, now_ms=now_ms):
                await self.term.propose(self._dated(state, schedule, command))

    def _dated(self, state: State, schedule: Schedule, command: FireSchedule) -> FireSchedule:
        calendar, at_ms = self._calendar(schedule), command.nominal_ms
        if state.version < Since.RUN_DATES or calendar is None or not at_ms:
            return command
        date = date_at(calendar, at_ms)
        regular, is_due = interval_to(calendar, at_ms), command.kind != "backfill"
        interval = joined(state, schedule, calendar, date, regular, is_due=is_due)
        if state.version >= Since.JOINED_INTERVALS:
            command = msgspec.structs.replace(command, following_ms=calendar.next_after(at_ms) or 0)
        return msgspec.structs.replace(command, date=date, interval=interval)

    def _due(self, state: State, schedule: Schedule, *, now_ms: int) -> Iterator[FireSchedule]:
        if schedule.queue and not any(is_live(state, run) for run in schedule.live):
            yield _fire(schedule, schedule.queue[0], kind="queued")
        if schedule.backfill is not None:
            yield from self._backfill(state, schedule)
        if not schedule.is_paused and self._next_ms(schedule) <= now_ms:
            yield from self._catch_up(schedule, now_ms=now_ms)

    def _basis(self, schedule: Schedule) -> tuple[int, int]:
        """The revision, and the time after which it fires next: that of its last firing.

        A clock that was far ahead has fired times whose day has not come. The timetable does not wait for
        that day: it begins anew when this is noticed, as the state machine allows.
        """
        last_ms, now_ms = schedule.last_nominal_ms, self.now_ms()
        if last_ms > now_ms + SCHEDULE_AHEAD_MS:
            known = self._anew.get(schedule.name)
            if known is None or known[0] != last_ms:
                known = self._anew[schedule.name] = (last_ms, now_ms)
            last_ms = known[1]
        return schedule.revision, last_ms

    def _next_ms(self, schedule: Schedule) -> int:
        """When it fires next, its jitter included; computed once for each firing."""
        basis = self._basis(schedule)
        known = self._next.get(schedule.name)
        if known is None or known[0] != basis:
            calendar = self._calendar(schedule)
            nominal_ms = calendar.next_after(basis[1]) if calendar else None
            due_ms = _NEVER if nominal_ms is None else nominal_ms + jitter_of(schedule, nominal_ms)
            known = self._next[schedule.name] = (basis, due_ms)
        return known[1]

    def _catch_up(self, schedule: Schedule, *, now_ms: int) -> Iterator[FireSchedule]:
        """The nominal times that have come since the last one, as `catchup` says. A schedule by the minute
        that nobody fired for a year has half a million: they are counted over many looks."""
        basis = self._basis(schedule)
        scan = self._scans.get(schedule.name)
        if scan is None or scan.basis != basis:
            calendar = self._calendar(schedule)
            if calendar is None:
                return
            scan = self._scans[schedule.name] = _Scan(basis, calendar.firings(basis[1]))
        if not scan.advance(lambda at: at + jitter_of(schedule, at) <= now_ms):
            return
        del self._scans[schedule.name]
        due = list(scan.newest)
        if not due:
            return
        chosen, missed = choose(due, catchup=schedule.spec.catchup, now_ms=now_ms)
        missed += scan.count - len(due)
        if not chosen:
            yield _fire(schedule, due[-1], kind="missed", missed=missed)
        for place, nominal_ms in enumerate(chosen):
            yield _fire(schedule, nominal_ms, missed=missed if place == 0 else 0)

    def _backfill(self, state: State, schedule: Schedule) -> Iterator[FireSchedule]:
        asked = schedule.backfill
        calendar = self._calendar(schedule)
        if asked is None:
            return
        # A held run may wait for the very date that this backfill is to run. Its trigger paces it.
        running = sum(is_live(state, run) and not state.runs[run].is_held for run in schedule.live)
        if running >= (BACKFILLS_RUNNING_MAX if schedule.spec.overlap == "allow" else 1):
            return
        times = backfill_times(asked, calendar)
        nominal_ms = next(times, 0)
        yield _fire(schedule, nominal_ms, kind="backfill", is_last=next(times, None) is None)

    def _calendar(self, schedule: Schedule) -> Calendar | None:
        """None when this machine cannot read the expression, which the one that set it could."""
        key = (schedule.spec.cron, schedule.spec.timezone)
        if key not in self._calendars:
            try:
                self._calendars[key] = Calendar(key[0], timezone=key[1])
            except ValueError as error:
                log.warning(
                    "schedule %s cannot fire on this master: %s", spelt(schedule.name), error
                )
                self._calendars[key] = None
        return self._calendars[key]


def choose(due: list[int], *, catchup: str, now_ms: int) -> tuple[list[int], int]:
    """Which of the times that have come fire now, and how many before them are passed over.

    One that is at most `SCHEDULE_LATE_MS` late is on time: an election, or a busy leader, misses nothing.
    """
    on_time = [at for at in due if now_ms - at <= SCHEDULE_LATE_MS]
    missed = [at for at in due if now_ms - at > SCHEDULE_LATE_MS]
    if catchup == "last" and missed:  # one run makes up for all of them
        return due[-1:], len(due) - 1
    kept = missed[-CATCHUP_FIRINGS_MAX:] if catchup == "all" else []
    return kept + on_time, len(missed) - len(kept)


def _fire(
    schedule: Schedule,
    nominal_ms: int,
    *,
    kind: str = "due",
    missed: int = 0,
    is_last: bool = False,
) -> FireSchedule:
    return FireSchedule(
        name=schedule.name,
        revision=schedule.revision,
        nominal_ms=nominal_ms,
        kind=kind,
        missed=missed,
        is_last=is_last,
    )
