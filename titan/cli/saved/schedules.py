"""`titan schedules`: saved pipelines that start by the clock."""

from __future__ import annotations

import time
from itertools import islice
from typing import TYPE_CHECKING, Any
from zoneinfo import ZoneInfo

import click

from titan.api.printed import as_printed
from titan.api.schedules import ScheduleView
from titan.api.upcoming import fires_after_ms, scheduled
from titan.cli import ask, output, verbs
from titan.cli.display.pauses import say_if_paused
from titan.cli.groups import Group
from titan.cli.options import client_options, every_option, json_option, reason_option
from titan.cli.saved.crontab import import_crontab
from titan.cli.saved.orphans import orphans
from titan.cli.submit.run import read_pairs
from titan.cli.targets import among
from titan.cli.units import Duration
from titan.errors import TitanError, UserError
from titan.moments import timestamp_of
from titan.spec.cron import Calendar
from titan.spec.model import CATCHUPS, OVERLAPS, ScheduleSpec

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

_UPCOMING = 10


async def _all(client: AsyncClient) -> list[ScheduleView]:
    return await client.list_schedules()


@click.group(cls=Group)
def schedules() -> None:
    """Manage cron schedules and backfills.

    A schedule runs a saved pipeline, and fires exactly once per scheduled time in its time zone.

    \b
    Examples:
      titan schedules set etl --cron '0 6 * * *'
      titan schedules get etl
    """


@schedules.command("list")
@client_options(json=True)
def list_schedules() -> None:
    """List the schedules and when each fires next."""

    async def work(client: AsyncClient) -> tuple[list[ScheduleView], dict[str, str]]:
        found = await client.list_schedules()
        return found, await orphans(client, found)

    found, lost = ask.run(work)
    found = verbs.selected("schedules list", found)
    if output.wants_json():
        output.print_json([_printed(one, lost.get(one.name, ""), count=1) for one in found])
        return
    output.print_table(
        ("name", "pipeline", "cron", "zone", "next", "overlap", "running", "queued", "owner"),
        [_row(one, lost.get(one.name, "")) for one in found],
        empty="no schedules; set one with: titan schedules set NAME --cron '0 6 * * *'",
    )


def _printed(one: ScheduleView, problem: str, *, count: int) -> dict[str, Any]:
    printed = as_printed(scheduled(one, count=count, now_ms=_now_ms()))
    return {**printed, **({"problem": problem} if problem else {})}


def _row(one: ScheduleView, problem: str) -> tuple[str, ...]:
    try:
        following = upcoming(one.spec, after_ms=_from_ms(one), count=1)
    except UserError as why:
        following = [f"unknown: {why}"]
    at = "paused" if one.is_paused else following[0] if following else "never"
    if problem:
        at = f"{'paused' if one.is_paused else 'will fail'}: {problem}"
    return (
        one.name,
        f"{one.pipeline}{f' v{one.version}' if one.version else ''}",
        one.spec.cron,
        one.spec.timezone,
        at,
        one.spec.overlap,
        str(len(one.live)),
        str(len(one.queued)),
        one.owner or "-",
    )


def _from_ms(one: ScheduleView) -> int:
    return fires_after_ms(one, now_ms=_now_ms())


def _now_ms() -> int:
    return time.time_ns() // 1_000_000


def _calendar(spec: ScheduleSpec) -> Calendar:
    """Raises `UserError` if this machine cannot read it, such as for a newer time zone."""
    try:
        return Calendar(spec.cron, timezone=spec.timezone)
    except ValueError as why:
        raise UserError(str(why)) from None


def upcoming(spec: ScheduleSpec, *, after_ms: int, count: int) -> list[str]:
    """The next nominal times, in the schedule's own zone."""
    calendar = _calendar(spec)
    return [calendar.local(at_ms) for at_ms in islice(calendar.firings(after_ms), count)]


@schedules.command("get")
@click.argument("name")
@client_options(json=True)
def show(*, name: str) -> None:
    """Show a schedule's history and next ten run times."""

    async def work(client: AsyncClient) -> tuple[ScheduleView, str]:
        one = await client.get_schedule(name)
        return one, (await orphans(client, [one])).get(one.name, "")

    one, problem = ask.run(among(name, _all, work))
    if output.wants_json():
        output.print_json(_printed(one, problem, count=_UPCOMING))
        return
    output.say(f"{one.name}: pipeline {one.pipeline}, {explained(one.spec)}")
    if problem:
        output.say(f"it will fail: {problem}")
    _say_parameters(one)
    if one.owner:
        output.say(f"owner {one.owner}")
    if one.is_paused:
        output.say("paused")
    calendar = _calendar(one.spec)
    if one.backfill_until_ms:
        output.say(f"backfilling until {calendar.local(one.backfill_until_ms)}")
    output.print_table(
        ("scheduled time", "outcome", "kind", "run", "missed before", "why"),
        [
            (
                calendar.local(each.nominal_ms),
                each.outcome,
                each.kind,
                each.run or "-",
                str(each.missed or "-"),
                each.why or "-",
            )
            for each in one.firings
        ],
        empty="it has not fired yet",
    )
    for at in upcoming(one.spec, after_ms=_from_ms(one), count=_UPCOMING):
        output.say(f"next  {at}")


