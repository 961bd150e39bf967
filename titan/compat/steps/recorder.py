"""Which call has changed which file. A *call* is a step, an agent's tool or a graph's node.

Python code *claims* a path before it writes it. What programs and libraries in C change shows only in the
folder, and is put down to the calls that were running. A claim is *settled*, which reads the file, when
its call ends or other code claims the path. Recording never fails: most jobs need no retry.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import re
import stat
import sys
import time
import uuid
import zlib
from collections import Counter
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from titan.common.system_calls import HAS_PROC
from titan.common.user_log import warn
from titan.compat.steps.handles import Handles
from titan.compat.steps.patches import Patches
from titan.compat.steps.random_names import RandomNames
from titan.compat.steps.versions import NewestVersions
from titan.files.folder_changes import Entry, OwnFolderChanges
from titan.files.inotify import has_writer
from titan.files.mappings import mapped_files
from titan.limits import JOB_STEP_FILES_BYTES_MAX, LOST_FILES_MAX, STEP_FILES_BYTES_MAX
from titan.sdk.task.files.changes import FileChange
from titan.sdk.task.files.places import TEMPORARY
from titan.spec.file_names import readable

TOO_MANY: Final = "<too many>"  # in place of a label: lost files that are not even named
TOO_LARGE: Final = "it is too large to record"
_WALKED_MAX: Final = 32
_LOADED_S: Final = time.time()  # before any step
_ENTRY_BYTES: Final = 4096  # what a path costs beside its content
_INSTALLED: Final = (".venv", "venv", "node_modules")  # too large to watch
_CACHES: Final = re.compile(r"(?:^|/)(?:__pycache__|\.[^/]*cache)(?:/|$)")
_CREDENTIALS: Final = re.compile(
    rb"""(?i)(?!key":"[0-9a-f-]{36}:\d+:)"""  # a log's entry, by its run and step
    rb"""(?:token|secret|key|key-data|auth)["']? *[:=] *\S{16}|private key|://\w+:\S+@"""
    rb"""|password["']? *[:=]|login \S+\s+password"""
)
_NOT_MAPPED: Final = (".db", ".sqlite", ".sqlite3", "-shm", "-wal", "-journal")  # for speed
_SQLITE: Final = b"SQLite format 3\0"
_INSTALLS: Final = "a step has installed packages there, which is the work of `setup`"
_WAS_OPEN: Final = "it was written through a handle or transaction that stayed open"


@dataclasses.dataclass(eq=False)
class Call:
    """`on_change` takes its changes in place of `changes`, except those that an inner one has taken."""

    above: Call | None = None
    on_change: Callable[[FileChange], object] | None = None
    has_company: bool = False  # code that a retry runs again may run meanwhile
    id: str = dataclasses.field(default_factory=lambda: uuid.uuid4().hex[:16])
    changes: list[FileChange] = dataclasses.field(default_factory=list)  # also of inner calls
    words: set[str] = dataclasses.field(default_factory=set)  # of the commands that it has started
    has_moved: bool = False  # to another working directory
    read_chars: int = 0  # of standard input, and not yet among its changes
    has_executed: bool = False  # unused, but records of release 0.4.0 have it
    has_too_many: bool = False  # see `TOO_MANY`
    opened: set[str] = dataclasses.field(default_factory=set)
    spare: NewestVersions | None = None  # set if no other record gets a copy of its changes

    def lineage(self) -> list[Call]:
        """Itself and the calls around it."""
        return [self, *(self.above.lineage() if self.above else ())]

    def add(self, change: FileChange) -> None:
        """Records it for the whole lineage."""
        is_taken = False
        for call in self.lineage():
            if call.on_change is None:
                call.changes.append(change)
            elif not is_taken:
                call.on_change(change)
                is_taken = True


OUTSIDE: Final = Call(on_change=bool)  # the code outside all calls


@dataclasses.dataclass
class _Claim:
    authors: frozenset[Call]
    first: Entry | None = None  # when it began
    latest: Entry | None = None  # when it was last renewed
    offset: int | None = None  # if the file was only appended to
    has_changed: bool = False  # even if its status does not show it
    is_guess: bool = False
    is_of_handle: bool = False
    is_doubtful: bool = False
    loss: str = ""
    twin: str = ""


class Folder:
    """The job's folder or its temporary one, for the life of the process."""

    def __init__(self, root: str, *, label: str) -> None:
        self.root, self.label = root, label
        self.without = [one for one in _INSTALLED if Path(root, one).exists()]
        self.changes = OwnFolderChanges(root, walked_max=_WALKED_MAX, without=self.without)

    def packages(self) -> dict[str, set[str]]:
        """What is installed in each of the folders that are not watched."""
        patterns = "lib/*/site-packages/*.dist-info", "*/package.json", "@*/*/package.json"
        return {
            name: {str(it) for one in patterns for it in Path(self.root, name).glob(one)}
            for name in self.without
        }


