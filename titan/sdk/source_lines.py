"""Restores file names and source lines in the traceback of a function that was sent by value.

cloudpickle leaves out the file name, and a worker does not have a notebook's cells.
"""

from __future__ import annotations

import inspect
import linecache
import re
import sys
from collections.abc import Iterator
from types import CodeType, FunctionType
from typing import Final

_FRAME: Final = re.compile(r'File "<dynamic-code>", line (\d+), in (\S+)\n')


def with_source(traceback: str) -> str:
    """A frame stays as it is unless exactly one line of the main module's functions fits it."""
    if not _FRAME.search(traceback):
        return traceback
    codes = list(_main_codes())

    def restored(frame: re.Match[str]) -> str:
        number, name = int(frame[1]), frame[2]
        files = {
            code.co_filename
            for code in codes
            if code.co_name == name and any(line == number for _, _, line in code.co_lines())
        }
        if len(files) != 1:
            return frame[0]
        text = linecache.getline(file := files.pop(), number).strip()
        return f'File "{file}", line {number}, in {name}\n' + (f"    {text}\n" if text else "")

    return _FRAME.sub(restored, traceback)


def _main_codes() -> Iterator[CodeType]:
    things = list(vars(sys.modules["__main__"]).values())
    for kind in [one for one in things if isinstance(one, type) and one.__module__ == "__main__"]:
        things += vars(kind).values()
    functions = [inspect.getattr_static(one, "__wrapped__", None) for one in things] + things
    codes = [one.__code__ for one in functions if type(one) is FunctionType]
    while codes:
        yield (code := codes.pop())
        codes += [one for one in code.co_consts if isinstance(one, CodeType)]