def explained(spec: ScheduleSpec) -> str:
    """A schedule in one line."""
    jitter = f", up to {spec.jitter_ms / 1000:g} s later" if spec.jitter_ms else ""
    words = _calendar(spec).words()
    return (
        f"cron {spec.cron!r} in {spec.timezone} ({words}){jitter}; "
        f"overlap {spec.overlap}, catchup {spec.catchup}"
    )


@schedules.command()
@click.option("--cron", metavar="EXPRESSION", help="The cron expression to preview.")
@every_option()
@click.option(
    "--timezone",
    default="UTC",
    metavar="ZONE",
    show_default=True,
    help="Time zone of the cron expression, such as Europe/Berlin.",
)
@click.option(
    "--count",
    "-n",
    type=click.IntRange(1, 1000),
    default=_UPCOMING,
    show_default=True,
    help="Number of upcoming times to print.",
)
@json_option()
def explain(*, count: int, **fields: Any) -> None:
    """Preview a cron expression without a cluster.

    \b
    Examples:
      titan schedules explain --cron '0 6 * * 1-5'
    """
    spec, now_ms = _spec(**fields), _now_ms()
    output.report(
        "\n".join(upcoming(spec, after_ms=now_ms, count=count)),
        cron=spec.cron,
        times_ms=list(islice(_calendar(spec).firings(now_ms), count)),
    )


@schedules.command("set")
@click.argument("name")
@click.option("--cron", metavar="EXPRESSION",
              help="Cron expression: five fields, six with leading seconds, or an alias such "
              "as @daily.")  # fmt: skip
@every_option()
@click.option(
    "--timezone",
    default="UTC",
    metavar="ZONE",
    show_default=True,
    help="Time zone of the cron expression, such as Europe/Berlin.",
)
@click.option(
    "--pipeline", default="", metavar="NAME", help="The saved pipeline to run.  [default: NAME]"
)
@click.option(
    "--version",
    type=click.IntRange(min=1),
    default=None,
    help="Pipeline version.  [default: the latest]",
)
@click.option(
    "--catchup",
    type=click.Choice(CATCHUPS),
    default="none",
    show_default=True,
    help="Which missed times to run later; all is limited to the latest 1,000.",
)
@click.option(
    "--overlap",
    type=click.Choice(OVERLAPS),
    default="allow",
    show_default=True,
    help="What to do if the previous run is still active.",
)
@click.option(
    "--jitter",
    type=Duration(),
    default=0,
    metavar="DURATION",
    help="Delay each run by up to this long.",
)
@click.option("--paused", is_flag=True, help="Pause the schedule.  [default: unchanged]")
@click.option(
    "--param",
    "pairs",
    multiple=True,
    metavar="NAME=VALUE",
    help="Set a pipeline parameter; may be repeated.",
)
@client_options()
def set_schedule(
    *, name: str, pipeline: str, version: int | None, pairs: tuple[str, ...], **fields: Any
) -> None:
    """Create or replace a cron schedule for a saved pipeline.

    \b
    Examples:
      titan schedules set etl --cron '30 2 * * *' --timezone Europe/Berlin
    """
    spec = _spec(**fields)
    if not fields["paused"]:
        del fields["paused"]

    async def work(client: AsyncClient) -> int:
        return await client.set_schedule(
            name,
            fields,
            pipeline=pipeline or None,
            version=version,
            parameters=read_pairs(pairs),
        )

    ask.run(work)
    output.say(f"{name}: {explained(spec)}")
    if say_state(just_set(name)):
        return
    for at in upcoming(spec, after_ms=_now_ms(), count=1):
        output.say(f"next  {at}")


def _spec(**fields: Any) -> ScheduleSpec:
    from titan.sdk.schedules import read_schedule

    if (fields["cron"] is None) == (fields["every"] is None):
        raise click.UsageError("specify either --cron or --every")
    return read_schedule(fields)


