"""Gives the script its usual name in a process that `multiprocessing` has started without a fork.

Such a process imports the script as `__mp_main__`, which no worker can import. Once that import has ended,
the module is also `__main__`, so pickles between the user's processes find its code by either name.
"""

from __future__ import annotations

import sys
from types import FunctionType
from typing import Any, Final

_NAME: Final = "__mp_main__"


def rename() -> None:
    """Let its functions, tasks and classes travel as those of a script. Does nothing in other processes."""
    script = sys.modules.get("__main__")
    if script is None or vars(script).get("__name__") != _NAME:
        return
    left: list[Any] = list(vars(script).values())
    for one in left:
        kind = type(one)
        is_code = kind is FunctionType or issubclass(kind, type) or hasattr(kind, "setup_result")
        if kind in (staticmethod, classmethod):
            left.append(one.__func__)
        elif is_code and one.__module__ == _NAME:
            one.__module__ = "__main__"
            left += vars(one).values()  # methods, inner classes and what it wraps
            if kind is FunctionType and one.__globals__.get("__name__") == _NAME:
                one.__globals__["__name__"] = "__main__"
    script.__name__ = "__main__"
