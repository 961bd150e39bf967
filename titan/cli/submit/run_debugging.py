"""The options of `titan run` for debugging: a terminal, and single jobs of a pipeline."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import click

from titan.cli.options import Decorator
from titan.cli.submit.work import Asked, Words, is_service
from titan.cli.targets import complete_run
from titan.errors import UserError


@dataclass(frozen=True, kw_only=True)
class Debugging:
    """See `debugging_options`."""

    tty: bool = False
    reads_stdin: bool = False  # through the terminal, as it is typed
    only: tuple[str, ...] = ()
    inputs_from: str = ""

    @classmethod
    def take(cls, options: dict[str, Any]) -> Debugging:
        """Remove these from the command's options."""
        tty = options.pop("tty")
        names = (name.strip() for text in options.pop("only") for name in text.split(","))
        return cls(
            tty=tty,
            reads_stdin=tty and options.pop("stdin"),
            only=tuple(dict.fromkeys(filter(None, names))),
            inputs_from=options.pop("inputs_from"),
        )

    def check(self, words: Words, asked: Asked, *, is_attached: bool) -> None:
        """Raise `UserError` for what does not go together."""
        is_pipeline = words.pipeline is not None
        if self.inputs_from and not self.only:
            raise UserError("--inputs-from needs --only JOB")
        if self.only and not is_pipeline:
            raise UserError("--only is for pipelines")
        if not self.tty:
            return
        if is_pipeline and len(self.only) != 1:
            raise UserError("-t gives one job a terminal", hint="select it with --only JOB")
        conflicts = {
            "--detach or --json": not is_attached,
            "--each or --array": asked.each or asked.array,
            "--retries": asked.retries,
            "a service": not is_pipeline and is_service(words, asked),
        }
        if conflict := next((name for name, is_given in conflicts.items() if is_given), ""):
            raise UserError(f"-t cannot be combined with {conflict}")


def debugging_options() -> Decorator:
    """The options of `Debugging`."""
    options = (
        click.option("-t", "--tty", is_flag=True,
                     help="Give the job a terminal. With -i it is interactive, so that "
                     "breakpoint() works. The job ends when you leave."),
        click.option("--only", multiple=True, metavar="JOB",
                     help="Run only this job of the pipeline; may be repeated."),
        click.option("--inputs-from", default="", metavar="RUN", shell_complete=complete_run,
                     help="With --only, take the results of upstream jobs and the parameters "
                     "from this run."),
    )  # fmt: skip

    def add(command: Callable[..., Any]) -> Callable[..., Any]:
        for option in reversed(options):
            command = option(command)
        return command

    return add
