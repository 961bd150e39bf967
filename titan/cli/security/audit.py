"""`titan audit`: who did what."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import click
import msgspec

from titan.api.cluster import ListOrders, OrderView
from titan.api.filters import audit_action, audit_kind, check_audit_filters
from titan.api.shown import shown_amount, shown_name
from titan.cli import ask, output
from titan.cli.moments import moment_ms
from titan.cli.options import client_options
from titan.errors import Unavailable, UserError
from titan.limits import LIST_PAGE_MAX
from titan.spec.byte_sizes import format_size
from titan.spec.durations import in_words
from titan.spec.messages import SIZES

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def _date(number: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(number / 1000))


# Entries are stored, and programs read them, so their numbers are converted only here.
_RETENTION: Final[tuple[tuple[str, Callable[[int], str]], ...]] = (
    (r"(?:(?<=for )|(?<=history ))ms (\d+)", in_words),
    (r"bytes (\d+)", lambda size: f"size {format_size(size)}"),
)
_UNITS: Final[dict[str, tuple[tuple[str, Callable[[int], str]], ...]]] = {
    "schedule.backfill": ((r"(\d{1,13})", _date),),
    "team.set": tuple(
        (rf"(?<=[ ,]){size}=(\d+)(?=,|$)", partial(shown_amount, size)) for size in SIZES
    ),
    "worker.mode": ((r"(?<=^draining within )(\d+) ms", in_words),),
    "retention.set": _RETENTION,
    "retention.pipeline": _RETENTION,
    "retention.namespace": _RETENTION,
}


def in_plain_units(action: str, detail: str) -> str:
    """An entry's detail with dates, durations and sizes as people read them."""
    for pattern, words in _UNITS.get(action, ()):
        detail = re.sub(pattern, lambda found: words(int(found[1])), detail)  # noqa: B023 - at once
    return detail


async def _export(query: ListOrders, client: AsyncClient) -> None:
    """Fails at the end if it lacks entries that are kept, so that no script takes a part for the whole."""
    from titan.sdk.transport import omissions

    before = 0
    with omissions.collected() as lacks:
        while True:
            asked = msgspec.structs.replace(query, before=before, limit=LIST_PAGE_MAX)
            if not (page := await client._session.read(asked, list[OrderView])):
                break
            for one in page:
                output.print_json_line(one)
            before = page[-1].number
    if not before:
        check_audit_filters(kind=query.kind, action=query.action)
    omissions.note(gap="", deleted=lacks.deleted)
    if lacks.gap:
        raise Unavailable(lacks.gap)


@click.command()
@click.option(
    "--who", default="", metavar="TEXT", help="Filter by user or program names that contain TEXT."
)
@click.option("--object", "about", default="", metavar="TEXT",
              help="Filter by object names that contain TEXT.")  # fmt: skip
@click.option(
    "--kind",
    default="",
    metavar="KIND",
    help="Filter by object kind, such as run, job, worker or key.",
)
@click.option(
    "--action",
    default="",
    metavar="ACTION",
    help="Filter by action, such as run.cancel or worker.mode.",
)
@click.option("--since", default="", metavar="WHEN",
              help="Only entries since this time: 90s, 15m, 2h, 7d or an ISO timestamp.")  # fmt: skip
@click.option("--until", default="", metavar="WHEN", help="Only entries before this time.")
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=50,
    show_default=True,
    help="Maximum number of entries to list.",
)
@click.option(
    "--export", is_flag=True, help="Print all matching entries as JSON Lines, newest first."
)
@client_options(json=True)
def audit(
    *,
    who: str,
    about: str,
    kind: str,
    action: str,
    since: str,
    until: str,
    limit: int,
    export: bool,
) -> None:
    """Show the audit log.

    Lists actions by users and programs, newest first. A secure cluster records the authenticated
    name and the authentication method. In an insecure cluster, names are unverified.

    \b
    Examples:
      titan audit --who ann --since 7d
      titan audit --since 2026-01-01 --export > audit.jsonl
    """
    since_ms, until_ms = moment_ms(since), moment_ms(until, option="until")

    if export:
        source = click.get_current_context().get_parameter_source("limit")
        if source is not click.core.ParameterSource.DEFAULT:
            raise UserError("--export prints all matching entries", hint="use --since, not --limit")
        query = ListOrders(
            who=who,
            object=about,
            kind=audit_kind(kind),
            action=audit_action(action),
            since_ms=since_ms,
            until_ms=until_ms,
        )
        ask.run(partial(_export, query))
        return

    async def work(client: AsyncClient) -> tuple[list[OrderView], bool]:
        found = await client.audit(
            limit,
            who=who,
            about=about,
            kind=kind,
            action=action,
            since=since,
            until=until,
        )
        return found, client.is_safe

    found, is_safe = ask.run(work)
    if output.wants_json():
        output.print_json(found)
        return
    output.print_table(
        ("when", "who", "action", "object", "detail"),
        [
            (
                output.ago(one.at_ms),
                one.who,
                shown_name(one.action),
                one.object,
                in_plain_units(one.action, one.detail),
            )
            for one in found
        ],
        empty="no audit entries",
    )
    if found and not is_safe:
        output.say_claims("names")
