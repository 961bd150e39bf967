"""`titan environments`: what workers have built for jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from titan.api.nouns.environments import Environments
from titan.cli import ask, output
from titan.cli.derived import shows
from titan.cli.groups import Group
from titan.cli.options import client_options
from titan.errors import NotFound, UserError
from titan.spec.byte_sizes import format_size

if TYPE_CHECKING:
    from titan.api.environments import EnvironmentList


@click.group(cls=Group)
def environments() -> None:
    """List and delete the environments cached on workers.

    \b
    Examples:
      titan environments list
      titan environments delete 3f2a9c
    """


@environments.command("delete")
@click.argument("ids", nargs=-1, metavar="[ID]...")
@click.option("--all", "is_all", is_flag=True, help="Remove every environment.")
@click.option("--worker", default="", metavar="WORKER", help="Only on this worker.")
@client_options(json=True)
def remove(*, ids: tuple[str, ...], is_all: bool, worker: str) -> None:
    """Remove environments, so that the next job rebuilds them.

    A prefix of an ID is enough. Running jobs keep theirs until they finish.
    """
    if is_all == bool(ids) or "" in ids:
        raise UserError("specify either IDs or --all", hint="titan environments list")
    found = ask.run(
        lambda client: client.environments._remove(None if is_all else ids, worker=worker),
    )
    if output.wants_json():
        output.print_json(msgspec.to_builtins(found))
    else:
        for one in found.environments:
            output.say(f"deleted {one.id} ({one.source}) from {one.worker_name or one.worker}")
        _note_gaps(found)
    for given in ids:
        if not found.omitted and not any(one.id.startswith(given) for one in found.environments):
            raise NotFound(f"no worker has an environment {given}", hint="titan environments list")


@shows(environments, Environments.list)
def list_environments(found: EnvironmentList) -> None:
    rows = [
        (
            one.id,
            one.worker_name or one.worker,
            one.state,
            one.kind or "-",
            one.python or "-",
            format_size(one.size_bytes) if one.size_bytes else "-",
            str(one.jobs),
            f"{output.ago(one.used_ms)} ago" if one.used_ms else "-",
            one.source,
        )
        for one in found.environments
    ]
    columns = ("id", "worker", "state", "kind", "python", "#size", "#jobs", "used", "source")
    output.print_table(columns, rows, empty="no environments")
    _note_gaps(found)


def _note_gaps(found: EnvironmentList) -> None:
    if found.unreachable:
        output.say(f"no answer from {', '.join(found.unreachable)}", err=True)
    if found.omitted:
        output.say(f"{found.omitted} more are not shown; use --worker", err=True)
