"""What a function process acquires during a call and keeps afterwards.

An import in the body of a task runs only once, so its files and its memory belong to the process.
"""

from __future__ import annotations

import contextlib
import os
import stat
import sys
from collections.abc import Iterator
from types import FrameType
from typing import Any, Final

from titan.exec.warden import procfs

_FILE_EVENTS: Final = frozenset(("open", "os.mkdir"))


def _is_importing() -> bool:
    """Tell whether this thread is running the top level of an imported module."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_code.co_name != "exec_module":
        frame = frame.f_back
    return frame is not None


class HeldFiles:
    """The files that the worker must not remove from under this process. `root` is its folder."""

    def __init__(self, root: str) -> None:
        self._of_imports: set[str] = set()

        def note(event: str, args: tuple[Any, ...]) -> None:
            if event in _FILE_EVENTS and _is_importing():
                with contextlib.suppress(OSError, TypeError):  # It may be a descriptor.
                    path = os.path.abspath(os.fsdecode(args[0]))  # noqa: PTH100 - few imports
                    if path.startswith(root):
                        self._of_imports.add(path)

        sys.addaudithook(note)

    def take_inodes(self) -> tuple[int, ...]:
        """Return those that are open, and those that imports have used since the last call."""
        held: list[str | int] = [*self._of_imports]
        self._of_imports.clear()
        with contextlib.suppress(OSError):
            held += map(int, os.listdir("/dev/fd"))  # noqa: PTH208 - few imports
        inodes = []
        for file in held:
            with contextlib.suppress(OSError, ValueError):
                status = os.stat(file)  # noqa: PTH116 - few imports
                if stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode):
                    inodes.append(status.st_ino)
        return tuple(inodes)


class ImportedMemory:
    """Measures the growth from the start of each import to the last import nested in it."""

    def __init__(self) -> None:
        self.size_bytes = 0
        self._last_bytes = 0

    @contextlib.contextmanager
    def measuring(self) -> Iterator[None]:
        """Count the imports of this block."""
        sys.meta_path.insert(0, self)
        try:
            yield
        finally:
            # Another thread may be iterating over the list.
            sys.meta_path = [finder for finder in sys.meta_path if finder is not self]

    def find_spec(self, name: str, path: object = None, target: object = None) -> None:
        """Take a sample, and leave the module to the other finders."""
        before, self._last_bytes = self._last_bytes, procfs.resident_bytes(os.getpid())
        if before and _is_importing():
            self.size_bytes += self._last_bytes - before
