"""`titan exec`, and the attachment of `titan run -t`."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Final

import click

from titan.cli import ask, output
from titan.cli.options import client_options
from titan.cli.submit.work import is_shell_line, variable
from titan.cli.targets import about, complete_job, found_job, target_named
from titan.cli.text import Styled
from titan.errors import Conflict, TitanError, UserError
from titan.ids import JobId, RunId

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk import AsyncClient

_PATIENCE_S: Final = 2.0


class _ExecCommand(click.Command):
    """Everything behind the first `--` is the command."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        at = args.index("--") if "--" in args else len(args)
        ctx.meta[__name__] = tuple(args[at + 1 :])
        return super().parse_args(ctx, args[:at])


@click.command(name="exec", cls=_ExecCommand)
@click.argument("what", nargs=-1, metavar="[RUN] JOB [-- COMMAND...]", shell_complete=complete_job)
@click.option("--run", "in_run", default="", metavar="RUN", help="The run that has the job.")
@click.option("-i", "--stdin", is_flag=True, help="Pass standard input to the command.")
@click.option("-t", "--tty", is_flag=True, help="Give the command a terminal.")
@click.option("--env", multiple=True, metavar="NAME=VALUE",
              help="Set a variable; NAME alone copies your value. May be repeated.")  # fmt: skip
@click.option("--timeout", default="", metavar="DURATION", help="Kill the command after this time.")
@click.option("--rank", type=click.IntRange(min=0), default=0, metavar="N",
              help="The node of a multi-node job.  [default: 0]")  # fmt: skip
@client_options()
@click.pass_context
def exec_command(
    ctx: click.Context,
    /,
    *,
    what: tuple[str, ...],
    in_run: str,
    stdin: bool,
    tty: bool,
    env: tuple[str, ...],
    timeout: str,
    rank: int,
) -> int:
    """Run a command or open a shell in a job.

    The command gets the job's files, environment, isolation and user, and Titan returns its exit
    code. Without a command, opens an interactive shell. A quoted command with shell syntax runs
    in the job's shell.

    A finished job is reconstructed on a worker from its code, inputs and checkpoint. There,
    $TITAN_COMMAND runs the job's own command.

    The session survives a failover. To leave one that hangs, type Enter, ~ and a period.

    \b
    Examples:
      titan exec train
      titan exec RUN train -- nvidia-smi
      titan exec -it train -- top
      titan exec train -- cat model.pt > model.pt
    """
    from titan.cli.debug import terminal
    from titan.cli.submit import local_files

    words: tuple[str, ...] = ctx.meta[__name__]
    if len(what) > 2:
        raise UserError("put -- before the command", hint="titan exec JOB -- ls -l")
    target = target_named(what, in_run=in_run)
    if not words:
        stdin, tty = True, tty or terminal.is_terminal()
    if not stdin:
        local_files.note_unread_input("exec")
    is_shell = is_shell_line(words)
    fields = {
        "argv": tuple(map(os.fsencode, ("-c", *words) if is_shell else words)),
        "is_shell": is_shell,
        "env": dict(map(variable, env)),
        "timeout_ms": _timeout_ms(timeout),
    }

    async def work(client: AsyncClient) -> int:
        job = await _started(client, await found_job(client, target))
        size = terminal.local_terminal() if tty else None
        session = await client._session.exec.open(job, rank=rank, terminal=size, **fields)
        if debug_run := session.request.debug_run:
            _note(f"{job.id} is {job.state}; reconstructing it as run {debug_run}")
            if not words:
                _note("files that it wrote are gone; $TITAN_COMMAND runs it again")
        async with _explaining(client, debug_run):
            end = await terminal.interact(client, session, reads_stdin=stdin)
        if end.reason:
            output.say(f"{job.id}: {end.reason}", err=True)
        return end.code

    return ask.run(about(target, work))


def _timeout_ms(text: str) -> int:
    from titan.spec.fields import JOB_FIELD

    try:
        return int(JOB_FIELD["timeout"].read(text)) if text else 0
    except ValueError as error:
        raise UserError(f"--timeout: {error}") from None


async def attach(client: AsyncClient, run: RunId, name: JobId, *, reads_stdin: bool) -> int:
    """Be the terminal of an interactive job until it ends, which it does when this returns."""
    from titan.cli.debug import terminal
    from titan.cli.submit.attached import tell_end

    try:
        job = await _started(client, await client._session.job(name, run))
        if job.live:
            size = terminal.local_terminal()
            session = await client._session.exec.open(job, attaches=True, terminal=size)
            with contextlib.suppress(Conflict):  # it could not start, and its reason says why
                end = await terminal.interact(client, session, reads_stdin=reads_stdin)
                if end.reason == terminal.DISCONNECTED:
                    await client.runs.cancel(run)
    except BaseException:
        with contextlib.suppress(TitanError):
            await client.runs.cancel(run)
        raise
    await client.runs.wait(run)
    return tell_end(await client._session.job(name, run))


async def _started(client: AsyncClient, job: JobView) -> JobView:
    async with _explaining(client, job.run, job.id):
        return await client._session.exec.started_job(job)


@contextlib.asynccontextmanager
async def _explaining(client: AsyncClient, run: str, job: str = "") -> AsyncIterator[None]:
    """Say why the job (by default the run's first) does not start, if the block has to wait for it."""

    async def explain() -> None:
        await asyncio.sleep(_PATIENCE_S)
        with contextlib.suppress(TitanError):
            name = job or (await client._session.jobs(run))[0].id
            if (answer := await client.jobs.why(name, run=run)).state in ("PENDING", "WAITING"):
                _note(f"{name} is waiting: {answer.text}")

    task = asyncio.create_task(explain() if run else asyncio.sleep(0), name="why it waits")
    try:
        yield
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def _note(text: str) -> None:
    output.say(Styled(text, "dim"), err=True)
