"""`ast.parse` for code that runs beside other threads.

Early releases of Python 3.11 keep the depth of the tree in a global, and raise `SystemError` if a garbage
collection lets another thread parse meanwhile (CPython's gh-106905).
"""

from __future__ import annotations

import ast
import gc
from typing import Final

_TRIES: Final = 8


def parse(source: str | bytes) -> ast.Module:
    """Parse the source as `ast.parse` does, with the same errors, but retry after a `SystemError`."""
    for tried in range(_TRIES):
        if pauses := tried and gc.isenabled():
            gc.disable()
        try:
            return ast.parse(source)
        except SystemError:
            continue
        finally:
            if pauses:
                gc.enable()
    return ast.parse(source)
