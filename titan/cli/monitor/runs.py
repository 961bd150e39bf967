"""`titan runs`: what was submitted, newest first."""

from __future__ import annotations

__lazy_modules__ = ["titan.api.activity", "titan.api.printed"]

import contextlib
from collections.abc import Mapping
from typing import TYPE_CHECKING

import click

from titan.api.activity import DetachedTask, ListDetachedTasks
from titan.api.nouns.run_changes import RunChanges
from titan.api.nouns.runs import Runs
from titan.api.operations.names import Target
from titan.api.origins import date_words, given_words
from titan.api.pauses import how_to_end, pause_words
from titan.api.runs import NOT_DETACHED, RunView
from titan.cli import ask, output
from titan.cli.derived import add_plain_commands, shows
from titan.cli.groups import Group
from titan.cli.options import client_options
from titan.cli.targets import about, complete_run, run_named
from titan.cli.text import Styled, Text
from titan.cli.units import Duration
from titan.errors import TitanError
from titan.ids import RunId
from titan.limits import FIRST_LOOK_S

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

RUN_STATES = ["PENDING", "RUNNING", "WAITING", "COMPLETED", "FAILED", "CANCELLED"]
_EXIT_TIMED_OUT = 124  # as timeout(1)
_PARAMETERS_CHARS_MAX = 80


@click.group(cls=Group)
def runs() -> None:
    """List and search runs.

    To act on one, use `titan status`, `wait`, `cancel` or `rerun`.

    \b
    Examples:
      titan runs list --state FAILED
    """


@shows(runs, Runs.list, limit={"default": 50})
async def list_runs(found: list[RunView], *, limit: int, client: AsyncClient) -> None:
    """Without a filter or --json, detached calls are counted by task instead of listed.

    \b
    Examples:
      titan runs --pipeline etl --state FAILED
      titan runs --param region=apac --origin schedule:nightly
    """
    given = click.get_current_context().params
    is_filtered = any(value for name, value in given.items() if name != "limit")
    if not is_filtered and any(run.origin == "detached" for run in found):
        tasks, others = await _grouped(client, limit)
        if tasks:
            _print_tasks(tasks)
            if not (found := others):
                return
            output.say("")
    extra = ("parameters",) if any(map(given_words, found)) else ()
    dated = ("date",) if any(run.date for run in found) else ()
    output.print_table(
        ("run", "name", *dated, "state", "age", "took", "jobs", "origin", *extra),
        [
            (
                run.id,
                run.name,
                *(date_words(run) or "-" for _ in dated),
                shown_state(run),
                output.ago(run.created_ms),
                output.took(run.created_ms + run.idle_ms, run.ended_ms),
                output.run_words(run),
                _origin(run),
                *(_parameters(run) for _ in extra),
            )
            for run in found
        ],
        empty="no matching runs"
        if is_filtered
        else "no runs; submit one with: titan run pipeline.yaml",
    )


async def _grouped(client: AsyncClient, limit: int) -> tuple[list[DetachedTask], list[RunView]]:
    tasks = await client._session.read(ListDetachedTasks(), list[DetachedTask])
    return tasks[:limit], await client.runs.list(limit, origin=NOT_DETACHED)


def _print_tasks(tasks: list[DetachedTask]) -> None:
    def calls(task: DetachedTask) -> str:
        states = (state for state in RUN_STATES if state in task.calls)
        return ", ".join(f"{task.calls[state]} {state.lower()}" for state in states)

    rows = [(task.name, output.ago(task.last_ms), calls(task)) for task in tasks]
    output.print_table(("task", "age", "recent detached calls"), rows, empty="")


def shown_state(run: RunView) -> Text:
    """A run's state in a table. A pause and changed inputs do not change the state, so they are added."""
    if run.dependency and run.dependency.is_outdated:
        return Styled(f"{run.state}, outdated", output.STATE_STYLES["outdated"])
    return f"{run.state}, paused" if run.pause and not run.over else output.styled(run.state)


def _origin(run: RunView) -> str:
    """In the form that `--origin` or `--owner` takes, with the pipeline's version."""
    how = f"{run.origin}:{run.origin_name}" if run.origin_name else run.owner or run.origin or "-"
    return f"{how} v{run.pipeline_version}" if run.pipeline_version else how


def _parameters(run: RunView) -> str:
    text = given_words(run) or "-"
    return text if len(text) <= _PARAMETERS_CHARS_MAX else f"{text[:_PARAMETERS_CHARS_MAX]}…"


def labels_words(labels: Mapping[str, str]) -> str:
    """A run's labels on one line."""
    return ", ".join(f"{key}={value}" for key, value in sorted(labels.items()))


@click.command()
@click.argument("run", shell_complete=complete_run)
@click.option("--timeout", "timeout_s", type=Duration(), metavar="DURATION",
              help="Stop waiting after this long and exit with 124. The run continues.")  # fmt: skip
@client_options(json=True)
def wait(*, run: str, timeout_s: float | None) -> int:
    """Wait for a run and exit with its exit code.

    Shows the run's progress, and exits as `titan run` does: with the code of a script or command,
    and for a pipeline with 0 if it is COMPLETED and 1 otherwise. A scheduled command is a pipeline.
    With --json, every failure is 1. If the masters stay unreachable, it exits with 69.

    \b
    Examples:
      titan wait RUN --timeout 10m
    """
    import asyncio

    from titan.cli.submit.attached import tell_end
    from titan.cli.submit.follow import follow_to_the_end
    from titan.cli.submit.interrupts import EXIT_LEFT

    run, as_json = run_named(run), output.wants_json()

    async def work(client: AsyncClient) -> int:
        view = await client.runs.get(run)
        # The timeout limits the wait, so it cannot fail for a run that is over.
        limit = asyncio.timeout(None if view.over else timeout_s)
        try:
            async with limit:
                code = await follow_to_the_end(
                    client, RunId(run), as_json=as_json, outlives_us=True
                )
        except TimeoutError:
            if not limit.expired():
                raise
            output.say(f"stopped waiting for run {run} after {timeout_s:g}s", err=True)
            with contextlib.suppress(TimeoutError, TitanError):  # the masters may be down
                if pause := (await asyncio.wait_for(client.runs.get(run), FIRST_LOOK_S)).pause:
                    output.say(f"{pause_words(pause)}; to resume: {how_to_end(pause)}", err=True)
            if as_json:
                output.print_json({"run": run, "timed_out": True})
            return _EXIT_TIMED_OUT
        if code in (0, EXIT_LEFT) or as_json or not view.is_command:
            return code
        return tell_end(await client._session.job(view.name, run))

    return ask.run(about(Target(run, ""), work))


add_plain_commands(runs, RunChanges)
