"""Each attempt gets the job's whole input, so a replay passes over what its call had read."""

from __future__ import annotations

import contextlib
import functools
import io
import sys
from collections.abc import Callable
from typing import Any

from titan.user_log import warn_once


def report_reads(on_read: Callable[[int], object]) -> None:
    """It gets the number of characters. `input` uses these methods too."""

    def read(usual: Callable[..., Any], *args: Any) -> Any:
        found = usual(*args)
        if count := sum(map(len, found)) if isinstance(found, list) else len(found):
            on_read(count)
        return found

    if type(stream := sys.stdin) in (io.TextIOWrapper, io.StringIO) and "read" not in vars(stream):
        for name in "read", "readline", "readlines":
            setattr(stream, name, functools.partial(read, getattr(type(stream), name), stream))


def pass_over(count: int) -> None:
    """Only in a file: a pipe may have other data in this attempt."""
    with contextlib.suppress(OSError, ValueError, AttributeError):  # closed or replaced
        if sys.stdin.seekable():
            type(sys.stdin).read(sys.stdin, count)
            return
    warn_once(
        "a replayed call had read from standard input, and later code may now get that text; "
        "redirect the input from a file"
    )
