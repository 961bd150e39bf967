"""What commands print: tables for people, JSON for programs, times and states in one form.

Everything but data is printed by `say`, `print_table` and `console` here: they show control characters as
text and decide on colours. Strings are text, never markup.
"""

from __future__ import annotations

__lazy_modules__ = ["shutil"]

import os
import shutil
import sys
import time
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from titan.cli.table import lay_out
from titan.cli.text import Styled, Text, escaped, has_colours, is_screen, painted, visible
from titan.ids import DEFAULT_NAMESPACE
from titan.spec.namespaces import VARIABLE, as_option

if TYPE_CHECKING:
    from rich.console import Console

    from titan.api.runs import RunView

JSON_KEY: Final = "titan.json"  # in `click.Context.meta`
FILTERED_KEY: Final = "titan.filtered"  # the same: the list was given a filter
PIPE_WIDTH: Final = 160  # columns when nobody's terminal says otherwise
NAMES_SHOWN_MAX: Final = 10

STATE_STYLES: Final = {
    "PENDING": "dim",
    "RUNNING": "cyan",
    "WAITING": "yellow",
    "COMPLETED": "green",
    "FAILED": "bold red",
    "DEAD": "bold red",
    "CANCELLED": "yellow",
    "SKIPPED": "dim",
    **dict.fromkeys(("fresh", "good"), "green"),
    **dict.fromkeys(("outdated", "behind", "missing"), "yellow"),
    "updating": "cyan",
    "failed": "bold red",
    "healthy": "green",
    "starting": "cyan",
    "unhealthy": "bold red",
    "sleeping": "dim",
    "crash-loop": "bold red",
    "online": "green",
    "cordoned": "yellow",
    "draining": "yellow",
    "restarting": "yellow",
    "disconnected": "red",
    "lost": "bold red",
    "leader": "bold green",
    "follower": "green",
    "candidate": "yellow",
    "down": "bold red",
    "ok": "green",
    "note": "yellow",
    "wrong": "bold red",
}


def say(*parts: Text, err: bool = False) -> None:
    """One line, or several, at once: the parts one behind the other."""
    stream = sys.stderr if err else sys.stdout
    click.echo(painted(parts_of(parts), colours=has_colours(stream)), err=err, color=True)


def confirm(text: str) -> None:
    """What a command did that scripts expect to print only a value, or nothing: on a terminal only."""
    if sys.stderr.isatty():
        say(text, err=True)


def ask(*parts: Text) -> None:
    """A question on stderr; the answer is typed behind it."""
    text = painted(parts_of(parts), colours=has_colours(sys.stderr))
    click.echo(text, err=True, nl=False, color=True)


def say_claims(names: str) -> None:
    """Of an open cluster: which names that were shown nobody has proved. For people, so on stderr."""
    say(f"{names} are unverified: this cluster does not require authentication", err=True)


def parts_of(parts: Iterable[Text]) -> tuple[str | Styled, ...]:
    """Texts as one."""
    flat: list[str | Styled] = []
    for part in parts:
        if isinstance(part, str | Styled):
            flat.append(part)
        else:
            flat.extend(part)
    return tuple(flat)


def print_data(data: str | bytes) -> None:
    """What somebody has stored, as it is; on a terminal, without what could change the screen."""
    if isinstance(data, str):
        data = os.fsencode(data)
    if sys.stdout.isatty():
        click.echo(visible(data.decode("utf-8", "surrogateescape")), nl=False)
    else:
        click.echo(data, nl=False)


def print_raw(data: bytes, *, err: bool = False) -> None:
    """What a job has written, byte by byte, also on a terminal."""
    click.echo(data, nl=False, err=err)


def console(*, stderr: bool = False) -> Console:
    """A rich console for pictures that are drawn again and again; it has a cursor on a screen only."""
    from rich.console import Console

    stream = sys.stderr if stderr else sys.stdout
    moves = is_screen(stream)
    return Console(
        file=stream,
        width=None if moves else PIPE_WIDTH,
        force_terminal=moves,
        no_color=not has_colours(stream),
        highlight=False,
        markup=False,
    )


def styled(state: str) -> Styled:
    """The state in its colour."""
    return Styled(state, STATE_STYLES.get(state, ""))


def wants_json() -> bool:
    """Whether the running command, or its group, was given `--json`."""
    ctx = click.get_current_context(silent=True)
    return ctx is not None and JSON_KEY in ctx.meta


def is_filtered() -> bool:
    """Whether the running command was given a filter for its list."""
    ctx = click.get_current_context(silent=True)
    return ctx is not None and FILTERED_KEY in ctx.meta


