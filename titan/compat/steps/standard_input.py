"""Each attempt gets the job's whole input, so a replay passes over what its call had read."""

from __future__ import annotations

import contextlib
import functools
import io
import sys
from collections.abc import Callable, Iterator
from typing import Any, Final

from titan.common.user_log import warn

_UNKNOWN: Final = 2**48  # in place of a count: reads of the stream's `buffer` cannot be counted


class _ByLine:
    """Stands in for a stream, whose own iteration would bypass its `readline`."""

    def __init__(self, stream: Any, on_read: Callable[[int], object]) -> None:
        self._stream, self._on_read = stream, on_read

    def __getattribute__(self, name: str) -> Any:
        stream = object.__getattribute__(self, "_stream")
        if name == "buffer":
            object.__getattribute__(self, "_on_read")(_UNKNOWN)
        return stream if name == "_stream" else getattr(stream, name)  # `__class__` too

    def __iter__(self) -> Iterator[str]:
        return self

    def __next__(self) -> str:
        if line := self.readline():
            return str(line)
        raise StopIteration

    def __enter__(self) -> _ByLine:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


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
    if type(stream) in (io.TextIOWrapper, io.StringIO):
        sys.stdin = _ByLine(stream, on_read)


def pass_over(count: int) -> None:
    """Only in a file: a pipe may have other data in this attempt."""
    with contextlib.suppress(OSError, ValueError, AttributeError):  # closed or replaced
        if count < _UNKNOWN and sys.stdin.seekable():
            stream = sys.stdin._stream if type(sys.stdin) is _ByLine else sys.stdin
            type(stream).read(stream, count)
            return
    warn(
        "unrestored_file",
        "a replayed call had read from standard input, and later code may now get that text; "
        "redirect the input from a file, and read it as text",
    )
