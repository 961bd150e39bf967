"""Numbers the saves of a rank's checkpoint files, so that all ranks can resume from the same save.

Ranks publish at different moments, and a crash can fall between their saves. Each publication therefore has
two kinds of hidden files: the recent saves of every path, and the contents of the save before the last.
`rank_resume.resume` reads them. A save whose contents were missed costs progress, never consistency.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import errno
import hashlib
import os
import shutil
import threading
import weakref
from collections.abc import Callable, Container, Mapping
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from titan.common.atomic_files import replace_file
from titan.compat.jobs.rank_peers import is_state, shape_of
from titan.exec.files.checkpoints import hidden_files
from titan.files.fileset import Found
from titan.files.given_files import RECORD, SAVES
from titan.files.hidden_names import is_checkpointed
from titan.files.inotify import (
    _CLOSE_WRITE,
    _CREATED,
    _ENTRIES,
    _EVENT,
    _IS_FOLDER,
    _MODIFY,
    _MOVED_IN,
    _NO_FOLLOW,
    _OPEN,
    _OVERFLOW,
    _READ_BYTES,
    _libc,
    _new_instance,
    has_writer,
)
from titan.limits import RANK_EARLIER_BYTES_MAX, RANK_SAVES_MAX
from titan.spec.manifest import FileEntry

LATE: Final = "/"  # in the record, before a path that is `Lacking`
_CHUNK_BYTES: Final = 1 << 20

Number = tuple[int, int]  # the attempt of rank 0, and the count within that


class Save(NamedTuple):
    """One version of a file."""

    number: Number
    digest: str  # "" if it was replaced before it could be read


Saves = Mapping[str, list[Save]]  # by path, the oldest first


class Lacking(NamedTuple):
    """What only other ranks had saved when a rank resumed.

    That is right if they save for all. If the rank then saves such files itself, the crash came before
    its first save, and it has resumed without its own state.
    """

    shapes: Container[str]
    is_everything: bool


def read(blob: Path, entry: FileEntry) -> Saves:
    """The record of a publication. Blocks."""
    if not entry.size:
        return {}
    with blob.open("rb") as file:
        file.seek(entry.offset)
        return msgspec.msgpack.decode(file.read(entry.size), type=dict[str, list[Save]])


class RankSaves:
    """Follows one attempt's folder until `close`. `opener` opens a file there with the job's rights."""

    def __init__(
        self,
        folder: Path,
        *,
        attempt: int,
        resumed: Saves,
        lacking: Lacking | None,
        opener: Callable[[Path], int],
        copies: Path,
    ) -> None:
        """Raises `OSError` if inotify is unavailable."""
        self._events = SaveEvents(folder)
        self._folder, self._attempt, self._open, self._copies = folder, attempt, opener, copies
        self._saves = {path: list(saves) for path, saves in resumed.items()}
        self._unread = set(resumed)
        self._lacking = lacking
        self._kept: dict[str, int] = {}  # the sizes of the copies, by digest
        self._lock = threading.Lock()
        self._noted = b""
        copies.mkdir(exist_ok=True)
        self._task = asyncio.create_task(self._follow(), name=f"saves in {folder}")

    def close(self) -> None:
        """Stop following, and delete the copies."""
        self._task.cancel()
        shutil.rmtree(self._copies, ignore_errors=True)

    async def _follow(self) -> None:
        loop, has_events = asyncio.get_running_loop(), asyncio.Event()
        while True:
            await asyncio.to_thread(self._catch_up)
            if self._unread:
                continue
            has_events.clear()
            loop.add_reader(self._events.fd, has_events.set)
            try:
                await has_events.wait()
            finally:
                loop.remove_reader(self._events.fd)

    def _catch_up(self) -> None:
        with self._lock:
            self._count()
            for path in sorted(self._unread):
                self._unread.discard(path)
                with contextlib.suppress(OSError):
                    self._read(path)
            wanted = {one.digest for saves in self._saves.values() for one in saves[-2:]}
            for digest in self._kept.keys() - wanted:
                del self._kept[digest]
                (self._copies / digest).unlink(missing_ok=True)
            self._note()

    def _note(self) -> None:
        record = msgspec.msgpack.encode(
            {} if self._events.has_lost else {**self._saves, **self._late()}
        )
        if record != self._noted:
            with contextlib.suppress(OSError):  # the SDK then publishes without numbers
                replace_file(self._folder.parent / SAVES, record, durable=False, concurrent=True)
                self._noted = record

    def _count(self) -> None:
        for path in self._events.read():
            saves = self._saves.setdefault(path, [])
            attempt, count = saves[-1].number if saves else (0, 0)
            saves.append(Save((self._attempt, count + 1 if attempt == self._attempt else 1), ""))
            del saves[:-RANK_SAVES_MAX]
            self._unread.add(path)

    def _read(self, path: str) -> None:
        hasher, copy = hashlib.sha256(), self._copies / "new"
        with os.fdopen(self._open(self._folder / path), "rb") as file, copy.open("wb") as out:
            before = os.fstat(file.fileno())
            has_room = before.st_size + sum(self._kept.values()) <= RANK_EARLIER_BYTES_MAX
            while file.tell() < before.st_size and (chunk := file.read(_CHUNK_BYTES)):
                hasher.update(chunk)
                out.write(chunk if has_room else b"")
            is_stable = os.fstat(file.fileno()).st_mtime_ns == before.st_mtime_ns
        self._count()
        if is_stable and path not in self._unread and path not in self._events.writing:
            digest, saves = hasher.hexdigest(), self._saves[path]
            saves[-1] = saves[-1]._replace(digest=digest)
            if has_room:
                copy.replace(self._copies / digest)
                self._kept[digest] = before.st_size

    def is_late(self) -> bool:
        """Whether the rank has saved something that it was `Lacking`. Blocks."""
        self._catch_up()
        with self._lock:
            return bool(self._late())

    def _late(self) -> Saves:
        if (lacking := self._lacking) is None:
            return {}
        late = {}
        for path, saves in self._saves.items():
            new = [one for one in saves if one.number[0] == self._attempt]
            is_lacking = shape_of(path) in lacking.shapes or (lacking.is_everything and new[1:])
            if new and is_lacking and is_state(path):
                late[LATE + path] = new
        return late

    def files(self, taken: Container[str], scratch: Path) -> list[tuple[Found, FileEntry]]:
        """The hidden files for a publication of `taken`, in `scratch`. Blocks."""
        self._catch_up()
        with self._lock:
            counted = {} if self._events.has_lost else self._saves
            record = {path: saves for path, saves in counted.items() if path in taken}
            sources = [scratch / RECORD]
            sources[0].write_bytes(msgspec.msgpack.encode({**record, **self._late()}))
            earlier = {saves[-2].digest for saves in record.values() if len(saves) > 1}
            for digest in earlier & self._kept.keys():
                sources.append(scratch / f"{RECORD}-{digest}")
                sources[-1].hardlink_to(self._copies / digest)
        return hidden_files(sources)


class SaveEvents:
    """Every completed write of a file in one tree that a checkpoint includes.

    Use it from one thread at a time.
    """

    def __init__(self, root: Path) -> None:
        """Raises `OSError` if inotify is unavailable."""
        self.fd: int = _new_instance()
        if self.fd < 0:
            raise OSError("inotify is unavailable")
        weakref.finalize(self, os.close, self.fd).atexit = False
        self.has_lost = False
        self.writing: set[str] = set()  # modified, and not closed yet
        self._root = root
        self._prefixes: dict[int, str] = {}
        self._found: dict[str, int] = {}  # change times of files that were there before the watch
        self._watch("")
        self._found.clear()

    def _watch(self, prefix: str) -> list[str]:
        """Returns the files that the folder already has."""
        # The kernel merges equal events that follow each other, which those of opening prevent.
        mask = _MODIFY | _CLOSE_WRITE | _OPEN | _ENTRIES | _NO_FOLLOW
        watch = _libc.inotify_add_watch(self.fd, os.fsencode(self._root / prefix), mask)
        self.has_lost |= watch < 0 and ctypes.get_errno() != errno.ENOENT
        self._prefixes[watch] = prefix
        found: list[str] = []
        if (self._root / prefix).is_symlink():
            return found
        with contextlib.suppress(OSError), os.scandir(self._root / prefix) as entries:
            for one in entries:
                path = prefix + one.name
                if not is_checkpointed(path, is_folder=one.is_dir(follow_symlinks=False)):
                    continue
                if one.is_dir(follow_symlinks=False):
                    found += self._watch(f"{path}/")
                elif one.is_file(follow_symlinks=False) and not has_writer(one.path):
                    self._found[path] = self._changed_ns(path)
                    found.append(path)
        return found

    def _changed_ns(self, path: str) -> int:
        try:
            return (self._root / path).lstat().st_ctime_ns
        except OSError:
            return 0

    def read(self) -> list[str]:
        """The paths that were saved since the last call, once for each save."""
        saved: list[str] = []
        while True:
            try:
                data = os.read(self.fd, _READ_BYTES)
            except BlockingIOError:
                self._found.clear()
                return saved
            at = 0
            while at < len(data):
                watch, mask, _, length = _EVENT.unpack_from(data, at)
                at += _EVENT.size + length
                self.has_lost |= bool(mask & _OVERFLOW)
                entry = os.fsdecode(data[at - length : at].rstrip(b"\0"))
                if not entry or watch not in self._prefixes:
                    continue
                path = self._prefixes[watch] + entry
                if not is_checkpointed(path, is_folder=bool(mask & _IS_FOLDER)):
                    continue
                if mask & _IS_FOLDER:
                    found = self._watch(f"{path}/") if mask & (_MOVED_IN | _CREATED) else []
                    saved += found
                elif mask & _MODIFY:
                    self.writing.add(path)
                elif mask & (_CLOSE_WRITE | _MOVED_IN):
                    self.writing.discard(path)
                    if path not in self._found or self._found.pop(path) != self._changed_ns(path):
                        saved.append(path)
