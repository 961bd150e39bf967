"""Reads a crontab as cron does: variables, `%`, aliases, `CRON_TZ` and the user column."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from titan.files.text_files import split_lines
from titan.spec.cron import Calendar

_VARIABLE: Final = re.compile(r"([A-Za-z_][^\s=]*)\s*=\s*(.*?)\s*")
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_USER: Final = re.compile(r"[A-Za-z_][\w.-]*")
_ESCAPE_OR_PERCENT: Final = re.compile(r"\\.|%", re.DOTALL)
_TIME_FIELDS: Final = 5


class Entry(NamedTuple):
    """A line that schedules a command, with the variables above it."""

    line: int
    cron: str
    timezone: str
    user: str  # "" in a personal crontab
    command: str
    stdin: str
    env: Mapping[str, str]


class Problem(NamedTuple):
    """A line that cannot be imported."""

    line: int
    why: str


def read(text: str, *, has_users: bool, timezone: str) -> Iterator[Entry | Problem]:
    """The entries and invalid lines, in order. `timezone` applies where `CRON_TZ` is not set."""
    env: dict[str, str] = {}
    for number, raw in enumerate(split_lines(text), start=1):
        line = raw.lstrip(" \t")
        if not line.strip() or line.startswith("#"):
            continue
        try:
            if found := _VARIABLE.fullmatch(line):
                if not _NAME.fullmatch(found[1]):
                    raise ValueError(f"invalid variable name {found[1][:60]!r}")
                env[found[1]] = _unquoted(found[2])
            else:
                zone = env.get("CRON_TZ") or timezone
                yield _entry(number, line, has_users=has_users, timezone=zone, env=dict(env))
        except ValueError as error:
            yield Problem(number, str(error))


def _unquoted(value: str) -> str:
    is_quoted = len(value) > 1 and value[0] in "'\"" and value[0] == value[-1]
    return value[1:-1] if is_quoted else value


def _entry(
    number: int, line: str, *, has_users: bool, timezone: str, env: Mapping[str, str]
) -> Entry:
    line = line.removeprefix("-")  # tells cronie not to log the command
    count = 1 if line.startswith("@") else _TIME_FIELDS
    *fields, rest = re.split(r"[ \t]+", line, maxsplit=count + has_users)
    if len(fields) < count + has_users or not rest.strip():
        columns = "a user and a command" if has_users else "a command"
        raise ValueError(f"expected five time fields or an alias such as @daily, then {columns}")
    cron, user = " ".join(fields[:count]), "".join(fields[count:])
    Calendar(cron, timezone=timezone)
    if has_users and not _USER.fullmatch(user):
        raise ValueError(f"expected a user name after the time, not {user[:60]!r}")
    command, *lines = _split_at_percent(rest)
    stdin = "\n".join(lines)
    if lines and not stdin.endswith("\n"):
        stdin += "\n"
    return Entry(number, cron, timezone, user, command, stdin, env)


def _split_at_percent(text: str) -> list[str]:
    """`%` ends a line, and `\\%` is a percent sign. Other escapes are left for the shell."""
    marked = _ESCAPE_OR_PERCENT.sub(lambda one: {"%": "\n", "\\%": "%"}.get(one[0], one[0]), text)
    return marked.split("\n")