def print_json(value: Any) -> None:
    """One indented JSON document on stdout."""
    import msgspec

    click.echo(escaped(msgspec.json.format(_json(value), indent=2).decode()))


def report(text: str, **state: Any) -> None:
    """The result of a change: the text, or with `--json` the state."""
    if wants_json():
        print_json(state)
    else:
        say(text)


def print_json_line(value: Any) -> None:
    """One JSON document on a line of its own, at once: for those who follow."""
    click.echo(escaped(_json(value).decode()))


def _json(value: Any) -> bytes:
    """A job's output may hold a lone surrogate or a `TypedFloat`; neither may fail the document."""
    import msgspec

    from titan.spec.file_names import all_readable

    try:
        return msgspec.json.encode(value, enc_hook=float)
    except UnicodeEncodeError:
        return msgspec.json.encode(all_readable(value), enc_hook=float)


def namespace() -> str:
    """Where this command works."""
    return os.environ.get(VARIABLE) or DEFAULT_NAMESPACE


def here() -> str:
    """What a command in a hint needs behind it: without, it would meet the same name in `default`."""
    return as_option(namespace())


def print_table(columns: Sequence[str], rows: Iterable[Sequence[Text]], *, empty: str) -> None:
    """A table without lines; `empty` is said on stderr when there are no rows.

    A column whose name starts with `#` holds numbers and is aligned to the right. Each row is one line
    where nobody looks: for programs that read lines.
    """
    body = list(rows)
    if not body:
        empty = "nothing matches the filters" if is_filtered() else empty
        say(f"namespace {namespace()}: {empty}" if here() else empty, err=True)
        return
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else None
    text = lay_out(columns, body, width=width, colours=has_colours(sys.stdout))
    click.echo(text, nl=False, color=True)


def ago(then_ms: int) -> str:
    """How long ago, in one unit: `12s`, `3m`, `5h`, `9d`."""
    seconds = max(0, time.time_ns() // 1_000_000 - then_ms) // 1000
    for unit_s, unit in ((86_400, "d"), (3600, "h"), (60, "m")):
        if seconds >= unit_s:
            return f"{seconds // unit_s}{unit}"
    return f"{seconds}s"


def last_error(problem: str, *, error: str, at_ms: int) -> str:
    """The current problem, else the last error with its age, else ""."""
    return problem or (error and f"last error {ago(at_ms)} ago: {error}")


def left(due_ms: int) -> str:
    """How long until then, as `took` says it."""
    return took(time.time_ns() // 1_000_000, due_ms)


def took(start_ms: int, end_ms: int) -> str:
    """A duration: `0.42s`, `12s`, `3m05s`, `47h59m`, `3d07h`; `-` when it has not begun, until now when
    it goes on."""
    if not start_ms:
        return "-"
    seconds = max(0, (end_ms or time.time_ns() // 1_000_000) - start_ms) / 1000
    if seconds < 10:
        return f"{seconds:.2f}s"
    if seconds < 60:
        return f"{seconds:.0f}s"
    minutes, rest = divmod(int(seconds), 60)
    if minutes < 60:
        return f"{minutes}m{rest:02}s"
    hours, minutes = divmod(minutes, 60)
    if hours < 48:
        return f"{hours}h{minutes:02}m"
    return f"{hours // 24}d{hours % 24:02}h"


def counted(number: int, noun: str) -> str:
    """`1 worker`, `2 workers`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def some(names: Sequence[str]) -> str:
    """The first few names, and how many more there are."""
    more = f" and {len(names) - NAMES_SHOWN_MAX} more" if names[NAMES_SHOWN_MAX:] else ""
    return ", ".join(names[:NAMES_SHOWN_MAX]) + more


def run_words(run: RunView) -> tuple[str | Styled, ...]:
    """The `count_words` of a run's jobs."""
    words = count_words(run.counts or run.jobs, tolerated=run.tolerated)
    return (*words, f" ({run.marked} marked)") if run.marked else words


def with_marks(state: str, marked: int) -> Text:
    """A run's state where its jobs are not counted."""
    return (styled(state), f" ({marked} marked)") if marked else styled(state)


def count_words(counts: dict[str, int], *, tolerated: int = 0) -> tuple[str | Styled, ...]:
    """`12 COMPLETED, 3 RUNNING` in the order of a job's life, with colours."""
    known = [state for state in STATE_STYLES if state in counts]
    words: list[str | Styled] = []
    for state in known:
        words += [", " if words else "", Styled(f"{counts[state]} {state}", STATE_STYLES[state])]
    if tolerated:
        words.append(f" ({counted(tolerated, 'failure')} tolerated)")
    return tuple(words) or ("no jobs",)
