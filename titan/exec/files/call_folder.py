"""What calls have done to their folder: whether another run may use it, and which files they leave."""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from titan.exec.files.unkept import OWN_FOLDERS, SCRIPT_LINK, is_own_file, names_above
from titan.exec.functions.protocol import COMPILES_FILE_NAME
from titan.exec.host.job_paths import copy_file, open_file, path_of, pinned
from titan.exec.workspaces.workspace import Workspace
from titan.files.fileset import Found
from titan.files.folder_changes import Entry, FolderChanges
from titan.files.inotify import FolderEvents
from titan.files.mappings import stamp_next_write
from titan.project import import_roots
from titan.spec.file_names import to_name, to_text
from titan.spec.globs import first_match
from titan.wire.attempt_details import CALL_CHANGES_FILE, CallChanges, CallPlace

ABOVE: Final = "../"
_LOOK_PAUSES: Final = 200  # looking for changes that send no event takes one part in so many


class Written(NamedTuple):
    """What a call has changed in its folder."""

    files: list[Found]
    changes: CallChanges
    links: list[str]  # which are not stored
    place: CallPlace
    mapped: Collection[str] = ()
    above: Sequence[str] = ()  # beside the project's copy; they are not stored either
    uploaded: Sequence[str] = ()  # those of its files and deletions that came with the project
    cwd: Path = Path()  # where those are

    def seen_from(self, workspace: Workspace) -> Written:
        """Return it with `uploaded`."""
        given = workspace.project.items if workspace.project else {}
        paths = (*(one.path for one in self.files), *self.changes.deleted)
        uploaded = [path for path in paths if to_name(path) in given]
        return self._replace(uploaded=uploaded, cwd=workspace.cwd)

    @property
    def names(self) -> list[str]:
        """All of it, for people."""
        deleted = (f"{path} (deleted)" for path in self.changes.deleted)
        links = (f"{path} (a link)" for path in self.links)
        found = [*self.above, *(one.path for one in self.files), *deleted, *links]
        return found or [f"{path}/" for path in self.changes.folders]


class _ConfinedChanges(FolderChanges):
    """Follows no link in the folder, so that its process cannot make the worker list other folders."""

    def _list(self, path: str) -> list[str]:
        with pinned(Path(path), top=Path(self.root).parent) as fd:
            return super()._list(os.fspath(path_of(fd)))

    def _status(self, path: str) -> os.stat_result:
        with pinned(Path(path), top=Path(self.root).parent) as fd:
            return os.fstat(fd)


