"""The files of the job's folder that this process has open for writing.

A step can write through a file object from outside, and its bytes reach the disk at any later time. So such
objects are made to report each write, in the context of the code that makes it.
"""

from __future__ import annotations

import contextlib
import fcntl
import gc
import io
import logging
import os
import weakref
from collections.abc import Callable, Collection, Iterator
from pathlib import Path
from typing import Any, Final

from titan.common.system_calls import HAS_PROC, path_of_open_file
from titan.compat.steps.changes import File

_OBJECTS: Final = (io.TextIOWrapper, io.BufferedIOBase.__bases__[0])  # no ABC, for speed
_PLAIN: Final = (io.BufferedWriter, io.BufferedRandom)
_DESCRIPTORS: Final = "/proc/self/fd" if HAS_PROC else "/dev/fd"
# Makes a write. Gets the file's name, its object, the data, and whether that is plain text.
Writing = Callable[[str, Any, Any, bool], Any]


class Handles:
    """Use it from one thread at a time."""

    def __init__(self, root: str, *, writing: Writing) -> None:
        self._prefix, self._writing = f"{root}/", writing
        self.held: dict[str, int] = {}  # a descriptor by name, as of the last `look`
        self.logs: set[str] = set()  # standard streams, and the files of `logging`
        self._readable: dict[str, int] = {}
        self._reporting = weakref.WeakKeyDictionary[Any, str]()
        self.without_object: set[str] = set()

    def file(self, name: str) -> File:
        """The one with this relative path."""
        return File(Path(self._prefix, name), held=self._readable.get(name))

    def look(self) -> None:
        """Flushes the objects that report, and finds the open files."""
        for one in list(self._reporting):
            with contextlib.suppress(OSError, ValueError, RuntimeError):  # closed or being written
                if isinstance(one, _PLAIN):
                    one.flush()
        self.held, self._readable = {}, {}
        for descriptor, name, access in self._descriptors():
            self.held[name] = descriptor
            if access == os.O_RDWR:
                self._readable[name] = descriptor
            if descriptor in (1, 2):
                self.logs.add(name)
        for handler in list(vars(logging)["_handlerList"]) if self.held else ():
            self.logs.add(str(getattr(handler(), "baseFilename", "")).removeprefix(self._prefix))

    def _descriptors(self) -> Iterator[tuple[int, str, int]]:
        with contextlib.suppress(FileNotFoundError):
            for number in os.listdir(_DESCRIPTORS):  # noqa: PTH208 - speed
                with contextlib.suppress(OSError):
                    path = path_of_open_file(int(number))
                    if (
                        path.startswith(self._prefix)
                        and not path.endswith(" (deleted)")
                        and (access := fcntl.fcntl(int(number), fcntl.F_GETFL) & os.O_ACCMODE)
                    ):
                        yield int(number), path.removeprefix(self._prefix), access

    def report(self, *, but: Collection[str]) -> None:
        """Makes the objects of open files report."""
        known = {name for one, name in self._reporting.items() if _descriptor_of(one) >= 0}
        names = self.held.keys() - known - self.without_object - self.logs - set(but)
        wanted = {self.held[name]: name for name in names}
        found: list[Any] = []
        for generation in range(
            3
        ):  # the oldest is slow to search, and a new file is in a young one
            if wanted.keys() <= set(map(_descriptor_of, found)):
                break
            objects = (it for it in gc.get_objects(generation) if issubclass(type(it), _OBJECTS))
            found += (one for one in objects if _descriptor_of(one) in wanted)
        self.without_object |= names - {wanted.get(_descriptor_of(one)) for one in found}
        for one in sorted(found, key=lambda it: isinstance(it, io.TextIOWrapper)):
            with contextlib.suppress(OSError, ValueError, KeyError):  # closed meanwhile
                self._wrap(one, wanted[one.fileno()])

    def _wrap(self, handle: Any, name: str) -> None:
        if is_text := isinstance(handle, io.TextIOWrapper):
            handle.reconfigure(write_through=True)
            handle = handle.buffer
            is_text = isinstance(handle, _PLAIN) and handle.seekable()
        if isinstance(handle, _PLAIN):
            handle.flush()
        own, writing = weakref.ref(handle), self._writing  # a cycle would keep the file open
        handle.write = lambda data: writing(name, own(), data, is_text)
        self._reporting[handle] = name

    def skip_to_end(self, name: str) -> None:
        """The file has grown under its objects."""
        for one, its_name in list(self._reporting.items()):
            if its_name == name and isinstance(one, _PLAIN) and not one.closed:
                one.seek(0, os.SEEK_END)


def _descriptor_of(handle: Any) -> int:
    try:
        return int(handle.fileno())
    except (OSError, ValueError, AttributeError):  # it is closed, or in memory
        return -1
