"""The exception that ended a Python program, as its log tells: for people, never for a decision."""

from __future__ import annotations

import re
from typing import Final

_EXCEPTION: Final = re.compile(r"[A-Za-z_][\w.]*(?:: .*)?")
_FRAME: Final = '  File "'


def exception_in(log: str) -> str:
    """The last line, when it is that of a traceback; "" of everything else."""
    *above, last = log.splitlines() or [""]
    if above and last.startswith("hint: "):  # the note of one of Titan's own errors
        last = above.pop()
    if _EXCEPTION.fullmatch(last) is None:
        return ""  # also a message of several lines, which may be what was printed afterwards
    for line in reversed(above):
        if line.startswith(_FRAME):
            return last
        if not line.startswith(" "):
            break
    return ""
