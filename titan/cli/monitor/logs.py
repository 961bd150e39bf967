"""`titan logs`: what a job has written."""

from __future__ import annotations

import asyncio
import shlex
import sys
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final

import click

from titan.api.attempts import assignment_number, begun, ended_attempts
from titan.api.operations.names import Target, is_settled
from titan.cli import ask, output
from titan.cli.moments import moment
from titan.cli.options import client_options
from titan.cli.readers import while_somebody_reads
from titan.cli.targets import about, as_typed, complete_job, found_job, resolve_with_job
from titan.cli.text import Styled, log_line
from titan.common.moments import timestamp_ms_of
from titan.errors import NotFound, UserError

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk import AsyncClient

_READ_AT_ONCE: Final = 16  # logs of a run


@click.command()
@click.argument("job", nargs=-1, metavar="[RUN] JOB", shell_complete=complete_job)
@click.option("-f", "--follow", is_flag=True, help="Stream the log until the job finishes.")
@click.option("--run", "in_run", default="", metavar="RUN",
              help="The run the job belongs to.  [default: the latest run with that job]")  # fmt: skip
@click.option("--attempt", type=click.IntRange(min=1), default=None, metavar="N",
              help="Show the log of attempt N.  [default: the latest]")  # fmt: skip
@click.option("-p", "--previous", is_flag=True, help="Show the log of the previous attempt.")
@click.option("--rank", type=click.IntRange(min=0), default=0, metavar="N",
              help="Show the log of rank N of a multi-node job.  [default: 0]")  # fmt: skip
@click.option("--grep", default="", metavar="TEXT", help="Only lines that contain this text.")
@click.option("--since", default="", metavar="WHEN",
              help="Only lines after this time: 10m, 1h30m, '2 days', yesterday, 14:30 or "
              "2026-11-25T10:00. Times are local unless they include a time zone.")  # fmt: skip
@click.option(
    "--until",
    default="",
    metavar="WHEN",
    help="Only lines before this time; same formats as --since.",
)
@click.option("--tail", type=click.IntRange(min=0), metavar="N",
              help="Only the last N lines of each log; with --follow, start there.")  # fmt: skip
@client_options()
def logs(
    *, job: tuple[str, ...], follow: bool, in_run: str, attempt: int | None, previous: bool,
    rank: int, grep: str, since: str, until: str, tail: int | None,
) -> None:  # fmt: skip
    """Print or follow a job's log.

    Shows stdout and stderr of the latest attempt that has log output, in the order received.
    With only RUN, prints the logs of all its jobs, prefixed with the job name. A foreach
    job stands for its items in the same way. --follow requires a single job or item.

    \b
    Examples:
      titan logs -f train
      titan logs RUN --grep error --since 10m
    """
    typed, may_be_run = as_typed(job, in_run=in_run, may_be_run=True)
    only: dict[str, Any] = {
        "grep": grep or None,
        "since": moment(since, option="since"),
        "until": moment(until, option="until"),
    }
    is_part = any(value is not None for value in only.values())
    only["tail"] = tail
    if attempt is not None and previous:
        raise UserError("--attempt and --previous are mutually exclusive")

    def check(target: Target) -> None:
        if rank and not target.job:
            raise UserError(
                "selecting a rank requires a job", hint=f"titan logs {target.run} JOB …"
            )
        if not target.job and (attempt is not None or previous):
            raise UserError(
                "selecting an attempt requires a job", hint=f"titan logs {target.run} JOB …"
            )
        if follow and (is_part or attempt is not None or previous or not target.job):
            raise UserError(
                "--follow requires a single job and no filters", hint="pipe it through grep"
            )

    async def work(client: AsyncClient, target: Target, known: JobView | None) -> None:
        if not target.job:
            await _print_all(client, target.run, only, jobs=await client._session.jobs(target.run))
            return
        found = known or await found_job(client, target)
        if (items := await client._session.logs.items_of(found)) is not None:
            if follow or previous or rank or attempt is not None:
                item = f"{shlex.quote(items[0].id)} …" if items else "ITEM …, once it has items"
                raise UserError(
                    f"{found.id} is a foreach job, and these options require one of its items",
                    hint=f"titan logs {found.run} {item}",
                )
            await _print_all(client, found.run, only, jobs=items)
            return
        if follow:
            async with while_somebody_reads():
                async for piece in client.jobs.log_bytes(
                    found.id, run=found.run, rank=rank, follow=True, tail=tail
                ):
                    output.print_raw(piece)
            return
        chosen = begun(found) - 1 if previous else attempt
        if previous and begun(found) <= 1:
            raise NotFound(f"job {found.id} has no previous attempt")
        if chosen is None and not is_part:
            await _print_last_words(client, found, {"rank": rank, "tail": tail})
        elif (
            not await _print(client, found, chosen, only | {"rank": rank})
            and chosen is None
            and begun(found) > 1
        ):
            output.say(
                f"no matching lines in attempt {begun(found)}, the latest; use --attempt "
                "N to search an earlier one",
                err=True,
            )

    async def resolved(client: AsyncClient) -> None:
        target, known = await resolve_with_job(client, typed, may_be_run=may_be_run)
        check(target)
        await about(target, lambda _: work(client, target, known))(client)

    if is_settled(typed, may_be_run=may_be_run):
        check(typed)
    ask.run(resolved)