class CallFolder:
    """Create it before its process starts, in a thread. Close it. `attempt` is the first to use it."""

    def __init__(
        self, cwd: Path, *, events: FolderEvents | None, attempt: int, is_confined: bool = False
    ) -> None:
        self._place = CallPlace(attempt, 0)
        watch = _ConfinedChanges if is_confined else FolderChanges
        self.changes = watch(os.fspath(cwd), events=events)
        self._above = watch(os.fspath(cwd.parent), events=events, without=OWN_FOLDERS)
        self._events = events
        self._next_look_s = 0.0
        self._own = {SCRIPT_LINK, *import_roots.aliases(self.changes.root)}  # Titan changes them
        # By name, whether it existed before:
        self._since_load: dict[str, bool] = {}
        self._unreported: dict[str, bool] = {}
        self._of_failed: dict[object, dict[str, bool]] = {}  # by job
        self.made_by_load: Collection[str] = ()  # or changed by its imports and `setup`
        self._used_by_load: frozenset[str] | None = None

    def close(self) -> None:
        """Stop watching."""
        self.changes.close()
        self._above.close()

    def mark_loaded(self, *, keeps_files: bool) -> None:
        """Imports and `setup` have run. What they have made belongs to the process."""
        self._refresh()
        self.made_by_load, self._since_load = self._since_load, {}
        self._used_by_load = frozenset(self.changes.used)
        if not keeps_files:
            self._unreported.clear()

    def has_loaded_without(self, names: Collection[str]) -> bool:
        """Tell whether imports and `setup` are known to have finished without opening these files."""
        used = self._used_by_load
        return used is not None and (
            not names or (self.changes.knows_uses and used.isdisjoint(names))
        )

    def since_load(self) -> dict[str, bool]:
        """Return the paths that calls have changed, and whether each existed before."""
        self._refresh()
        return {name: self._since_load[name] for name in self._lasting(self._since_load)}

    @contextlib.contextmanager
    def unobserved(self) -> Iterator[None]:
        """Let the worker read and write here between calls. What it leaves counts as unchanged."""
        self._refresh()
        self._refresh()  # The first one may have walked folders that count as listed.
        used, listed = set(self.changes.used), set(self.changes.listed)
        yield
        self._refresh()
        entries = self.changes.entries
        self.changes.used = {name for name in used if name in entries or name in self.made_by_load}
        self.changes.ignore_listings(entries)
        self.changes.listed = {name for name in listed if name in entries}
        self._since_load.clear()
        self._unreported.clear()

    def first_change(self) -> str:
        """A path that calls have added, changed or removed; "" if there is none."""
        self._refresh()
        self._next_look_s = 0.0  # another run may follow
        return min(self._lasting(self._since_load), default="")

    def take_names(self) -> list[str]:
        """The files that have changed since the last call, for people. One system call if none has."""
        if self._events is not None:
            self._events.deliver()
        began_s = time.monotonic()
        if began_s >= self._next_look_s or self.changes.has_writes or self._above.has_writes:
            self._refresh()
            now_s = time.monotonic()
            self._next_look_s = now_s + (now_s - began_s) * _LOOK_PAUSES
        if not self._unreported:
            return []
        changed, self._unreported = self._unreported, {}
        found = ((name, self._entry(name)) for name in sorted(self._lasting(changed)))
        return [
            name if one else f"{name} (deleted)"
            for name, one in found
            if not (one and stat.S_ISDIR(one.mode))
        ]

    def take_written(
        self, job: object = None, *, has_failed: bool = False, strays: Sequence[str] = ()
    ) -> Written | None:
        """What has changed since the last call of this method, and in failed attempts of this job:
        masters keep only the files of its last one."""
        self._refresh()
        if self._of_failed:
            self._unreported |= dict.fromkeys(self._of_failed.pop(job, ()), True)
        if not (self._unreported or strays):
            return None
        changed, self._unreported = self._unreported, {}
        if has_failed:
            self._of_failed[job] = changed
        return self._written(self._lasting(changed), above=strays)

    def unreported_files(self) -> set[str]:
        """The changed files and links that nobody has taken."""
        self._refresh()
        entries = ((name, self._entry(name)) for name in self._unreported)
        return {name for name, one in entries if one and not stat.S_ISDIR(one.mode)}

    def take_files(self, names: set[str], *, strays: Sequence[str] = ()) -> Written | None:
        """Take the changes to these files, and leave the other files to their calls."""
        files = self.unreported_files()
        self._unreported = {name: self._unreported[name] for name in files - names}
        return self._written(files & names, above=strays)

    def written_in(
        self,
        workspace: Workspace,
        *,
        start: Mapping[str, Entry] | None = None,
        declared: Sequence[str] = (),
    ) -> Written | None:
        """How it differs from what the workspace was given, for a call whose own process has ended.

        `start`: its entries once the inputs were placed. Paths that `declared` selects are left out.
        """
        before, entries = workspace.mtimes or {}, self.changes.entries
        self.changes.keeps_bytecode = COMPILES_FILE_NAME in self._above.entries
        given = workspace.project.items if workspace.project else {}
        provided = tuple(f"{name}/" for name in workspace.provided)
        changed = [
            name
            for name, one in entries.items()
            if (before.get(name) != one.mtime_ns if stat.S_ISREG(one.mode) else name not in given)
            and name not in self._own
            and not (one.mtime_ns <= workspace.provided_ns and f"{name}/".startswith(provided))
            and not self.changes.is_bytecode(name)
        ]
        deleted = given.keys() - entries.keys() - self._own
        above = [*names_above(workspace), *workspace.strays]
        names = (
            name
            for name in (*changed, *deleted)
            if first_match(declared, to_text(name)) is None
            and (start is None or _version(start.get(name)) != _version(entries.get(name)))
        )
        written = self._written(names, above=above)
        return written and written.seen_from(workspace)

    def _refresh(self) -> None:
        if self._events is not None:
            self._events.deliver()
        above = self._above.take(is_delivered=True)
        self.changes.keeps_bytecode = COMPILES_FILE_NAME in self._above.entries
        changed = self.changes.take(is_delivered=True)
        for name, existed in above.items():
            if not is_own_file(name):
                changed[ABOVE + name] = existed
        for name, existed in changed.items():
            if name not in self._own:
                self._since_load.setdefault(name, existed)
                self._unreported.setdefault(name, existed)

    def _lasting(self, changed: dict[str, bool]) -> list[str]:
        return [one for one, existed in changed.items() if existed or self._entry(one)]

    def _entry(self, name: str) -> Entry | None:
        if name.startswith(ABOVE):
            return self._above.entries.get(name.removeprefix(ABOVE))
        return self.changes.entries.get(name)

    def _hard_links(self, files: Iterable[Found]) -> list[str]:
        """Those with another name in the folder. Each is stored as a file of its own."""
        linked = {}
        for one in files:
            with contextlib.suppress(OSError):
                if (status := one.source.lstat()).st_nlink > 1:
                    linked[one.path] = status.st_ino
        names = Counter(one.inode for one in (self.changes.entries.values() if linked else ()))
        return [path for path, inode in linked.items() if names[inode] > 1]

    def _written(self, names: Iterable[str], *, above: Sequence[str] = ()) -> Written | None:
        outside = list(above)
        files, deleted, links, folders = [], [], [], set()
        for name in sorted(names):
            path, one = to_text(name), self._entry(name)
            if name.startswith(ABOVE):
                outside += [path] if one and not stat.S_ISDIR(one.mode) else []
            elif one is None:
                deleted.append(path)
                if (parent := name.rpartition("/")[0]) in self.changes.entries:
                    folders.add(to_text(parent))
            elif stat.S_ISDIR(one.mode):
                folders.add(path)
            elif stat.S_ISREG(one.mode):
                source = Path(self.changes.root, name)
                files.append(Found(path, source, one.mode & 0o777, one.size, False, one.mtime_ns))
            elif stat.S_ISLNK(one.mode):
                links.append(path)
        links += self._hard_links(files)
        folders -= {path.rpartition("/")[0] for path in (*folders, *(one.path for one in files))}
        if not (files or deleted or links or folders or outside):
            return None
        self._place = self._place._replace(turn=self._place.turn + 1)
        changes = CallChanges(tuple(deleted), tuple(sorted(folders)))
        return Written(files, changes, links, self._place, self.changes.mapped(), outside)


