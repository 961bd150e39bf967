"""`titan budgets` and `titan agents`: what trees of runs may use, and agent runs with their stages."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from titan.api.budgets import BudgetView
from titan.cli import ask, output, verbs
from titan.cli.groups import Group
from titan.cli.options import client_options
from titan.cli.units import Duration
from titan.errors import UserError
from titan.sdk.names import Pick, resolve_run
from titan.spec.durations import in_words

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

_COLUMNS = ("budget", "jobs", "cpu time", "wall time", "units", "#waiting", "on limit", "exhausted")


@click.group(cls=Group)
def budgets() -> None:
    """Manage budgets for runs and agents.

    A budget limits the total usage of a run and its sub-runs, or of an agent run.

    \b
    Examples:
      titan budgets set agent:nightly --jobs 1000
    """


@budgets.command("list")
@client_options(json=True)
def list_budgets() -> None:
    """List the budgets."""
    _print_budgets(verbs.selected("budgets list", ask.run(lambda client: client.budgets.list())))


@budgets.command("get")
@click.argument("budget")
@client_options(json=True)
def show(*, budget: str) -> None:
    """Show a budget's limits and usage.

    BUDGET is a run ID or `agent:NAME`.
    """

    async def work(client: AsyncClient) -> BudgetView:
        return await client.budgets.get(await _budget_id(client, budget, pick=Pick.NEWEST))

    one = ask.run(work)
    if output.wants_json():
        output.print_json(msgspec.to_builtins(one))
    else:
        _print_budgets([one])
        if one.gate:
            output.say(
                f"an increase needs approval: titan approve {one.gate} --run "
                f"{one.gate_run}{output.here()}"
            )


@budgets.command("set")
@click.argument("budget")
@click.option("--jobs", type=click.IntRange(min=-1), help="Maximum total number of jobs.")
@click.option(
    "--depth", type=click.IntRange(min=-1), help="Maximum nesting depth of sub-runs; 0 allows none."
)
@click.option("--wall-time", "wall_s", type=Duration(min_s=-1), metavar="DURATION",
              help="Wall-clock limit from the start of the budget, after which its runs are "
              "cancelled.")  # fmt: skip
@click.option("--cpu-time", "cpu_s", type=Duration(min_s=-1), metavar="DURATION",
              help="Limit on the total CPU time of finished attempts.")  # fmt: skip
@click.option("--unit", "pairs", multiple=True, metavar="NAME=N",
              help="Limit on a custom unit that tasks spend, such as tokens=50000; may be "
              "repeated.")  # fmt: skip
@click.option("--on-limit", type=click.Choice(["fail", "queue", "gate"]),
              help="At the limit, reject new work, make it wait, or request approval.")  # fmt: skip
@client_options(json=True)
def set_budget(
    *, budget: str, jobs: int | None, depth: int | None, wall_s: float | None,
    cpu_s: float | None, pairs: tuple[str, ...], on_limit: str | None,
) -> None:  # fmt: skip
    """Set a budget's limits.

    BUDGET is a run ID or `agent:NAME`; an agent budget is created if needed. Omitted limits are
    unchanged, and -1 removes a limit.

    \b
    Examples:
      titan budgets set r-0123456789abcdef0123 --jobs 200
      titan budgets set agent:nightly --jobs 1000 --unit tokens=50000 --on-limit gate
    """
    units = dict(map(_unit, pairs))

    async def work(client: AsyncClient) -> BudgetView:
        return await client.budgets.set(
            await _budget_id(client, budget, pick=Pick.ACTIVE),
            jobs=jobs, depth=depth, wall_time=wall_s, cpu_time=cpu_s, units=units,
            on_limit=on_limit,
        )  # fmt: skip

    one = ask.run(work)
    if output.wants_json():
        output.print_json(msgspec.to_builtins(one))
    else:
        _print_budgets([one])
        if one.depth_max is not None:
            output.say(f"maximum depth of sub-runs: {one.depth_max}", err=True)


async def _budget_id(client: AsyncClient, text: str, *, pick: Pick) -> str:
    return (
        text if text.startswith("agent:") else await resolve_run(client._session, text, pick=pick)
    )


def _unit(pair: str) -> tuple[str, int]:
    name, _, amount = pair.partition("=")
    try:
        return name, int(amount)
    except ValueError:
        raise UserError(f"--unit {pair!r} is not NAME=N", hint="e.g. tokens=50000") from None


def _print_budgets(found: list[BudgetView]) -> None:
    if output.wants_json():
        output.print_json([msgspec.to_builtins(one) for one in found])
        return
    output.print_table(
        _COLUMNS,
        [
            (
                one.id,
                _of(one.jobs, one.jobs_max),
                _of(in_words(one.cpu_us // 1000), _limit(one.cpu_ms_max)),
                _limit(one.wall_ms_max) or "-",
                _units(one) or "-",
                str(one.waiting),
                one.on_limit,
                one.exhausted or "-",
            )
            for one in found
        ],
        empty="no budgets; define one in a pipeline file, or run: titan budgets set agent:NAME "
        "--jobs N",
    )


def _of(spent: object, most: object) -> str:
    return str(spent) if most is None else f"{spent} of {most}"


def _limit(ms: int | None) -> str | None:
    return None if ms is None else in_words(ms)


def _units(one: BudgetView) -> str:
    names = dict.fromkeys((*one.units_max, *one.units))
    return ", ".join(
        f"{name} {_of(one.units.get(name, 0), one.units_max.get(name))}" for name in names
    )


# --- agent runs -----------------------------------------------------------------------------------


@click.group(cls=Group)
def agents() -> None:
    """Show agent runs and their stages.

    An agent run groups the runs that share an agent run ID. Each run is one stage.
    A run with steps and no such ID is listed under its run ID.

    \b
    Examples:
      titan agents get nightly
    """


@agents.command("list")
@click.option(
    "--limit",
    type=click.IntRange(min=1),
    default=100,
    show_default=True,
    metavar="N",
    help="Maximum number of agent runs to list.",
)
@client_options(json=True)
def list_agents(*, limit: int) -> None:
    """List agent runs, newest first."""
    found = ask.run(lambda client: client.agents.list(limit, **verbs.filters()))
    if output.wants_json():
        output.print_json([msgspec.to_builtins(one) for one in found])
        return
    output.print_table(
        ("agent run", "state", "#stages", "jobs", "started", "took", "cpu time", "budget"),
        [
            (
                one.id,
                output.styled(one.state),
                str(one.runs),
                output.count_words(one.jobs),
                output.ago(one.created_ms) if one.created_ms else "-",
                output.took(one.created_ms, one.ended_ms),
                in_words(one.cpu_us // 1000),
                _of(one.budget.jobs, one.budget.jobs_max) + " jobs" if one.budget else "-",
            )
            for one in found
        ],
        empty="no agent runs; a run with steps or an agent_run_id is one",
    )


@agents.command("get")
@click.argument("agent_run_id")
@client_options(json=True)
def show_agent(*, agent_run_id: str) -> None:
    """Show an agent run with its stages, oldest first."""
    one = ask.run(lambda client: client.agents.get(agent_run_id))
    if output.wants_json():
        output.print_json(msgspec.to_builtins(one))
        return
    output.say(f"{one.id}: ", output.styled(one.state), ", ", output.count_words(one.jobs))
    if one.budget is not None:
        _print_budgets([one.budget])
    output.print_table(
        ("stage", "run", "state", "jobs", "started", "took", "cpu time", "by"),
        [
            (
                stage.name,
                stage.run,
                output.styled(stage.state),
                output.count_words(stage.jobs),
                output.ago(stage.created_ms),
                output.took(stage.created_ms, stage.ended_ms),
                in_words(stage.cpu_us // 1000),
                f"{stage.parent_run}/{stage.parent_job}" if stage.parent_run else "-",
            )
            for stage in one.stages
        ],
        empty="no runs yet",
    )
