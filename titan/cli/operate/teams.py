"""Shares and quotas of namespaces, and who waits for what: verbs of `titan namespaces`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

import click
import msgspec

from titan.api.nouns.namespaces import Namespaces
from titan.api.teams import Claimant, LimitsView, TeamView, team_command, unknown_resources
from titan.api.workers import WorkerView
from titan.cli import ask, output, verbs
from titan.cli.derived import VerbCall, shows, takes
from titan.cli.options import client_options
from titan.spec.messages import SIZES, quantity, resource_name
from titan.spec.sharing import rate_words

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


@shows(None, Namespaces.usage)
def list_teams(found: list[TeamView]) -> None:
    print_teams(found)


@click.command("set")
@click.argument("name")
@click.option(
    "--share",
    type=int,
    help="Fair-share weight when several namespaces have queued jobs; initially 1.",
)
@click.option("--quota", "quotas", multiple=True, metavar="NAME=N,…",
              help="Limits on concurrent resource use, or none. Replaces all existing quotas.")  # fmt: skip
@client_options(json=True)
def set_team(*, name: str, share: int | None, quotas: tuple[str, ...]) -> None:
    """Create a namespace, or set its fair share and quotas.

    \b
    Examples:
      titan namespaces set research --share 2 --quota gpus=8,slots=64
      titan namespaces set research --quota none
    """

    async def work(client: AsyncClient) -> tuple[TeamView, list[WorkerView]]:
        await client._session.write(
            team_command(name, share=share, quota=",".join(quotas) if quotas else None)
        )
        workers = await client.workers.list()
        return next(one for one in await client.namespaces.usage() if one.name == name), workers

    team, workers = ask.run(work)
    if output.wants_json():
        output.print_json(msgspec.to_builtins(team))
        return
    print_teams([team])
    for warning in unknown_resources(team.quota, workers):
        output.say(warning)


@takes(None, Namespaces.reset, json=False)
def remove(call: VerbCall[bool]) -> None:
    name, was_set = call["name"], call()
    if not was_set:
        verbs.warn_if_missing("namespace", name, lambda client: client.namespaces.get(name))
    output.say(
        f"{name} has a share of 1 and no quota" if was_set else f"nothing was set for {name}"
    )


@shows(None, Namespaces.limits)
def limits(found: LimitsView) -> None:
    output.print_table(
        ("key", "held", "by", "#waiting", "next"),
        [
            (
                one.key,
                f"{one.held}/{one.limit}",
                _first(one.holders),
                str(one.waiting),
                _first(one.next),
            )
            for one in found.keys
        ],
        empty="no concurrency key is held",
    )
    output.print_table(
        ("rate", "limit", "#spent"),
        [(one.name, rate_words(one.limit, one.period_ms), str(one.spent)) for one in found.rates],
        empty="no rate limit is in use",
    )
    if found.more:
        output.say(f"and {found.more} more")


def _first(named: Sequence[Claimant]) -> str:
    return f"{named[0].run} {named[0].job}".strip() if named else "-"


def print_teams(found: Sequence[TeamView]) -> None:
    """The table of shares, usage and queued jobs."""
    rows = [(one.name, str(one.share), _use(one) or "-", _waiting(one) or "-") for one in found]
    output.print_table(("namespace", "#share", "uses", "waiting"), rows, empty="no namespaces")


def _use(team: TeamView) -> str:
    def shown(name: str, amount: float) -> str:
        return quantity(amount, name) if name in SIZES else str(amount)

    most = {name: f"/{shown(name, amount)}" for name, amount in team.quota.items()}
    names = sorted(team.used | team.quota)
    return ", ".join(
        f"{shown(name, team.used.get(name, 0))}{most.get(name, '')} {resource_name(name)}"
        for name in names
    )


def _waiting(team: TeamView) -> str:
    counts = (team.for_workers, team.for_quota, team.for_rates, team.for_keys)
    pairs = zip(counts, ("workers", "its quota", "rates", "keys"), strict=True)
    return ", ".join(f"{count} for {what}" for count, what in pairs if count)
