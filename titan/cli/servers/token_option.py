"""The `--token` of a master or worker, which must not stay in the process list.

Every user of a machine can read all command lines, and so can jobs. A token may admit further machines
for as long as these run.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, TypeVar

import click

from titan.exec.warden import procfs

F = TypeVar("F", bound=Callable[..., Any])
_ARGUMENTS_FIELD: Final = 45  # `arg_start` in /proc/PID/stat, counted after the program's name


def token_option(about: str) -> Callable[[F], F]:
    """Return the option, with `about` as its help."""
    return click.option(
        "--token",
        default="",
        metavar="TOKEN",
        envvar="TITAN_TOKEN",
        callback=_hidden,
        help=f"{about}  [default: $TITAN_TOKEN]",
    )


def _hidden(_context: click.Context, _option: click.Parameter, token: str) -> str:
    """A wrapper such as sudo keeps the whole line, so it loses the token too."""
    for pid in (os.getpid(), *procfs.ancestors(os.getpid())) if token else ():
        with contextlib.suppress(OSError):  # It has ended, or is another user's.
            _overwrite(pid, os.fsencode(token))
    return token


def _overwrite(pid: int, token: bytes) -> None:
    """Put stars in place of each argument or `NAME=` value that is the token. Scripts stay as they are."""
    folder, offset = Path(f"/proc/{pid}"), 0
    for word in (folder / "cmdline").read_bytes().split(b"\0"):
        if word.rpartition(b"=")[2] == token and b" " not in word:
            fields = (folder / "stat").read_bytes().rpartition(b")")[2].split()
            with (folder / "mem").open("r+b", buffering=0) as memory:
                memory.seek(int(fields[_ARGUMENTS_FIELD]) + offset + len(word) - len(token))
                memory.write(b"*" * len(token))
        offset += len(word) + 1
