"""The `titan` command: finds the subcommand, and turns errors into words and an exit code.

Commands are named here and imported when used, so that `titan --help` and completion are fast.
A user's mistake never shows a traceback; `TITAN_DEBUG=1` shows it for everything.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import io
import os
import signal
import sys
from typing import Final, NamedTuple, NoReturn

import click

from titan import __version__
from titan.cli import output
from titan.cli.groups import Group
from titan.cli.text import Styled
from titan.errors import TitanError
from titan.spec.file_names import readable
from titan.spec.problems import nearest

EXIT_INTERNAL: Final = 70
EXIT_SYSTEM: Final = 71  # the operating system said no: a file, a permission, a full disk
EXIT_INTERRUPTED: Final = 128 + signal.SIGINT
EXIT_PIPE_CLOSED: Final = 128 + signal.SIGPIPE
_YOUNG_OBJECTS_MAX: Final = 200_000


class Entry(NamedTuple):
    """Where a command lives, and its line in the help: known without importing it."""

    name: str
    module: str
    help: str
    attribute: str = ""  # of the module; the name of the command when it is empty


SECTIONS: Final[dict[str, tuple[Entry, ...]]] = {
    "Processes": (
        Entry("up", "up", "Start a whole cluster on this machine."),
        Entry("node", "node", "Start one master."),
        Entry("worker", "worker", "Start one worker."),
        Entry("install", "install", "Make a service of a master or worker, for systemd."),
    ),
    "Pipelines": (
        Entry("init", "init", "Write a first pipeline that runs."),
        Entry("run", "run", "Run a pipeline, a script or any command, and stay until it ends."),
        Entry("deploy", "run", "Submit the same and print the id of its run."),
        Entry("validate", "validate", "Say everything that is wrong with a pipeline file."),
        Entry("cancel", "jobs", "Cancel a run, or a job and its descendants."),
        Entry("pause", "pauses", "Let nothing new start in a run, of a pipeline, or at all."),
        Entry("resume", "pauses", "Let it go on."),
        Entry("note", "notes", "Write a note on a run, or list its notes."),
        Entry("signal", "signal", "Tell a run or a job something."),
        Entry("retry", "jobs", "Run a job that ended again, and what failed because of it."),
        Entry("approve", "gates", "Approve at a gate that waits for people."),
        Entry("reject", "gates", "Reject at a gate; it fails."),
        Entry("pipelines", "pipelines", "Save pipelines in versions, start them by name."),
        Entry("schedules", "schedules", "Start saved pipelines by the clock."),
        Entry("triggers", "triggers", "Start saved pipelines by what happens."),
        Entry("rerun", "change", "Run the failed jobs of a run again, in the same run."),
        Entry("dlq", "dlq", "Dead letters: list them, see why, run them again."),
        Entry("schema", "schema", "Print the JSON Schema of pipeline files, for editors."),
    ),
    "Changing a live run": (
        Entry("graph", "graph", "Show a run's graph and its history; undo a change."),
        Entry("add", "change", "Add the jobs of a file to a run."),
        Entry("set", "change", "Change what a job asks for before it starts.", "set_command"),
        Entry("skip", "change", "Do not run a job; its children decide by their triggers."),
        Entry("reroute", "change", "Run a job elsewhere."),
    ),
    "What is there": (
        Entry("status", "jobs", "Show a run, a job, or everything at a glance."),
        Entry("top", "top", "Watch runs, queues and workers live."),
        Entry("runs", "runs", "List runs, newest first."),
        Entry("jobs", "jobs", "List the jobs of a run."),
        Entry("gates", "gates", "List the gates that wait for people."),
        Entry("logs", "logs", "Print what a job has written."),
        Entry("output", "outputs", "Print what a job has put out for others.", "output_command"),
        Entry("why", "why", "Say why a job does not run, and what would start it."),
        Entry("services", "services", "List services; deploy a new version or stop one."),
        Entry("workers", "workers", "List workers; drain, shut down or launch them."),
        Entry("pools", "pools", "Say which workers the cluster may start by itself."),
        Entry("agents", "budgets", "Show agent runs and their stages."),
        Entry("storage", "storage", "Show and limit memory and disk usage on the masters."),
        Entry("teams", "teams", "Share the cluster: shares, quotas, and who waits for what."),
        Entry("budgets", "budgets", "Show and set what trees of runs may use."),
        Entry("cluster", "cluster", "Show the masters and who leads."),
        Entry("mcp", "mcp", "Let an assistant work with the cluster."),
        Entry(
            "doctor", "doctor", "Say what is wrong here and between the masters, and what to do."
        ),
        Entry("audit", "audit", "Show who did what."),
        Entry("store", "store", "Read, write and follow the key-value store."),
        Entry("secrets", "secrets", "Passwords and keys that jobs get by name."),
        Entry("channels", "channels", "Say where people are told that something needs them."),
        Entry("lock", "lock", "Show who holds which lock."),
        Entry("artifacts", "artifacts", "List, bring and publish files."),
        Entry("upload", "artifacts", "Store a file or a project folder."),
    ),
    "Who is let in": (
        Entry("namespaces", "namespaces", "Show the namespaces that keep teams apart."),
        Entry("users", "access", "Say who may do what in a safe cluster."),
        Entry("tokens", "access", "Let machines join and programs sign in."),
        Entry("ca", "ca", "Show who signs certificates, and replace it."),
        Entry("login", "login", "Sign in to a cluster that wants to know who asks."),
        Entry("logout", "login", "Forget the credentials for a cluster."),
        Entry("whoami", "login", "Show who you are for a cluster."),
        Entry(
            "sign-in", "sign_in", "Let people sign in by a provider of OpenID Connect.", "sign_in"
        ),
    ),
    "Shell": (
        Entry("completion", "completion", "Print the completion script of a shell."),
        Entry("help", "help", "Show what a command does.", "help_command"),
    ),
}
ENTRIES: Final = {entry.name: entry for part in SECTIONS.values() for entry in part}


class _Text(click.types.StringParamType):
    """Words of the command line that are no paths: bytes that are no UTF-8 are written as `\\xe9`."""

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> str:
        return readable(str(super().convert(value, param, ctx)))


def _take_text(command: click.Command) -> None:
    """Let a command, and those below it, have text where it asks for text."""
    for param in command.params:
        if param.type is click.STRING:
            param.type = _Text()
    if isinstance(command, click.Group):
        for each in command.commands.values():
            _take_text(each)


class LazyGroup(Group):
    """A group that imports a command when it is invoked."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """All names, in the order of the help."""
        return list(ENTRIES)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """The command, imported now."""
        entry = ENTRIES.get(cmd_name)
        if entry is None:
            return None
        module = importlib.import_module(f"titan.cli.{entry.module}")
        command = getattr(module, entry.attribute or entry.name)
        assert isinstance(command, click.Command)
        _take_text(command)
        return command

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """The help by sections, from the names alone."""
        for title, entries in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(entry.name, entry.help) for entry in entries])


@click.group(cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(__version__, prog_name="titan")
def cli() -> None:
    """Titan runs pipelines on your own machines and keeps them running when machines fail.

    \b
    titan up                       a cluster on this machine, to be left running
    titan run -- echo hello        any command, as if it ran here
    titan run train.py --epochs 3  a script
    titan init                     a first pipeline, for titan run pipeline.yaml
    """


def say_error(message: str, *, hint: str = "") -> None:
    """The one form of an error: `error: …`, and `hint: …` when there is something to try."""
    first, *more = message.splitlines() or ["something went wrong"]
    with contextlib.suppress(
        OSError
    ):  # where stderr goes to a full disk the exit code says it alone
        output.say(Styled("error:", "bold red"), f" {first}", err=True)
        for line in more:
            output.say(f"  {line}", err=True)
        if hint:
            output.say(Styled("hint:", "cyan"), f" {hint}", err=True)


def _usage_hint(error: click.ClickException) -> str:
    ctx = error.ctx if isinstance(error, click.UsageError) else None
    if ctx is None:
        return ""
    if isinstance(error, click.NoSuchOption):
        if error.option_name.lower() in ("-v", "--ver"):
            return "titan --version"
        if ctx.parent is None:
            return "options come behind the command, as in: titan runs --json"
        if not error.option_name.startswith("--"):
            return f"a value that begins with '-' comes behind --; {ctx.command_path} --help"
    return f"{ctx.command_path} --help"


def report(error: BaseException) -> int:
    """Tell the user about `error`; the exit code it deserves."""
    if os.environ.get("TITAN_DEBUG") == "1":
        import traceback

        output.say("".join(traceback.format_exception(error)).rstrip(), err=True)
    match error:
        case click.exceptions.NoArgsIsHelpError():
            output.say(error.format_message())
            return 0
        case click.ClickException():
            if isinstance(error, click.NoSuchOption) and error.possibilities:
                near = nearest(error.option_name, error.possibilities)
                meant = [near] if near else None
                error = click.NoSuchOption(error.option_name, possibilities=meant, ctx=error.ctx)
            say_error(error.format_message(), hint=_usage_hint(error))
            return error.exit_code
        case click.Abort() | KeyboardInterrupt():
            return EXIT_INTERRUPTED
        case TitanError():
            say_error(str(error), hint=error.hint)
            return error.exit_code
        case BrokenPipeError():
            # Whoever read our output left; the interpreter must not complain when it flushes.
            os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
            return EXIT_PIPE_CLOSED
        case OSError():
            say_error(f"{error.strerror or error}{f': {error.filename}' if error.filename else ''}")
            return EXIT_SYSTEM
        case _:
            say_error(
                f"internal error: {type(error).__name__}: {error}",
                hint="run it again with TITAN_DEBUG=1 for the details; this is a defect of Titan",
            )
            return EXIT_INTERNAL


def run(argv: list[str] | None = None) -> int:
    """Run one command; the exit code. Nothing but a signal leaves it as an exception."""
    try:
        code = cli.main(args=argv, prog_name="titan", standalone_mode=False)
    except SystemExit as leaving:
        return leaving.code if isinstance(leaving.code, int) else 1
    except BaseException as error:  # the outermost place: everything becomes words and a code
        return report(error)
    return code if isinstance(code, int) else 0


def main() -> NoReturn:
    """The `titan` script."""
    _prepare_streams()
    # Most commands are little but imports, and what these make is no garbage: looking through it, while
    # it grows and again at the exit, takes a fifth of their time.
    gc.set_threshold(_YOUNG_OBJECTS_MAX)
    code = run()
    gc.freeze()
    sys.exit(code)


def _prepare_streams() -> None:
    for name in ("stdout", "stderr"):
        stream = getattr(sys, name)
        if stream is None:  # closed by whoever started us, as in `titan deploy p.yaml >&-`
            setattr(sys, name, open(os.devnull, "w", encoding="utf-8"))  # noqa: SIM115
        elif isinstance(stream, io.TextIOWrapper):
            # A terminal's encoding may lack some letters: they are spelt out.
            stream.reconfigure(errors="backslashreplace")


if __name__ == "__main__":
    main()
