"""Variables that a command would find in the user's shell, and that its job lacks."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Collection
from pathlib import Path
from typing import Final

_READ: Final = re.compile(r"\$\{?([A-Za-z_]\w*)", re.ASCII)
_ASSIGNED: Final = re.compile(r"\b([A-Za-z_]\w*)=([^\s;]*)", re.ASCII)
_IN_FILE: Final = re.compile(r"^(?:export +)?([A-Za-z_]\w*) *=", re.ASCII | re.MULTILINE)
# They describe the machine or the session, so the worker's values are the right ones.
_OF_THE_MACHINE: Final = re.compile(
    r"HOME|PATH|USER|LOGNAME|LANG|TMPDIR|(OLD)?PWD|SHELL|SHLVL|TZ|TERM|HOSTNAME|_|(LC|TITAN|XDG)_.*"
)


def missing_in(text: str, *, given: Collection[str], with_file: bool = False) -> list[str]:
    """`given`: the job's own variables. `with_file`: those of `.env` count too, as in Compose."""
    assigned = {name for name, value in _ASSIGNED.findall(text) if name not in value}
    read = {name for name in _READ.findall(text) if not _OF_THE_MACHINE.fullmatch(name)}
    wanted, local = read - assigned - {*given}, set(os.environ)
    if wanted and with_file and ".env" not in text:
        with contextlib.suppress(OSError):
            local.update(_IN_FILE.findall(Path(".env").read_text("utf-8-sig", errors="replace")))
    return sorted(wanted & local)
