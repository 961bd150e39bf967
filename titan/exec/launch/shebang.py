"""The `#!` line of a script: which interpreter it asks for, and with which options.

As execve(2) has it: `interpreter [one argument] file`, where everything behind the first blank is that one
argument. A shell gets it word by word, as `#!/bin/bash -euo pipefail` means it, which the kernel cannot do.
Only what a script names is told here; `command_line.py` says what runs it.
"""

from __future__ import annotations

import os
import re
import shlex
from pathlib import Path
from typing import Final, NamedTuple

_LINE_BYTES_MAX: Final = 256  # the kernel reads no more
_ENV: Final = b"env"
_SPLIT: Final = b"-S"
SHELLS: Final = (b"sh", b"bash", b"dash", b"ash", b"ksh", b"mksh", b"zsh")


class Shebang(NamedTuple):
    """What a script asks for; all empty when it has no such line."""

    words: tuple[bytes, ...] = ()  # what is to run, before the file's path
    program: bytes = b""  # the name of what runs it in the end, also behind `env`
    options: tuple[bytes, ...] = ()  # of that program
    is_from_windows: bool = (
        False  # the line ends with a carriage return, which the kernel cannot read
    )


def read_shebang(path: Path) -> Shebang:
    """What the first line of a file says. Raises `OSError`."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        head = os.read(fd, _LINE_BYTES_MAX)
    finally:
        os.close(fd)
    return shebang_of(head)


def shebang_of(text: bytes) -> Shebang:
    """The same for a script that is no file."""
    if not text.startswith(b"#!"):
        return Shebang()
    whole = text[2:_LINE_BYTES_MAX].partition(b"\n")[0]
    line = whole.strip()
    name, *rest = line.split(None, 1) or [b""]
    if not name:
        return Shebang()
    is_env = _name_of(name) == _ENV
    program, *options = _behind_env(rest) if is_env else [name, *rest]
    if _name_of(program) in SHELLS:
        options = [word for option in options for word in option.split()]
        rest = [program, *options] if is_env else options
    elif is_env and rest and re.match(rb"\w+=", rest[0]):
        rest = rest[0].split()  # as on macOS. Given one word, `env` would run the script again
    return Shebang(
        (name, *rest), _name_of(program), tuple(options), is_from_windows=whole.endswith(b"\r")
    )


def _behind_env(rest: list[bytes]) -> list[bytes]:
    """The program that `env` is to run, with its options; env itself when it has more to do."""
    text = b" ".join(rest)
    try:
        words = [os.fsencode(word) for word in shlex.split(os.fsdecode(text.removeprefix(_SPLIT)))]
    except ValueError:
        return [_ENV]
    is_plain = bool(words) and not words[0].startswith(b"-") and b"=" not in words[0]
    return words if is_plain else [_ENV]


def _name_of(program: bytes) -> bytes:
    return program.rpartition(b"/")[2]
