"""`titan jobs set`, `add`, `skip` and `reroute`: changing a run while it lives."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from titan.api.operations.names import Pick, Target
from titan.api.steps import CountSteps
from titan.cli import ask, output
from titan.cli.display.losses import warn_of_change
from titan.cli.monitor.graph import say_revision
from titan.cli.monitor.jobs import jobs
from titan.cli.options import Decorator, all_of, client_options, warn_of_custom
from titan.cli.paths import EXISTING_FILE
from titan.cli.targets import (
    about,
    complete_run,
    find,
    job_arguments,
    run_named,
    target_named,
)
from titan.cli.units import Duration
from titan.errors import UserError
from titan.ids import RunId
from titan.spec.durations import in_words
from titan.spec.values import is_expression

if TYPE_CHECKING:
    from titan.sdk import AsyncClient, RunEdits


def _change_options() -> Decorator:
    options = (
        click.option("--if-revision", type=int, default=0, metavar="N",
                     help="Apply the change only if the run is still at revision N."),
        click.option("--reason", "note", default="", help="A reason to record in the run's history."),
        client_options(json=True),
    )  # fmt: skip
    return all_of(options)


def _mutate(
    target: Target, edit: Callable[[str], RunEdits], change: str, *, if_revision: int, note: str
) -> None:
    """Change the job that is meant: `edit` makes the change from its id."""

    async def work(client: AsyncClient) -> tuple[str, str, int]:
        run, job = await find(client, target)
        edits = edit(job)
        await warn_of_change(client, CountSteps(run=RunId(run), edits=tuple(edits.edits)))
        return run, job, await client.runs.mutate(run, edits, if_revision=if_revision, reason=note)

    run, job, revision = ask.run(about(target, work))
    say_revision(run, revision, f"job {job} {change}")


def _listed(text: str | None) -> list[str] | None:
    return None if text is None else [part.strip() for part in text.split(",") if part.strip()]


def _pairs(pairs: tuple[str, ...], *, what: str) -> dict[str, str]:
    found = {}
    for pair in pairs:
        name, sign, value = pair.partition("=")
        if not sign or not name:
            raise UserError(f"{what} {pair!r}: expected NAME=VALUE")
        found[name] = value
    return found


@click.command(name="set")
@job_arguments()
@click.option("--worker-tags", "requirement", metavar="TAG,…", help="Required worker tags.")
@click.option("--resource", "resources", metavar="NAME=N", multiple=True,
              help="Replace the job's resource requests; may be repeated.")  # fmt: skip
@click.option(
    "--priority",
    type=int,
    help="Scheduling priority; higher runs first and can cause preemption of preemptible jobs.",
)
@click.option(
    "--depends-on", "parents", metavar="JOB,…", help="Replace the job's dependencies; '' for none."
)
@click.option(
    "--affinity/--no-affinity",
    default=None,
    help="Whether to run on the same worker as a parent job.",
)
@click.option("--retries", type=int, help="Number of retries after the first attempt.")
@click.option(
    "--timeout",
    type=Duration(),
    metavar="DURATION",
    help="Timeout after which an attempt is killed.",
)
@click.option("--args", help="The job's arguments, split using shell syntax.")
@click.option("--env", metavar="NAME=VALUE", multiple=True,
              help="Replace the job's environment variables; may be repeated.")  # fmt: skip
@_change_options()
def set_command(
    *,
    run: str,
    job: str,
    requirement: str | None,
    resources: tuple[str, ...],
    parents: str | None,
    env: tuple[str, ...],
    if_revision: int,
    note: str,
    **plain: Any,
) -> None:
    """Change a job's priority, resources or other settings.

    The job must not have started.

    \b
    Examples:
      titan jobs set RUN train --priority 10 --resource gpus=2
    """
    from titan.sdk import RunEdits

    fields: dict[str, Any] = {name: value for name, value in plain.items() if value is not None}
    for name, listed in (("worker_tags", _listed(requirement)), ("depends_on", _listed(parents))):
        if listed is not None:
            fields[name] = listed
    if resources:
        fields["resources"] = {
            name: value if name == "memory" and value[-1:].isalpha() else _number(value, what=name)
            for name, value in _pairs(resources, what="--resource").items()
        }
        warn_of_custom(fields["resources"])
    if env:
        fields["env"] = _pairs(env, what="--env")
    shown = {
        "worker_tags": requirement,
        "depends_on": parents,
        "only the resources": " ".join(resources) or None,
        "only the variables": " ".join(fields.get("env", ()))
        or None,  # its values may be credentials
        **plain,
        "timeout": plain["timeout"] and in_words(round(plain["timeout"] * 1000)),
    }
    settings = [
        f"{key} {'none' if one == '' else one}" for key, one in shown.items() if one is not None
    ]
    _mutate(
        target_named((run, job), pick=Pick.ACTIVE),
        lambda name: RunEdits().set(name, **fields),
        f"now has {', '.join(settings)}",
        if_revision=if_revision,
        note=note,
    )


def _number(text: str, *, what: str) -> float | str:
    if is_expression(text):
        return text
    try:
        return float(text)
    except ValueError:
        if what == "memory":  # a size, which is checked as in a pipeline file
            return text
        raise UserError(f"--resource {what}: invalid number {text!r}") from None


@click.command()
@click.argument("run", shell_complete=complete_run)
@click.argument("file", type=EXISTING_FILE)
@_change_options()
def add(*, run: str, file: Path, if_revision: int, note: str) -> None:
    """Add jobs from a pipeline file to a run.

    The new jobs can depend on existing jobs.

    \b
    Examples:
      titan jobs add RUN extra.yaml
    """
    run = run_named(run, pick=Pick.ACTIVE)

    async def work(client: AsyncClient) -> tuple[int, list[str]]:
        from titan.pipeline_file.loader import load_pipeline

        revision = await client.runs.add_yaml(run, file, if_revision=if_revision, reason=note)
        return revision, [job.id for job in load_pipeline(file, open_world=True).spec.jobs]

    revision, added = ask.run(work)
    say_revision(run, revision, f"added {output.some(added)}")


@click.command()
@job_arguments()
@_change_options()
def skip(*, run: str, job: str, if_revision: int, note: str) -> None:
    """Skip a job.

    If it has not started, its children run or are skipped according to their trigger rules. If it
    has failed, the run continues without it. For many jobs or runs, see `titan repair`.

    \b
    Examples:
      titan skip RUN report
    """
    from titan.sdk import RunEdits

    _mutate(
        target_named((run, job), pick=Pick.ACTIVE),
        lambda name: RunEdits().skip(name),
        "is skipped",
        if_revision=if_revision,
        note=note,
    )


@click.command()
@job_arguments()
@click.option("--worker-tags", "requirement", metavar="TAG,…", help="Required worker tags.")
@click.option(
    "--affinity/--no-affinity",
    default=None,
    help="Whether to run on the same worker as a parent job.",
)
@click.option("--restart", is_flag=True, help="Stop and restart the job if it is already running.")
@_change_options()
def reroute(
    *,
    run: str,
    job: str,
    requirement: str | None,
    affinity: bool | None,
    restart: bool,
    if_revision: int,
    note: str,
) -> None:
    """Move a job to another worker.

    A running job is moved only with --restart.

    \b
    Examples:
      titan jobs reroute RUN train --worker-tags GPU --restart
    """
    from titan.sdk import RunEdits

    where = _listed(requirement)
    if where is None and affinity is None and not restart:
        raise UserError(
            "specify where to run the job", hint="--worker-tags, --affinity or --restart"
        )
    _mutate(
        target_named((run, job), pick=Pick.ACTIVE),
        lambda name: RunEdits().reroute(name, where, affinity=affinity, restart=restart),
        f"is rerouted to a worker with {' and '.join(where)}" if where else "is rerouted",
        if_revision=if_revision,
        note=note,
    )


for _command in (set_command, add, reroute):
    jobs.add_command(_command)