async def _print(
    client: AsyncClient,
    job: JobView,
    attempt: int | None,
    only: dict[str, Any],
    *,
    note: str = "",
) -> bool:
    """Print one attempt's output, behind a note on stderr; whether there was any."""
    has_any = False
    number = None if attempt is None else assignment_number(job, attempt)
    if only.keys() <= {"rank", "tail"}:
        pieces = client._session.logs.read(job, attempt=number, **only)
    else:
        pieces = client.jobs.log_bytes(job.id, run=job.run, attempt=number, **only)
    async for piece in pieces:
        if piece and not has_any and note:
            output.say(Styled(note, "dim"), err=True)
        has_any = has_any or bool(piece)
        output.print_raw(piece)
    return has_any


async def _print_last_words(client: AsyncClient, job: JobView, only: dict[str, Any]) -> None:
    """The newest attempt's output, or that of the last one that has written anything."""
    if await _print(client, job, None, only):
        return
    for number in reversed([one for one in ended_attempts(job) if one < begun(job)]):
        note = f"attempt {begun(job)} has no log output yet; showing attempt {number}:"
        try:
            if await _print(client, job, number, only, note=note):
                return
        except NotFound:  # its worker has taken the output along
            continue


async def _print_all(
    client: AsyncClient, run: str, only: dict[str, Any], *, jobs: list[JobView]
) -> None:
    """Lines of these jobs of a run; outputs that nobody has any more are passed over."""
    from titan.sdk.logs import _Wanted, refuse_expired, whole_lines

    since_ms, until_ms = (timestamp_ms_of(only[name], name) for name in ("since", "until"))
    wanted = _Wanted(only["grep"] or "", since_ms, until_ms)

    async def begin(job: JobView, rank: int) -> tuple[bytes, AsyncIterator[bytes]]:
        lines = whole_lines(
            client._session.logs.read(job, rank=rank, wanted=wanted, tail=only["tail"])
        )
        return await anext(lines, b""), lines

    refuse_expired(await client.runs.get(run))
    ranks = [(job, rank) for job in jobs if job.attempts for rank in range(len(job.ranks) or 1)]
    for at in range(0, len(ranks), _READ_AT_ONCE):
        part = ranks[at : at + _READ_AT_ONCE]
        opened = await asyncio.gather(*(begin(job, rank) for job, rank in part))
        for (job, rank), (first, rest) in zip(part, opened, strict=True):
            name = f"{job.id}[{rank}]" if job.ranks else job.id
            _print_lines(name, first)
            async for more in rest:
                _print_lines(name, more)


def _print_lines(job: str, written: bytes) -> None:
    # Only a line feed ends a line: progress bars and text of other systems have more.
    lines = written.removesuffix(b"\n").split(b"\n") if written else []
    if not sys.stdout.isatty():
        output.print_raw(b"".join(b"%b: %b\n" % (job.encode(), line) for line in lines))
        return
    for line in lines:
        output.say(Styled(f"{job}: ", "dim"), log_line(line.decode("utf-8", "surrogateescape")))
