"""Schedules: saved pipelines that start by themselves."""

from __future__ import annotations

import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime
from itertools import islice, takewhile
from typing import Any, Final

from titan.api.schedules import (
    BackfillSchedule,
    DeleteSchedule,
    GetSchedule,
    ListSchedules,
    PauseSchedule,
    ScheduledRun,
    ScheduleView,
    SetSchedule,
    TriggerSchedule,
)
from titan.common.moments import Moment, timestamp_of
from titan.errors import InvalidSpec, NotFound, UserError
from titan.limits import LIST_PAGE_MAX
from titan.sdk.caller import date_of, dates_of, owner
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.pipelines import PipelinesApi
from titan.spec.dates import Day, Interval, Parameter
from titan.spec.durations import Duration
from titan.spec.inputs import scalars
from titan.spec.model import ScheduleSpec
from titan.spec.version_gates import Since

_PREVIEWED_MAX: Final = 100_000  # times of a backfill; finding them takes about a second


class SchedulesApi(PipelinesApi):
    """Schedules of a client."""

    async def set_schedule(
        self,
        name: str,
        cron: str | Mapping[str, Any] | None = None,
        *,
        pipeline: str | None = None,
        version: int | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        **more: Any,
    ) -> int:
        """Creates or replaces a cron schedule for a saved pipeline. Returns the schedule's revision.

        The pipeline defaults to the one with the schedule's name. `cron` is an expression, or a
        mapping as in YAML. `more` accepts `timezone`, `catchup`, `overlap`, `jitter`, `paused`, and
        `every` in place of `cron`. Without `paused`, a schedule stays paused or active as it is.
        `parameters` can use the run's date: `{"day": "${{ add_days(run.date, -1) }}"}`.

        Raises `InvalidSpec` with all validation errors, or `NotFound` if the pipeline does not exist.
        """
        from titan.spec.schedule_parameters import computed

        given = {**({"cron": cron} if isinstance(cron, str) else cron or {}), **more}
        spec = read_schedule(given)
        if computed(scalars(parameters or {})):  # older masters would pass on the text
            await self._need_version(Since.RUN_DATES, what="an expression in a schedule")
        revision = int(
            await self._write(
                SetSchedule(
                    name=name,
                    spec=spec,
                    pipeline=pipeline or name,
                    version=version or 0,
                    parameters=scalars(parameters or {}),
                    owner=owner(),
                )
            )
        )
        # The definition's `paused` counts only for a new schedule.
        if "paused" in given and (await self.get_schedule(name)).is_paused != spec.paused:
            await self._write(PauseSchedule(name=name, is_paused=spec.paused))
        return revision

    async def list_schedules(self) -> list[ScheduleView]:
        """Returns all schedules, sorted by name, without their history."""
        found: list[ScheduleView] = []
        while True:
            after = found[-1].name if found else ""
            page = await self._read(ListSchedules(after=after), list[ScheduleView])
            found += page
            if len(page) < LIST_PAGE_MAX:
                return found

    async def get_schedule(self, name: str) -> ScheduleView:
        """Returns a schedule with its recent history. Raises `NotFound`."""
        return await self._read(GetSchedule(name=name), ScheduleView)

    async def pause_schedule(self, name: str, *, reason: str = "") -> bool:
        """Pauses a schedule. Returns False if it was already paused. Raises `NotFound`."""
        command = PauseSchedule(name=name, is_paused=True, reason=await self._recordable(reason))
        return bool(await self._write(command))

    async def resume_schedule(self, name: str, *, reason: str = "") -> bool:
        """Resumes a schedule. Missed runs follow its `catchup` policy. Raises `NotFound`."""
        command = PauseSchedule(name=name, is_paused=False, reason=await self._recordable(reason))
        return bool(await self._write(command))

    async def run_schedule(self, name: str, *, date: Day | None = None) -> AsyncRunHandle:
        """Runs a schedule's pipeline now, even if runs overlap. Raises `NotFound` or `InvalidSpec`.

        The run is for `date`, by default that of the latest scheduled time.
        """
        if date is not None:
            await self._need_version(Since.RUN_DATES, what="a run for a date")
        return await self._run_schedule(name, date, None)

    async def _run_schedule(
        self, name: str, date: Day | None, interval: Interval | None
    ) -> AsyncRunHandle:
        command = TriggerSchedule(name=name, owner=owner(), date=date_of(date), interval=interval)
        outcome, run, why = await self._write(command)
        if outcome != "started":
            raise InvalidSpec(why)
        return self._handle(run)

    async def backfill_schedule(self, name: str, start: datetime, end: datetime) -> None:
        """Backfills the scheduled times in `[start, end)`, oldest first, four runs at a time.

        Times without a time zone are UTC. Raises `NotFound`, or `Conflict` if a backfill is in
        progress.
        """
        command = BackfillSchedule(name=name, from_ms=_ms(start), until_ms=_ms(end))
        await self._write(command)

    async def _backfill(
        self,
        name: str,
        since: Moment | None = None,
        until: Moment = "now",
        *,
        dates: Day | Iterable[Day] | None = None,
        missing: bool = False,
        failed: bool = False,
        dry_run: bool = False,
    ) -> list[datetime] | None:
        """Runs a schedule for some dates or a time range, oldest first, four runs at a time.

        `dates`, such as `"2026-12-01..2026-12-07"` or a list, includes both ends, and returns the
        scheduled times that will run. `missing` and `failed` limit it to those without a run, or whose
        latest run did not succeed. `name` may also be a pipeline that only an `upstream` trigger starts.

        Alternatively, the range is from `since` until before `until`. Times without a zone are in the
        schedule's. `dry_run` returns the times instead of running them. Raises `NotFound`, or
        `Conflict` if a backfill is in progress.
        """
        from titan.spec.cron import Calendar, zone_of

        if dates is not None and since is None and until == "now":
            schedule, _, wanted = await self._plan_backfill(
                name, dates_of(dates), missing=missing, failed=failed
            )
            if not dry_run:
                await self._start_backfill(name, wanted)
            zone = zone_of(schedule.spec.timezone if schedule else "UTC")
            return [datetime.fromtimestamp(one.at_ms / 1000, zone) for one in wanted]
        spec = (await self.get_schedule(name)).spec
        zone = zone_of(spec.timezone)
        if since is None or dates is not None or missing or failed:
            raise UserError(
                "give either dates, optionally with missing or failed, or since and until"
            )
        from_ms = round(timestamp_of(since, "since", zone=zone) * 1000)
        until_ms = round(timestamp_of(until, "until", zone=zone) * 1000)
        if until_ms <= from_ms:
            raise UserError("until must be later than since")
        if not dry_run:
            await self._write(BackfillSchedule(name=name, from_ms=from_ms, until_ms=until_ms))
            return None
        firings = Calendar(spec.cron, timezone=spec.timezone).firings(from_ms - 1)
        times = list(islice(takewhile(lambda at_ms: at_ms < until_ms, firings), _PREVIEWED_MAX + 1))
        if len(times) > _PREVIEWED_MAX:
            raise UserError(f"the range has more than {_PREVIEWED_MAX:,} scheduled times")
        return [datetime.fromtimestamp(at_ms / 1000, zone) for at_ms in times]

    async def _plan_backfill(
        self, name: str, dates: str, *, missing: bool, failed: bool
    ) -> tuple[ScheduleView | None, list[ScheduledRun], list[ScheduledRun]]:
        """The schedule if there is one, all times of those dates, and those to run."""
        from titan.api import backfills

        try:
            schedule = await self.get_schedule(name)
            query = backfills.query_for(schedule, dates)
        except NotFound:
            schedule, query = None, backfills.query_by_day(name, dates)
        await self._need_version(Since.RUN_DATES, what="a backfill by date")
        found = await self._read(query, list[ScheduledRun])
        now_ms = time.time_ns() // 1_000_000
        wanted = backfills.chosen(found, missing=missing, failed=failed, now_ms=now_ms)
        return schedule, found, wanted

    async def _start_backfill(self, name: str, times: Sequence[ScheduledRun]) -> None:
        from titan.api import backfills

        if times:
            await self._write(backfills.command_for(name, times))

    async def _explain(
        self,
        cron: str = "",
        *,
        every: Duration | None = None,
        timezone: str = "UTC",
        count: int = 10,
    ) -> list[datetime]:
        """Returns the next times of a cron expression. Raises `InvalidSpec`."""
        from titan.spec.cron import Calendar, zone_of

        spec = read_schedule({"cron": cron or None, "every": every, "timezone": timezone})
        times = Calendar(spec.cron, timezone=spec.timezone).firings(int(time.time() * 1000))
        zone = zone_of(spec.timezone)
        return [datetime.fromtimestamp(at_ms / 1000, zone) for at_ms in islice(times, count)]

    async def delete_schedule(self, name: str) -> bool:
        """Deletes a schedule. Returns whether it existed. Runs that it started continue."""
        return bool(await self._write(DeleteSchedule(name=name)))


def read_schedule(given: Mapping[str, Any]) -> ScheduleSpec:
    """The schedule that the mapping declares. Raises `InvalidSpec` with everything that is wrong."""
    from titan.spec.schedules import schedule

    try:
        spec = schedule(
            {
                key: one
                for key, one in given.items()
                if one is not None or key not in ("cron", "every")
            }
        )
    except ValueError as error:
        raise InvalidSpec(f"schedule: {error}") from None
    assert spec is not None
    return spec


def _ms(moment: datetime) -> int:
    there = moment if moment.tzinfo is not None else moment.replace(tzinfo=UTC)
    return round(there.timestamp() * 1000)