def _version(entry: Entry | None) -> tuple[int, int] | None:
    return entry and (entry.size, entry.mtime_ns)


def is_code(name: str) -> bool:
    """Tell whether it can be imported. Python opens no source file that it has bytecode for."""
    return name.endswith((".py", ".pyc", ".so"))


def record_of(changes: CallChanges, *, to: Path) -> list[Found]:
    """The artifact that tells of them, if there are any. Raises `OSError`."""
    if changes == CallChanges():
        return []
    file = to / CALL_CHANGES_FILE
    size = file.write_bytes(msgspec.json.encode(changes))
    return [Found(CALL_CHANGES_FILE, file, 0o644, size, False, file.stat().st_mtime_ns)]


def workspace_of(file: Found) -> Path:
    """Return the workspace whose project contains the file."""
    return file.source.parents[file.path.count("/") + 1]


def copied(found: Sequence[Found], *, to: Path, mapped: Collection[str]) -> list[Found]:
    """Copies for the cache, because the next call may change the files. Blocks. Raises `OSError`."""
    to.mkdir(parents=True, exist_ok=True)
    copies = []
    for number, one in enumerate(found):
        top, copy = workspace_of(one), to / str(number)
        if to_name(one.path) in mapped:
            with open_file(one.source, top=top) as file:
                stamp_next_write(os.fspath(path_of(file.fileno())))
        copy_file(one.source, copy, top=top, bytes_max=one.size)
        os.utime(copy, ns=(one.mtime_ns, one.mtime_ns))
        copies.append(one._replace(source=copy, size=copy.stat().st_size))
    return copies
