"""`titan why`: what keeps a job from running, and what would start it."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from titan.cli import ask, output
from titan.cli.options import json_option, masters_option
from titan.cli.targets import about, complete_job, read_target
from titan.cli.text import Styled

if TYPE_CHECKING:
    from titan.sched.explain_types import Why
    from titan.sdk import AsyncClient


@click.command()
@click.argument("job", nargs=-1, required=True, metavar="[RUN] JOB", shell_complete=complete_job)
@click.option("--run", "in_run", default="", metavar="RUN", help="The run the job belongs to.")
@masters_option()
@json_option()
def why(*, job: tuple[str, ...], in_run: str, masters: ask.Masters, as_json: bool) -> None:
    """Explain why a job is not running.

    Also suggests the smallest change that would start it.

    \b
    Examples:
      titan why RUN train
    """
    target = read_target(job, in_run=in_run)

    async def work(client: AsyncClient) -> tuple[Why, str, dict[str, str]]:
        answer = await client.why(target.job, target.run or None)
        if as_json:
            return answer, "", {}
        command = (await client.get_job(answer.job, answer.run)).command
        return answer, command, await ask.worker_names(client)

    answer, command, names = ask.run(masters, about(target, work))
    if as_json:
        output.print_json(msgspec.to_builtins(answer))
        return
    _print(answer, command, names)


def _print(answer: Why, command: str, names: dict[str, str]) -> None:
    say = output.say
    say(f"{answer.run} {answer.job}: ", output.styled(answer.state), f", {answer.code}")
    if command:
        say(f"  command: {command}")
    say(f"  {answer.text}")
    if (
        answer.ahead
        and not answer.starts_in_ms
        and answer.code not in ("quota", "rate", "concurrency")
    ):
        say(f"  ahead in the queue: {output.counted(answer.ahead, 'ready job')}")
    if answer.change.text:
        say(Styled("to start it: ", "bold"), answer.change.text)
    for one in answer.workers:
        name = f" ({names[one.worker]})" if one.worker in names else ""
        say(f"  worker {one.worker}{name} {one.text}")
    for pool in answer.pools:
        verb = "could serve it" if pool.serves else "cannot serve it"
        say(f"  pool {pool.pool} {verb}: {pool.text}")
