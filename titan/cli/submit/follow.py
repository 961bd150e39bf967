"""Staying with a run until it has ended: its progress, then what became of it."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from titan.api import old_records
from titan.api.fanouts import failures, with_item
from titan.api.printed import as_printed
from titan.cli import ask, output
from titan.cli.display.ranks import failed_rank
from titan.cli.submit.interrupts import Gate, watched
from titan.cli.text import LOG_LINES_READ, Styled, log_line
from titan.common.concurrently import together
from titan.errors import TitanError
from titan.ids import RunId
from titan.spec.environments import missing_module_hint

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.api.runs import RunView
    from titan.sdk import AsyncClient

LOG_LINES_SHOWN: Final = 10  # of the first job that failed
LOGS_TRIED_MAX: Final = 5  # failed jobs that may have written nothing
LOGS_SEARCHED_MAX: Final = 20  # for notes; the jobs of a larger run mostly share environments
FAILED_SHOWN_MAX: Final = 20
LAST_JOBS_MAX: Final = 3  # whose output is shown at the end of a run
LAST_BYTES_MAX: Final = 256 * 1024  # the log of a build comes before the job's own output
NOTES_TIMEOUT_S: Final = 2  # a worker that has left must not delay the outcome
_REPLACED: Final = "`requirements` have replaced "  # in a worker's note on the environment


async def follow_to_the_end(
    client: AsyncClient, run_id: RunId, *, as_json: bool, outlives_us: bool
) -> int:
    """Show progress until the run has ended, tell how; 0 only if it is COMPLETED."""
    gate = Gate()
    staying = _to_the_end(client, run_id, gate, as_json=as_json)
    return await watched(client, run_id, staying, gate=gate, outlives=outlives_us)


async def _to_the_end(client: AsyncClient, run_id: RunId, gate: Gate, *, as_json: bool) -> int:
    await follow(client, run_id, gate, quiet=as_json)
    view, jobs = await together(client.runs.get(run_id), client._session.jobs(run_id))
    if as_json:
        output.print_json({**as_printed(view), "list": [as_printed(job) for job in jobs]})
    else:
        await tell_end(client, view, jobs)
    return 0 if view.state == "COMPLETED" else 1


async def follow(client: AsyncClient, run_id: RunId, gate: Gate, *, quiet: bool) -> None:
    """Show the run's progress until it has ended."""
    if quiet:
        await client.runs.wait(run_id)
        return
    from titan.cli.display.progress import progress

    changes = client.runs.watch(run_id)
    names, change = await together(ask.worker_names(client), anext(changes, None))
    with progress(names=names) as shown:
        gate.without_picture = shown.held
        shown.say("run ", Styled(run_id, "bold"))
        while change is not None:
            await gate.passed()
            shown.update(change.run, change.jobs)
            for job in change.jobs:
                if job.reason == old_records.CAUSE:
                    shown.say(f"{job.id} is {job.reason}; see `titan why {run_id}{output.here()}`")
            change = await anext(changes, None)


async def tell_end(client: AsyncClient, view: RunView, jobs: list[JobView]) -> None:
    """The last lines: what failed, the end of the first failure's log, and the outcome."""
    failed = failures(jobs)
    for job in failed[:FAILED_SHOWN_MAX]:
        why = f": {job.reason}" if job.reason else ""
        output.say(
            output.styled(job.state), f" {with_item(job)}{why}", "; tolerated" * job.tolerated
        )
    await _show_log_end(client, failed)
    if hint := next(filter(None, (missing_module_hint(job.reason) for job in failed)), ""):
        output.say(Styled("hint:", "cyan"), f" {hint}")
    if view.state == "COMPLETED":
        await _show_last_words(client, jobs)
    await _tell_replaced(client, jobs)
    remarks = [
        job
        for job in jobs
        if job.mark or (job.state == "COMPLETED" and job.exit_code == 0 and job.reason)
    ]
    for job in remarks[:FAILED_SHOWN_MAX]:
        output.say(f"{job.id}: {job.reason}")
    if view.hint:
        output.say(f"hint: {view.hint}")
    output.say(
        f"run {view.id} ",
        output.styled(view.state),
        ": ",
        output.run_words(view),
        f", {output.took(view.created_ms + view.idle_ms, view.ended_ms)}",
    )


