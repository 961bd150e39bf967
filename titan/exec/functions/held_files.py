"""Finds what a function process may still need of the files that a call with artifacts has left."""

from __future__ import annotations

import contextlib
import os
import stat
import sys


def open_inodes() -> tuple[int, ...]:
    """Return the inodes of the files and directories that this process has open."""
    inodes = []
    with contextlib.suppress(OSError):
        for descriptor in os.listdir("/dev/fd"):  # noqa: PTH208 - few imports
            with contextlib.suppress(OSError):
                status = os.fstat(int(descriptor))
                if stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode):
                    inodes.append(status.st_ino)
    return tuple(inodes)


def new_project_module(known: set[str], *, root: str) -> str:
    """Return a loaded module below `root` that is not in `known`, or an empty text.

    Its import may have created files, and would not create them again for the next call.
    """
    for name, module in sys.modules.copy().items():
        if name not in known and issubclass(type(module), type(sys)):
            scope = object.__getattribute__(module, "__dict__")  # `vars` would load a lazy module
            if str(scope.get("__file__")).startswith(f"{root}/"):
                return name
    return ""
