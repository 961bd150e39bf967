"""`titan signal`: telling a run or a job something."""

from __future__ import annotations

import json
from typing import Any

import click

from titan.api.operations.names import Pick
from titan.cli import ask, output
from titan.cli.groups import ValueCommand
from titan.cli.options import client_options
from titan.cli.targets import target_named
from titan.errors import UserError


@click.command(cls=ValueCommand)
@click.argument("whom", metavar="RUN[/JOB]")
@click.argument("name")
@click.argument("payload", required=False, metavar="[JSON]")
@client_options(json=True)
def signal(*, whom: str, name: str, payload: str | None) -> None:
    """Send a signal to a run or job.

    Prints the signal's number. The signal and its JSON payload are queued until a task calls
    `titan.sdk.current().wait_signal(NAME)`. If you omit JOB, the first task in the run to call
    it receives the signal.

    \b
    Examples:
      titan signal RUN/train tune '{"rate": 0.01}'
    """
    value = _payload(payload)
    words, in_run = ((whom,), "") if "/" in whom else ((), whom)
    run, job = target_named(words, in_run=in_run, pick=Pick.ACTIVE, may_be_run=True)
    number = ask.run(lambda client: client.runs.signal(run, name, value, job=job or None))
    output.report(str(number), run=run, job=job, name=name, number=number)
    output.confirm(f"signal {name} is sent to {f'job {job} of ' if job else ''}run {run}")


def _payload(text: str | None) -> Any:
    if text is None:
        return None
    try:
        return json.loads(text)
    except ValueError as error:
        raise UserError(
            f"the payload is not JSON: {error}",
            hint="quote strings for both the shell and JSON: '\"like this\"'",
        ) from None
