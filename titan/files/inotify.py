"""Which files a job has changed, from inotify: a check that does not grow with the project.

Every file is watched itself: its directory would not report a write through a hard link elsewhere. A
write through a mapping shows when the file is closed. Each watch reports once, so a busy job causes no
flood of events.
"""

from __future__ import annotations

import ctypes
import os
import struct
import threading
import weakref
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from titan.limits import INOTIFY_SHARE_MAX

_MODIFY, _ATTRIB, _CLOSE_WRITE = 0x2, 0x4, 0x8
_ENTRIES: Final = 0x40 | 0x80 | 0x100 | 0x200  # moved out, moved in, created, deleted
_SELF: Final = 0x400 | 0x800  # deleted, moved
_ONCE_NO_FOLLOW: Final = 0x8000_0000 | 0x0200_0000
_OF_FILE: Final = _MODIFY | _ATTRIB | _CLOSE_WRITE | _SELF | _ONCE_NO_FOLLOW
_OF_FOLDER: Final = _ATTRIB | _ENTRIES | _SELF | _ONCE_NO_FOLLOW
_OVERFLOW: Final = 0x4000
_EVENT: Final = struct.Struct("iIII")  # watch, mask, cookie, length of the name
_READ_BYTES: Final = 64 * 1024
_EVENT_BYTES_MAX: Final = _EVENT.size + 256
_libc: Final = ctypes.PyDLL(None, use_errno=True)  # these calls are too short to release the GIL


class WatchBudget:
    """The worker's share of the user's inotify limits. Editors and jobs need the rest."""

    def __init__(self, limits: Path = Path("/proc/sys/fs/inotify")) -> None:
        self._lock = threading.Lock()
        try:
            self._watchers, self._watches = (
                int(int((limits / name).read_text()) * INOTIFY_SHARE_MAX)
                for name in ("max_user_instances", "max_user_watches")
            )
        except (OSError, ValueError):
            self._watchers = self._watches = 0

    def take(self, *, watchers: int = 0, watches: int = 0) -> bool:
        """Reserve them if there are enough. Negative numbers give back."""
        with self._lock:
            if watchers > self._watchers or watches > self._watches:
                return False
            self._watchers -= watchers
            self._watches -= watches
            return True


class Watcher:
    """Watches of named paths. Use it from one thread at a time, and close it."""

    def __init__(self, budget: WatchBudget, *, watches: int) -> None:
        """Raises `OSError` if inotify is unavailable or the budget is spent."""
        if not budget.take(watchers=1, watches=watches):
            raise OSError("the worker has used its share of inotify")
        self._budget = budget
        self._reserved = watches
        self._names: dict[int, str] = {}
        self._watches: dict[str, int] = {}
        self._fd: int = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._fd < 0:
            budget.take(watchers=-1, watches=-watches)
            raise OSError(ctypes.get_errno(), "inotify_init1")

    def reserve(self, watches: int) -> None:
        """Set how many paths will be watched. Raises `OSError` if the budget is spent."""
        if not self._budget.take(watches=watches - self._reserved):
            raise OSError("the worker has used its share of inotify")
        self._reserved = watches

    def watch(self, name: str, path: str, *, is_folder: bool) -> None:
        """Report the next change of the path. Raises `OSError`."""
        mask = ctypes.c_uint32(_OF_FOLDER if is_folder else _OF_FILE)
        watch = _libc.inotify_add_watch(self._fd, os.fsencode(path), mask)
        if watch < 0:
            raise OSError(ctypes.get_errno(), "inotify_add_watch")
        if self._watches.get(name, watch) != watch:
            self.forget(name)
        self._names[watch], self._watches[name] = name, watch

    def forget(self, name: str) -> None:
        """Stop watching it."""
        if (watch := self._watches.pop(name, None)) is not None:
            del self._names[watch]
            _libc.inotify_rm_watch(self._fd, watch)

    def changed(self) -> set[str]:
        """The names that have changed since the last call. They are no longer watched."""
        names: set[str] = set()
        while True:
            try:
                data = os.read(self._fd, _READ_BYTES)
            except BlockingIOError:
                return names
            at = 0
            while at < len(data):
                watch, mask, _, length = _EVENT.unpack_from(data, at)
                at += _EVENT.size + length
                if mask & _OVERFLOW:
                    names.update(self._watches)
                elif (name := self._names.pop(watch, None)) is not None:
                    del self._watches[name]
                    names.add(name)

    def close(self) -> None:
        """Remove all watches. Blocks for some milliseconds."""
        os.close(self._fd)
        self._budget.take(watchers=-1, watches=-self._reserved)


class ChangeCounter:
    """Tells with one system call that none of many paths has changed. Use it from one thread."""

    def __init__(self) -> None:
        self._count = 0
        self._fd: int = _libc.inotify_init1(os.O_NONBLOCK | os.O_CLOEXEC)
        if self._fd >= 0:
            weakref.finalize(self, os.close, self._fd).atexit = False

    def watch(self, paths: Iterable[str]) -> int | None:
        """Returns the count, which the next change of a path raises; None if inotify is unavailable."""
        count, mask = self.count(), ctypes.c_uint32(_OF_FILE | _OF_FOLDER)
        added = (_libc.inotify_add_watch(self._fd, os.fsencode(path), mask) for path in paths)
        return count if all(watch >= 0 for watch in added) else None

    def count(self) -> int:
        """It may also rise because of paths that others watch."""
        try:
            while self._fd >= 0 and os.read(self._fd, _EVENT_BYTES_MAX):
                self._count += 1
        except BlockingIOError:
            pass
        return self._count
