"""`titan namespaces`: which there are, and what each holds."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.api.nouns.namespaces import Namespaces
from titan.api.printed import as_printed
from titan.cli import output
from titan.cli.derived import add_plain_commands, reports, shows
from titan.cli.groups import Group
from titan.cli.operate import teams

if TYPE_CHECKING:
    from titan.api.namespaces import NamespaceView
    from titan.sdk import AsyncClient


@click.group(cls=Group)
def namespaces() -> None:
    """Manage namespaces, their quotas and fair shares.

    Namespaces isolate the runs, names and secrets of tenants, and have their own
    rate limits. A namespace is created on first use.

    \b
    Examples:
      titan run --namespace research train.py
      titan namespaces list
    """


@shows(namespaces, Namespaces.list)
def list_namespaces(found: list[NamespaceView], *, client: AsyncClient) -> None:
    """A star marks the current one."""
    output.print_table(
        ("namespace", "your role", "#live runs", "holds"),
        [
            (
                one.name + " *" * (one.name == client.namespace),
                one.role,
                str(one.live_runs),
                _holds(one),
            )
            for one in found
        ],
        empty="you have no permissions in any namespace",
    )


@reports(namespaces, Namespaces.get)
async def get(found: NamespaceView, *, name: str, client: AsyncClient) -> None:
    """It also shows its share, quotas and usage."""
    usage = [team for team in await client.namespaces.usage() if team.name == name]
    if output.wants_json():
        output.print_json({**as_printed(found), "usage": usage[0] if usage else None})
        return
    output.say(f"{name}: {output.counted(found.live_runs, 'live run')}; holds: {_holds(found)}")
    if usage:
        teams.print_teams(usage)


def _holds(one: NamespaceView) -> str:
    words = (f"{count} {noun[:-1] if count == 1 else noun}" for noun, count in one.holds.items())
    return ", ".join(words) or "-"


for _command in (teams.set_team, teams.remove, teams.list_teams, teams.limits):
    namespaces.add_command(_command)


add_plain_commands(namespaces, Namespaces)
