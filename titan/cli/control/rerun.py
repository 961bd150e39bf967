"""`titan rerun`: run the failed jobs again, with the same code or with today's."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from titan.cli import ask, output
from titan.cli.confirmation import yes_option
from titan.cli.control.repair import (
    announce,
    keep_steps_option,
    old_code_option,
    report,
    start_over_option,
)
from titan.cli.display.pauses import say_if_paused
from titan.cli.options import client_options, reason_option
from titan.cli.submit.local_files import note
from titan.cli.targets import about, complete_run, run_named
from titan.errors import AccessDenied, NotFound, TitanError, UserError
from titan.ids import RunId
from titan.sdk.names import Pick, Target
from titan.spec.globs import clean

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk import AsyncClient

_COMPARE_S: Final = 5.0
_NAMES_SHOWN: Final = 3


@click.command()
@click.argument("run", shell_complete=complete_run)
@click.option(
    "--from", "job", default="", metavar="JOB", help="Rerun this job and its descendants."
)
@click.option("--code", type=click.Path(exists=True, path_type=Path), metavar="PATH",
              help="Upload this project folder or pipeline file as the run's new code.")  # fmt: skip
@click.option(
    "--latest", is_flag=True, help="Use the saved pipeline's latest version; see `titan repair`."
)
@keep_steps_option
@start_over_option
@old_code_option
@click.option(
    "-f", "--follow", is_flag=True, help="Show progress, and exit with 1 unless the run completes."
)
@click.option("--out", multiple=True, metavar="PATTERN",
              help="Follow the run, and then download its matching artifacts.")  # fmt: skip
@yes_option
@reason_option()
@client_options(json=True)
def rerun(
    *,
    run: str,
    job: str,
    code: Path | None,
    latest: bool,
    keep_steps: bool,
    start_over: bool,
    old_code: bool,
    follow: bool,
    out: tuple[str, ...],
    yes: bool,
    reason: str,
) -> int:
    """Rerun the failed jobs of a run.

    The jobs run again in the same run, along with the jobs that ended because of them. If no job
    failed, reruns the cancelled jobs.

    They use the code that the run has, unless you pass --code or --latest. With --code, completed
    jobs keep their results. An unfinished job keeps its steps, checkpoint and unread signals, and
    stops if its new code does not replay the steps.

    \b
    Examples:
      titan rerun RUN --follow
      titan rerun RUN --code .
      titan rerun RUN --code . --start-over
      titan rerun RUN --from transform
    """
    if latest and code is not None:
        raise UserError("--latest and --code are mutually exclusive")
    if old_code and (latest or code is not None):
        raise UserError("--old-code cannot be combined with --latest or --code")
    try:
        patterns = [*map(clean, out)]
    except ValueError as error:
        raise UserError(f"--out: {error}") from None
    run = run_named(run, pick=Pick.ONLY)
    follow = follow or bool(out)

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
        from titan.sdk.mutations import started_again

        repair = partial(
            client.runs.repair, run, jobs=job, keep_steps=keep_steps, start_over=start_over
        )
        try:
            plan = await repair(latest=latest, dry_run=True)
            if code and any(one.kept_checkpoints or one.kept_signals for one in plan.runs):
                plan = await repair(code=code, dry_run=True)  # It may give a job other arguments.
        except (AccessDenied, UserError):
            pass  # the rerun itself reports a refusal
        else:
            announce(plan.runs, yes=yes)
        if latest:
            found = await repair(latest=True, reason=reason)
            return await report(client, found, wait=follow, is_latest=True)
        before = await client._session.jobs(run)
        revision, names = await client.runs._rerun(
            run,
            before,
            from_=job,
            code=code,
            keep_steps=keep_steps,
            start_over=start_over,
            old_code=old_code,
            reason=reason,
        )
        if code is None and not old_code:
            await _note_local_changes(client, run, job)
        elif not (job or old_code):
            _note_kept(before)
        await _hint_at_others(client, run, has_new_code=code is not None)
        await say_if_paused(client, run)
        if follow:
            from titan.cli.submit.follow import follow_to_the_end

            return await follow_to_the_end(
                client, RunId(run), as_json=output.wants_json(), outlives_us=True
            )
        names = names or started_again(before, await client._session.jobs(run))
        words = f"rerunning {output.some(names)}" if names else "rerun requested"
        output.report(f"run {run}: {words}", run=run, revision=revision, jobs=names)
        return 0

    return ask.run(about(Target(run, job), work))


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


async def _hint_at_others(client: AsyncClient, run: str, *, has_new_code: bool) -> None:
    """A rerun takes no newer version, and starts nothing in a parent run whose job has ended."""
    view = await client.runs.get(run)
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