class Recorder:
    """Of one attempt. Use it from one thread at a time."""

    def __init__(
        self, folder: Folder, handles: Handles, *, holds_secret: Callable[[bytes], object]
    ) -> None:
        self._folder, self._handles, self._holds_secret = folder, handles, holds_secret
        self.running: set[Call] = set()
        self.marks: dict[str, str] = {}  # of the paths that have changed
        self.rewritten: set[str] = set()  # in this attempt, and not by a replay
        self.of_caller: set[str] = set()  # of those, while no concurrent call ran
        self._claims: dict[str, _Claim] = {}
        self._checksums: dict[str, int] = {}
        self._room_bytes = JOB_STEP_FILES_BYTES_MAX
        self._lost = 0
        self.patches = Patches(after_bytes=JOB_STEP_FILES_BYTES_MAX // 16)
        is_temporary = folder.label == TEMPORARY
        self.names = RandomNames(folder.root, outside=OUTSIDE.id) if is_temporary else None
        self._packages: dict[Call, dict[str, set[str]]] = {}  # before its first program
        folder.changes.take()

    def note_program(self, call: Call, words: Iterable[str]) -> None:
        """It is about to start one with this command."""
        call.words.update(words, [""])
        if call not in self._packages and self._folder.without:
            self._packages[call] = self._folder.packages()

    def _compare_packages(self, call: Call) -> None:
        before, own = self._packages.pop(call, {}), frozenset([call.id])
        for name, now in self._folder.packages().items() if before else ():
            if now != before[name]:
                lost = FileChange(uuid.uuid4().hex, name, mode=stat.S_IFDIR, loss=_INSTALLS)
                call.add(lost._replace(authors=own, replayed=own, place=self._folder.label))

    def innermost(self) -> frozenset[Call]:
        """The others are probably waiting for these."""
        return frozenset(self.running - {one.above for one in self.running} or [OUTSIDE])

    def pause(self, call: Call | None) -> None:
        """Settles what the call has written so far, because it ends or lets other code go on."""
        self._handles.look()
        own = {OUTSIDE, *(call.lineage() if call else ())}
        if self._handles.held:
            others = [name for name, one in self._claims.items() if not one.authors <= own]
            self._handles.report(but=others)
            self._compare_mapped()
        self.scan()
        self.settle(name for name, one in self._claims.items() if (call or OUTSIDE) in one.authors)

    def _compare_mapped(self) -> None:
        """A write through memory sends no event, and need not change the file's status."""
        unknown = self._handles.held.keys() & self._handles.without_object
        unknown = {one for one in unknown if not one.endswith(_NOT_MAPPED)}
        if unknown and HAS_PROC:
            unknown &= mapped_files(self._folder.root, pid=os.getpid())
        for name in unknown:
            if entry := self._folder.changes.entry(name):
                with contextlib.suppress(OSError):
                    size = min(entry.size, STEP_FILES_BYTES_MAX)
                    now = zlib.crc32(self._handles.file(name).read(entry.mode, 0, size))
                    self._guess({name: True} if self._checksums.get(name, now) != now else {})
                    self._checksums[name] = now

    def end(self, call: Call) -> None:
        """Its changes are complete afterwards."""
        shared = {name: one for name, one in self._claims.items() if call in one.authors}
        self.pause(call)
        self._compare_packages(call)
        self.running.discard(call)
        for name, claim in shared.items():
            if rest := claim.authors & self.running:
                self.claim(name, rest, appends=claim.offset is not None)

    def claim(self, name: str, authors: frozenset[Call], *, appends: bool) -> None:
        """They are about to write the path."""
        now = self._folder.changes.entry(name)
        if (claim := self._claims.get(name)) is None or claim.authors != authors:
            self._catch_up(name)
            claim = self._claims.get(name)
        if claim and claim.authors != authors:
            self._handles.look()
            is_done = claim.is_guess or (now != claim.latest and name not in self._handles.held)
            if is_done:
                self.settle([name])
        claim = self._claims.setdefault(name, _Claim(authors, now, offset=now.size if now else 0))
        claim.authors, claim.latest = claim.authors | authors, now
        claim.offset = claim.offset if appends else None
        for call in authors - {OUTSIDE}:
            call.opened.add(name)

    def write(self, name: str, authors: frozenset[Call], *, at: int | None) -> None:
        """They are about to write through an object that reports.

        `at` is the position of text. None stands for bytes, whose writer may have a state of its own.
        """
        if (claim := self._claims.get(name)) is None or claim.authors != authors:
            self._handles.look()
            self._catch_up(name)
            self.settle([name])
            now = self._folder.changes.entry(name)
            claim = self._claims[name] = _Claim(authors, now, offset=now.size if now else 0)
        claim.has_changed = claim.is_of_handle = True
        if at is None or at < (claim.offset or 0):
            claim.offset = None
            claim.loss = "" if all(name in one.opened for one in authors) else _WAS_OPEN

    def truncate(self, name: str) -> None:
        """A claimed file is about to be written anew, perhaps at the same size and clock tick."""
        self._claims[name].has_changed = True

    def _catch_up(self, name: str) -> None:
        changes = self._folder.changes
        if changes.is_watched:
            self.scan()
        else:
            self._guess(changes.take_one(name))

    def scan(self, *, but: Iterable[str] = ()) -> None:
        """Looks at the folder. `but`: paths that a replay has changed."""
        changed = self._folder.changes.take()
        for name in but:
            changed.pop(name, None)
        self._guess(changed)

    def _guess(self, changed: dict[str, bool]) -> None:
        running = self.innermost() if changed else frozenset()
        starters = frozenset(one for one in running if one.words)
        for name, existed in changed.items():
            if (claim := self._claims.get(name)) and not claim.is_guess:
                continue
            parts = reversed(name.split("/"))
            by_part = (frozenset(one for one in starters if it in one.words) for it in parts)
            named = next(filter(None, by_part), None)
            authors = named or starters or running
            claim = self._claims.setdefault(name, _Claim(authors, has_changed=True, is_guess=True))
            claim.authors |= authors
            claim.is_doubtful |= not (named or existed) and len(claim.authors) > 1
            is_old = existed or name in self._handles.held or name != database_of(name)
            has_company = is_old and any(one.has_company for one in authors)
            if not starters and (has_company or _has_processes()):
                claim.is_doubtful, claim.loss = True, "concurrent code may have written it"

    def settle(self, names: Iterable[str]) -> None:
        """Gives the changes of these paths to their authors."""
        found: list[tuple[str, _Claim, Entry | None]] = []
        sizes = Counter[str]()  # of a folder, all is restored or nothing
        for name in list(names):
            if (claim := self._claims.pop(name, None)) is None:
                continue
            self._folder.changes.take_one(name)
            now = self._folder.changes.entries.get(name)
            if self._is_left_out(name, claim, now):
                continue
            if not now or (claim.first and now.inode != claim.first.inode):
                claim.offset = None
            found.append((name, claim, now))
            size = (now.size if now else 0) - (claim.offset or 0)
            sizes[name.partition("/")[0]] += _ENTRY_BYTES + size
        room, kept = min(self._room_bytes, STEP_FILES_BYTES_MAX), set[str]()
        for top, size in reversed(sizes.most_common()):
            if (room := room - size) >= 0:
                kept.add(top)
        found.sort(key=_order)
        self._find_twins(found)
        spares = {
            call: call.spare
            for call in self.running
            if call.spare and sizes.total() <= min(call.spare.room_bytes, STEP_FILES_BYTES_MAX)
        }
        for name, claim, now in found:
            spare = None
            is_left_over = now and name.partition("/")[0] not in kept
            if is_left_over and len(claim.authors) == 1 and name not in self._handles.held:
                spare = spares.get(next(iter(claim.authors)))
            if is_left_over and spare is None:
                claim.loss = claim.loss or TOO_LARGE
                if name in self._handles.held and claim.authors != {OUTSIDE}:
                    why = f"a retry could not restore the open file {readable(name)}: {claim.loss}"
                    warn("unrestored_file", f"{why}; keep it on a volume")
            self._give(name, claim, now, spare=spare)

    def _find_twins(self, found: list[tuple[str, _Claim, Entry | None]]) -> None:
        """A hard link refers to a name that a replay has before it.

        A file without such a name refers to itself, so that a replay separates it from its earlier
        links. One whose other names are all outside the folder refers to nothing, and keeps them.
        """
        linked: dict[str, tuple[_Claim, int]] = {}
        for name, claim, now in found:
            with contextlib.suppress(OSError):
                path = Path(self._folder.root, name)
                if now and stat.S_ISREG(now.mode):
                    claim.twin = name
                    if path.lstat().st_nlink > 1:
                        linked[name] = claim, now.inode
        entries = self._folder.changes.entries.items() if linked else ()
        first = {one.inode: name for name, one in entries if name not in linked}
        counts = Counter(inode for _, inode in linked.values())
        for name, (claim, inode) in linked.items():
            claim.twin, claim.offset = first.get(inode, name if counts[inode] > 1 else ""), None
            first.setdefault(inode, name)

    def _is_left_out(self, name: str, claim: _Claim, now: Entry | None) -> bool:
        is_installed = name.partition("/")[0] in self._folder.without
        if is_installed or name in self._handles.logs or _CACHES.search(name):
            return True
        if now is None or not stat.S_ISREG(now.mode):
            is_special = now and not (stat.S_ISDIR(now.mode) or stat.S_ISLNK(now.mode))
            return bool(is_special) or (now == claim.first and not claim.is_guess)
        if claim.is_guess and name not in self._handles.held:
            is_of_others = len(claim.authors) == 1 and not any(one.words for one in claim.authors)
            return is_of_others and has_writer(f"{self._folder.root}/{name}")  # as `tee`
        return now == claim.first and not claim.has_changed

    def _give(
        self, name: str, claim: _Claim, now: Entry | None, *, spare: NewestVersions | None
    ) -> None:
        file = self._handles.file(name)
        before, self.marks[name] = self.marks.get(name, ""), file.mark()
        self.rewritten.add(name)
        base = self.patches.bases.pop(name, None)
        if not any(one.has_company for one in claim.authors):
            self.of_caller.add(database_of(name))
        author, origin = min(claim.authors, key=lambda one: one.id), None
        if self.names is not None:
            around = makers(author.above) if author is not OUTSIDE else []
            origin = self.names.origin(name, around=around, is_ordered=not author.has_company)
            self.names.note(name, maker=author.id if now else None)
        if claim.authors == {OUTSIDE}:
            return
        content, loss = b"", claim.loss
        if now and not loss:
            loss = "it cannot be read"
            with contextlib.suppress(OSError):
                content, loss = file.read(now.mode, claim.offset or 0, now.size), ""
        if claim.is_guess and name in self._handles.held and not content.startswith(_SQLITE):
            loss = loss or _WAS_OPEN
        if content and self._holds_secret(content):
            loss = "it holds a secret"
        elif now and _is_private(name, now) and _CREDENTIALS.search(content):
            loss = "it is private or hidden, and may hold credentials"
        self._lost += bool(loss)
        if loss and self._lost > LOST_FILES_MAX:
            for call in (one for one in claim.authors if not one.has_too_many):
                call.has_too_many = True
                call.add(FileChange("", "", place=TOO_MANY))
            return
        change = FileChange(
            *(uuid.uuid4().hex, name, before, self.marks[name]),
            mode=now.mode if now else 0,
            content=b"" if loss else content,
            offset=claim.offset,
            authors=frozenset(one.id for one in claim.authors),
            loss=loss,
            is_doubtful=claim.is_doubtful,
            place=self._folder.label,
            origin=origin,
            is_of_handle=claim.is_of_handle,
            mtime_ns=now.mtime_ns if now else 0,
            twin=claim.twin,
            is_dated=bool(now and not _LOADED_S - 2 < now.mtime_ns / 1e9 < time.time() + 2),
        )
        is_alone = len(claim.authors) == 1 and not author.has_company
        if spare is not None:
            spare.add(change)
        else:
            if is_alone and stat.S_ISREG(change.mode) and change.offset is None and not loss:
                change = self.patches.shrunk(change, base)
            self._room_bytes -= len(change.content)
        for call in claim.authors:
            call.add(change._replace(replayed=frozenset([call.id])))


def makers(call: Call | None) -> list[str]:
    """The IDs of the call and of all code around it."""
    return [one.id for one in (*(call.lineage() if call else ()), OUTSIDE)]


def database_of(name: str) -> str:
    """The file that SQLite keeps this one beside; else the name itself."""
    return re.sub(r"-(?:journal|wal|shm)$", "", name)


def _is_private(name: str, entry: Entry) -> bool:
    is_example = name.endswith((".sample", ".example", ".md", ".py")) or ".github/" in name
    return (not entry.mode & 0o077 or "/." in f"/{name}") and not is_example


def _order(found: tuple[str, _Claim, Entry | None]) -> tuple[int, int]:
    """Removals from the inside, folders from the outside, and then files as they were written."""
    name, _, now = found
    return (now.mtime_ns, len(name)) if now else (-1, -len(name))


def _has_processes() -> bool:
    """Whether other processes of the program share the folder."""
    module = sys.modules.get("multiprocessing.process")
    return bool(module and (module.parent_process() or module._children))
