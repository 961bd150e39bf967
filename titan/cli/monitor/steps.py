"""`titan steps`: the recorded steps of a job, as a conversation or a table."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.api.printed import as_printed
from titan.cli import ask, output
from titan.cli.display.steps import attempt_numbers, say_conversation, say_steps
from titan.cli.options import client_options
from titan.cli.targets import about, complete_job, found_job, target_named
from titan.errors import UserError

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.api.steps import StepView
    from titan.sdk import AsyncClient


@click.command()
@click.argument("what", nargs=-1, metavar="[RUN] [JOB]", shell_complete=complete_job)
@click.option("--run", "in_run", default="", metavar="RUN", help="The run the job belongs to.")
@client_options(json=True)
def steps(*, what: tuple[str, ...], in_run: str) -> None:
    """Show a job's steps, or an agent's conversation.

    A conversation has prompts, answers, tool calls and approvals, with their tokens and cost. JOB
    can be omitted if only one job of the run has started, apart from its nested calls.

    \b
    Examples:
      titan steps RUN
      titan steps RUN support
    """
    target = target_named(what, in_run=in_run, may_be_run=True)

    async def work(client: AsyncClient) -> tuple[JobView, list[StepView]]:
        job = await (found_job(client, target) if target.job else _only_job(client, target.run))
        return job, await client.jobs.steps(job.id, run=job.run)

    job, found = ask.run(about(target, work))
    if output.wants_json():
        output.print_json([as_printed(step) for step in found])
    elif any(step.messages for step in found):
        say_conversation(found, numbers=attempt_numbers(job))
    elif found:
        say_steps(found, numbers=attempt_numbers(job))
    else:
        output.say(f"job {job.id} has no recorded steps", err=True)


async def _only_job(client: AsyncClient, run: str) -> JobView:
    from titan.sdk.task.children import is_call

    jobs = await client._session.jobs(run)
    jobs = [job for job in jobs if job.attempts] or jobs
    jobs = [job for job in jobs if not is_call(job.id)] or jobs
    if len(jobs) != 1:
        names = output.some([job.id for job in jobs])
        raise UserError(f"run {run} has several jobs", hint=f"name one of {names}")
    return jobs[0]