async def _show_last_words(client: AsyncClient, jobs: list[JobView]) -> None:
    """What the jobs have written that no other depends on: often the point of it all."""
    parents = {parent for job in jobs for parent in job.parents}
    leaves = [job for job in jobs if job.id not in parents and job.history]
    if len(leaves) > LAST_JOBS_MAX:
        return
    leaves = [job for job in leaves if 0 < job.history[-1].log_bytes <= LAST_BYTES_MAX]
    logs = await together(*(_lines(client, job) for job in leaves))
    for job, written in zip(leaves, logs, strict=True):
        lines = [shown for line in written if (shown := log_line(line))]
        for line in lines[-LOG_LINES_SHOWN:]:
            output.say(Styled(f"{job.id}: ", "dim"), line)
        if (before := len(lines) - LOG_LINES_SHOWN) > 0:
            how = f"`titan logs {job.id} --run {job.run}{output.here()}` has {before} more"
            output.say(Styled(f"these are the last lines of {job.id}; {how}", "dim"), err=True)


async def _tell_replaced(client: AsyncClient, jobs: list[JobView]) -> None:
    """Warn where `requirements` replaced the project's packages, which only the log records."""
    notes: dict[str, set[str]] = {}

    async def read(job: JobView) -> None:
        with contextlib.suppress(TitanError, TimeoutError):
            async with asyncio.timeout(NOTES_TIMEOUT_S):
                text = await client.jobs.logs(job.id, run=job.run, grep=_REPLACED, tail=1)
            if text.startswith("titan: "):
                notes.setdefault(text.removeprefix("titan: ").strip(), set()).add(job.id)

    ran = [one for one in jobs if one.history and one.history[-1].log_bytes > len(_REPLACED)]
    await together(*map(read, ran[:LOGS_SEARCHED_MAX]))
    for note, ids in sorted(notes.items()):
        output.say(f"warning: {output.some(sorted(ids))}: {note}", err=True)


async def _lines(client: AsyncClient, job: JobView) -> list[str]:
    try:
        return (await client.jobs.logs(job.id, run=job.run)).split("\n")
    except TitanError:
        return []


async def _show_log_end(client: AsyncClient, failed: list[JobView]) -> None:
    """The end of what the first failed job with any output has written."""
    ran = [job for job in failed if job.history or job.live]  # a `foreach` job itself never runs
    for job in ran[:LOGS_TRIED_MAX]:
        rank = failed_rank(job)
        try:
            text = await client.jobs.logs(job.id, run=job.run, rank=rank, tail=LOG_LINES_READ)
        except TitanError as error:
            output.say(f"(the log of {job.id} cannot be read now: {error})", err=True)
            continue
        lines = [shown for line in text.split("\n") if (shown := log_line(line))]
        if not lines:
            continue
        before = len(lines) - LOG_LINES_SHOWN
        is_cut = text.count("\n", 0, -1) + 1 >= LOG_LINES_READ
        rest = "the rest" if is_cut else f"{before} more" if before > 0 else ""
        whose = f"rank {rank} of {job.id}" if job.ranks else job.id
        what = f"the last lines of {whose}" if rest else f"log of {whose}"
        option = f" --rank {rank}" if rank else ""
        more = rest and f"; `titan logs {job.id}{option} --run {job.run}{output.here()}` has {rest}"
        output.say(f"{what}{more}:")
        for line in lines[-LOG_LINES_SHOWN:]:
            output.say(f"  {line}")
        return
