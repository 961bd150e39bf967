"""`titan rerun`: run the failed jobs again, with the same code or with today's."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from titan.api.nouns.reruns import RerunOptions
from titan.api.nouns.run_changes import RunChanges
from titan.api.operations.names import Pick, Target
from titan.api.runs import RunView
from titan.cli import ask, output
from titan.cli.confirmation import yes_option
from titan.cli.control.repair import announce, report
from titan.cli.derived import VerbCall, has_plan_option, is_dry_run, takes
from titan.cli.display.pauses import say_if_paused
from titan.cli.options import CODE
from titan.cli.submit.local_files import note
from titan.cli.targets import about, run_named
from titan.errors import AccessDenied, NotFound, TitanError, UserError
from titan.ids import RunId
from titan.spec.globs import clean

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk import AsyncClient

_COMPARE_S: Final = 5.0
_NAMES_SHOWN: Final = 3


@takes(None, RunChanges.rerun, code=CODE)
@click.option(
    "-f", "--follow", is_flag=True, help="Show progress, and exit with 1 unless the run completes."
)
@click.option("--out", multiple=True, metavar="PATTERN",
              help="Follow the run, and then download its matching artifacts.")  # fmt: skip
@yes_option
def rerun(call: VerbCall[list[str]], *, follow: bool, out: tuple[str, ...], yes: bool) -> int:
    """
    \b
    Examples:
      titan rerun RUN --follow
      titan rerun RUN --code .
      titan rerun RUN --code . --start-over
      titan rerun RUN --from transform
    """
    job, code, latest, old_code = call["from_"], call["code"], call["latest"], call["old_code"]
    if latest and code is not None:
        raise UserError("--latest and --code are mutually exclusive")
    if old_code and (latest or code is not None):
        raise UserError("--old-code cannot be combined with --latest or --code")
    try:
        patterns = [*map(clean, out)]
    except ValueError as error:
        raise UserError(f"--out: {error}") from None
    run = run_named(call["run"], pick=Pick.ONLY)
    follow = follow or bool(out)
    options: dict[str, Any] = {name: call[name] for name in RerunOptions.__annotations__} | {
        "jobs": job
    }

    async def work(client: AsyncClient) -> int:
        from titan.cli.submit.interrupts import EXIT_LEFT
        from titan.cli.submit.out_files import download_matching, paths_here

        here = paths_here(patterns)
        exit_code = await start(client)
        if not out or exit_code == EXIT_LEFT:
            return exit_code
        is_complete = await download_matching(client, run, patterns, were_here=here)
        return exit_code if is_complete else exit_code or 1

    async def start(client: AsyncClient) -> int:
        if not is_dry_run():
            await _announce(client, run, options, yes=yes)
        if latest and not has_plan_option():  # It may replace the run, which a repair reports.
            found = await client.runs.repair(run, reason=call["reason"], **options)
            return await report(client, found, wait=follow, is_latest=True)
        before = await client._session.jobs(run)
        names = await call.run(client, run=run)
        if code is None and not (old_code or latest):
            await _note_local_changes(client, run, job)
        elif not (job or old_code or latest):
            _note_kept(before)
        view = await client.runs.get(run)
        await _hint_at_others(client, view, has_new_code=code is not None)
        await say_if_paused(client, run)
        if follow:
            from titan.cli.submit.follow import follow_to_the_end

            return await follow_to_the_end(
                client, RunId(run), as_json=output.wants_json(), outlives_us=True
            )
        words = f"rerunning {output.some(names)}" if names else "rerun requested"
        output.report(f"run {run}: {words}", run=run, revision=view.revision, jobs=names)
        return 0

    return ask.run(about(Target(run, job), work))


async def _announce(client: AsyncClient, run: str, options: dict[str, Any], *, yes: bool) -> None:
    """The rerun itself reports a refusal."""
    try:
        without_code: dict[str, Any] = options | {"code": None}
        plan = await client.runs.repair(run, dry_run=True, **without_code)
        if options["code"] and any(one.kept_checkpoints or one.kept_signals for one in plan.runs):
            plan = await client.runs.repair(
                run, dry_run=True, **options
            )  # It may give a job other arguments.
    except (AccessDenied, UserError):
        return
    announce(plan.runs, yes=yes)


def _note_kept(before: Sequence[JobView]) -> None:
    """A gate's decision depends on no code."""
    if kept := [one.id for one in before if one.state == "COMPLETED" and not one.decisions]:
        note(f"the results of {output.some(kept)} are from the earlier code; --from JOB redoes one")


async def _note_local_changes(client: AsyncClient, run: str, job: str) -> None:
    """The rerun has started, so nothing here may fail the command."""
    start = f" --from {job}" if job else ""
    remedy = f"titan rerun {run}{start} --code .{output.here()}"
    try:
        async with asyncio.timeout(_COMPARE_S):
            changed = await client._session.code.local_changes(run, Path.cwd())
    except TimeoutError:
        note(f"the jobs use the run's code, which is too large to compare; for yours: {remedy}")
        return
    except (TitanError, OSError):  # an uploaded archive, a deleted folder
        return
    if changed:
        more = f" and {len(changed) - _NAMES_SHOWN} more" if changed[_NAMES_SHOWN:] else ""
        names = ", ".join(changed[:_NAMES_SHOWN]) + more
        note(f"the jobs use the run's code, not your changes to {names}; to use them: {remedy}")


async def _hint_at_others(client: AsyncClient, view: RunView, *, has_new_code: bool) -> None:
    """A rerun takes no newer version, and starts nothing in a parent run whose job has ended."""
    if view.latest_version > view.pipeline_version and not has_new_code:
        note(
            f"the run has version {view.pipeline_version}; --latest uses version {view.latest_version}"
        )
    if not view.parent_run:
        return
    with suppress(NotFound, AccessDenied):
        job = await client._session.job(view.parent_job, view.parent_run)
        if job.subrun == view.id and job.state in ("FAILED", "CANCELLED", "COMPLETED"):
            start = f" --from {job.id}" if job.state == "COMPLETED" else ""
            output.say(
                f"note: job '{job.id}' of the parent run stays {job.state}. When this sub-run has"
                f" completed, continue with: titan rerun {job.run}{start}{output.here()}",
                err=True,
            )