@schedules.command()
@click.argument("name")
@reason_option()
@client_options()
def pause(*, name: str, reason: str) -> None:
    """Pause a schedule."""

    async def work(client: AsyncClient) -> bool:
        return await client.pause_schedule(name, reason=reason)

    output.say(
        f"{name} is paused"
        if ask.run(among(name, _all, work))
        else f"{name} is already paused{'; the reason is not recorded' * bool(reason)}"
    )


@schedules.command()
@click.argument("name")
@reason_option()
@client_options()
def resume(*, name: str, reason: str) -> None:
    """Resume a schedule.

    Its catchup policy determines which missed times run.
    """

    async def work(client: AsyncClient) -> tuple[bool, ScheduleView]:
        return await client.resume_schedule(name, reason=reason), await client.get_schedule(name)

    was_paused, one = ask.run(among(name, _all, work))
    output.say(f"{name} is resumed" if was_paused else f"{name} was not paused")
    for at in upcoming(one.spec, after_ms=_now_ms(), count=1):
        output.say(f"next  {at}")


@schedules.command("run")
@click.argument("name")
@client_options(json=True)
def run_now(*, name: str) -> None:
    """Run the schedule's pipeline now and print the run ID."""

    async def work(client: AsyncClient) -> tuple[ScheduleView, str]:
        one, run = await client.get_schedule(name), str(await client.run_schedule(name))
        await say_if_paused(client, run)
        return one, run

    one, run = ask.run(among(name, _all, work))
    output.report(run, run=run, pipeline=one.pipeline, is_paused=one.is_paused)
    still = "; the schedule is still paused" * one.is_paused
    output.say(
        f"started pipeline {one.pipeline}{still}; to follow it: titan wait {run}{output.here()}",
        err=True,
    )


@schedules.command()
@click.argument("name")
@click.option(
    "--since",
    metavar="WHEN",
    default="",
    help="Start of the range (inclusive), in the schedule's zone.",
)
@click.option(
    "--until",
    metavar="WHEN",
    default="",
    help="End of the range (exclusive), in the schedule's zone.  [default: now]",
)
@click.option("--dry-run", is_flag=True, help="List the times that would run, and change nothing.")
@client_options(json=True)
def backfill(*, name: str, since: str, until: str, dry_run: bool) -> None:
    """Run a schedule for a past time range.

    Starts a few runs at a time, oldest first.

    \b
    Examples:
      titan schedules backfill etl --since 2026-01-01 --until 2026-02-01
    """
    if not since:
        raise click.UsageError("specify --since")

    async def work(client: AsyncClient) -> None:
        one = await client.get_schedule(name)
        local, zone = _calendar(one.spec).local, ZoneInfo(one.spec.timezone)
        start = timestamp_of(since, "--since", zone=zone)
        end = timestamp_of(until or "now", "--until", zone=zone)
        if end <= start:
            raise UserError("--until must be later than --since")
        times = await client._backfill(name, start, end, dry_run=dry_run)
        from_ms, until_ms = round(start * 1000), round(end * 1000)
        span = f"{name} from {local(from_ms)} until before {local(until_ms)}"
        if times is None:
            span += ", although it is paused" * one.is_paused
            text = f"backfilling {span}; check progress: titan schedules get {name}{output.here()}"
            output.report(text, name=name, from_ms=from_ms, until_ms=until_ms)
            return
        times_ms = [round(at.timestamp() * 1000) for at in times]
        head = f"would start {output.counted(len(times), 'run')} of {span}"
        output.report("\n".join([head, *map(local, times_ms)]), name=name, times_ms=times_ms)

    ask.run(among(name, _all, work))


@schedules.command()
@click.argument("name")
@client_options(json=True)
def delete(*, name: str) -> None:
    """Delete a schedule.

    Active runs continue.
    """

    async def work(client: AsyncClient) -> bool:
        return await client.delete_schedule(name)

    existed = ask.run(work)
    text = f"{name} is deleted" if existed else f"there is no schedule {name}; nothing was deleted"
    output.report(text, name=name, deleted=existed)


schedules.add_command(import_crontab)


def just_set(name: str) -> ScheduleView | None:
    """A schedule that was just set; None if it cannot be read, which must not fail the command."""
    try:
        return ask.run(lambda client: client.get_schedule(name))
    except TitanError:
        return None


def say_state(one: ScheduleView | None) -> bool:
    """Says a schedule's parameters, and whether it is paused, which it returns."""
    if one is None:
        return False
    _say_parameters(one)
    if one.is_paused:
        output.say(f"it is paused; to resume: titan schedules resume {one.name}{output.here()}")
    return one.is_paused


def _say_parameters(one: ScheduleView) -> None:
    if one.parameters:
        output.say(f"with  {' '.join(f'{key}={value}' for key, value in one.parameters.items())}")
