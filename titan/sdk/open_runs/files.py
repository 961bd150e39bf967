"""The files that the calls of an open run have changed: the warning about them, and their download.

Calls that shared a folder saw each other's changes, so the last version of a path is the right one.
Versions from two folders cannot be merged, not even equal ones: each may have appended the same line.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import stat
import tempfile
import threading
from collections.abc import Container, Iterable, Iterator, Mapping
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Final, Literal, NamedTuple, Protocol

import msgspec

from titan.api.jobs import JobView, ResultView
from titan.common.user_log import warn
from titan.errors import Conflict, NotFound
from titan.files.fast_digests import is_fast_digest
from titan.files.fileset import digest_of
from titan.files.lasting_folders import is_temporary, lasting_folder
from titan.ids import RunId
from titan.project.ignore import walk
from titan.project.stat_index import Status
from titan.sdk.replaced_files import keep_copies
from titan.spec.file_names import named, readable, to_name, to_text
from titan.spec.manifest import is_inside
from titan.wire.attempt_details import (
    CALL_CHANGES_FILE,
    CALL_FILES_LOST,
    CALL_FILES_ON_WORKER,
    CALL_FILES_UNKNOWN,
    CallChanges,
    CallPlace,
    is_of_call,
    read_call_finding,
)

if TYPE_CHECKING:
    from titan.sdk.artifacts import JobFile, _FileSet
    from titan.sdk.cluster import Cluster
    from titan.wire.messages.left_files import LeftFile

_DONE: Final = {"file": "wrote", "folder": "used", "deleted": "deleted"}


class JobFiles(Protocol):
    """The files that jobs have stored as artifacts or left on their workers. `ArtifactFiles` has these."""

    async def file_sets(self, run: RunId, job: str, /) -> list[_FileSet]: ...
    async def get_outputs(self, files: dict[Path, JobFile], /) -> object: ...
    async def save_sets(self, sets: Iterable[_FileSet], to: Path) -> list[Path]: ...
    async def left_listing(self, job: JobView) -> list[LeftFile]: ...
    async def download_left_files(
        self, job: JobView, to: Path, *, only: Container[str]
    ) -> list[Path]: ...


class Sent(NamedTuple):
    """The project that a call was submitted with. Only calls with the same one share a folder."""

    digest: str = ""
    times: bytes = b""
    statuses: Mapping[str, Status] = {}


class _Call(NamedTuple):
    """One that has changed its folder."""

    run: RunId
    job: str
    code: str
    place: CallPlace
    number: int  # in the order in which they ended
    knows: int  # the changes of so many calls were in the project when it was submitted


class _Version(NamedTuple):
    """What a call has left at a path."""

    call: _Call
    kind: Literal["file", "folder", "deleted"]
    size: int = 0
    digest: str = ""  # none if the worker keeps it


class _Stored(NamedTuple):
    artifacts: _FileSet | None
    large: JobView | None


class CallFiles:
    """The sender's thread notes results, and any thread may download."""

    def __init__(self, *, has_executor: bool = True) -> None:
        self._has_executor = has_executor  # whose `download_files` the warnings recommend
        self._calls: list[_Call] = []
        self._lost = ""  # about the first call whose files were not kept
        self._has_warned_of_unknown = False
        self._delivered = 0  # the changes of so many calls were downloaded into the project
        # Downloaded files that the project's ignore rules leave out, with the first call that counts.
        self._unsent: dict[str, int] = {}
        self._pending: dict[str, tuple[int, Sent]] = {}  # with that number at their submission
        self._sent: list[Sent] = []  # of each of `_calls`
        self._latest = Sent()
        self._undelivered: tuple[_Call, str] | None = None  # the last one, and its files for people
        self._has_warned_of_unseen = False
        self._lock = threading.Lock()
        self._downloaded: dict[str, tuple[Path, object]] = {}  # how each was left in the project
        self._used: set[tuple[object, ...]] = set()  # the projects whose folders have those changes
        self._renewals = 0

    def note_submitted(self, job: str, sent: Sent) -> int:
        """The call takes the project as it is now. Only calls that get the same number may share a folder.

        Undoing a download makes the project what it was before, but not the folders that calls changed.
        """
        self._pending[job], self._latest = (self._delivered, sent), sent
        if self._undelivered:
            self._warn_of_unseen()
        if sent[:2] in self._used:
            with self._lock:
                if any(_state_of(local) != left for local, left in self._downloaded.values()):
                    gone = (it for it, one in self._downloaded.items() if not _state_of(one[0]))
                    self._unsent |= {it: self._delivered for it in gone if it in self._unsent}
                    self._downloaded, self._used = {}, set()
                    self._renewals += 1
        return self._renewals

    def _warn_of_unseen(self) -> None:
        with self._lock:
            if self._has_warned_of_unseen or self._undelivered is None:
                return
            call, names = self._undelivered
            if call.number < self._delivered or self._sent[call.number][:2] == self._latest[:2]:
                return
            self._has_warned_of_unseen = True
        advice = "pass such data as results and arguments"
        if self._has_executor:
            advice = "call executor.download_files() before you submit them"
        warn(
            "worker_files",
            "the project has changed here, so later calls start from a new copy and do not see what "
            f"call {call.job} changed ({names}); {advice}",
            once=False,
        )

    def note_unknown(self, why: str) -> None:
        """Nobody has looked at the folder of some calls."""
        text = f"files that calls write may be lost, because {why}"
        self._lost = self._lost or text
        if not self._has_warned_of_unknown:
            self._has_warned_of_unknown = True
            warn(
                "worker_files",
                f"{text}; return what you need, or publish it as an artifact",
                once=False,
            )

    def note(self, run: RunId, view: ResultView) -> None:
        """Call it before the future is resolved, so that the warning precedes what follows from it."""
        knows, sent = self._pending.pop(view.id, (0, self._latest))
        if not is_of_call(view.finding):
            return
        if (code := view.finding[0]) == CALL_FILES_UNKNOWN:
            self.note_unknown(f"the worker of call {view.id} {view.finding[1]}")
            return
        place, names = read_call_finding(view.finding)
        if not self._calls:
            how = f"use `titan artifacts get {run}`"
            if is_temporary():
                how = f"look in {lasting_folder('artifacts') / run} once this program has ended"
            if self._has_executor:
                how = f"use download_files() of your executor, if you have one, or {how}"
            warn(
                "worker_files",
                f"call {view.id} changed files on its worker, not here: {names}. Other calls may change "
                f"more. To fetch them, {how}",
                once=False,
            )
        elif code == CALL_FILES_LOST and not self._lost:
            warn("worker_files", f"call {view.id} changed files on its worker: {names}", once=False)
        if code == CALL_FILES_LOST:
            self._lost = self._lost or f"files of call {view.id} are missing: {names}"
        call = _Call(run, view.id, code, place, len(self._calls), knows)
        self._sent.append(sent)
        self._calls.append(call)
        self._undelivered = call, names
        self._warn_of_unseen()

    async def _history(
        self, cluster: Cluster, stored: dict[_Call, _Stored], *, first: int
    ) -> dict[str, list[_Version]]:
        """The versions of each path. A call whose files have expired is added to `stored` as lost."""
        history: dict[str, list[_Version]] = {}
        for call, changes in (await _changes(cluster, stored)).items():
            try:
                left = await _versions(cluster, call, stored[call], changes)
            except NotFound as error:
                if call.number >= first:
                    self._lost = self._lost or f"files of call {call.job} are missing: {error}"
                lost = call._replace(code=CALL_FILES_LOST)
                stored[lost] = stored[call]._replace(large=None)
                left = await _versions(cluster, lost, stored[lost], changes)
            for path, version in left.items():
                history.setdefault(path, []).append(version)
        return history

    async def download(
        self, cluster: Cluster, to: Path, *, overwrite: bool, is_project: bool
    ) -> list[Path]:
        """See `OpenRun.download_files`."""
        calls = list(self._calls)
        stored = await _stored(cluster, calls)
        # What the project has received is the user's, who may have changed or deleted it since.
        first = self._delivered if is_project else 0
        history = await self._history(cluster, stored, first=first)
        final = {
            path: _final(path, versions, unsent_from=self._unsent.get(path))
            for path, versions in sorted(history.items())
            if versions[-1].call.number >= first
        }
        unseen = await asyncio.to_thread(list, _unseen(to, final, history, self._sent))
        if unseen and not overwrite:
            path, was_sent = unseen[0]
            raise _conflict(path, final[path], was_sent=was_sent, is_project=is_project)
        if not overwrite and (name := await asyncio.to_thread(_open_here, to, final)):
            raise Conflict(
                f"this program has {readable(name)} open, and would go on using the old file",
                hint="close it first, or pass overwrite=True",
            )
        blocked = await asyncio.to_thread(list, _in_the_way(to, final))
        if blocked and not overwrite:
            path, name = blocked[0]
            raise Conflict(
                f"call {final[path].call.job} made {readable(to_name(path))} a {final[path].kind}, "
                f"which would delete {readable(to_name(name))}; the call did not get that",
                hint="move it, download into another folder, or pass overwrite=True",
            )
        if left_behind := await asyncio.to_thread(next, _left_behind(to, final), None):
            _report_left_behind(*left_behind, final=final)
        if blocked:
            await asyncio.to_thread(_save_copies, to, [name for _, name in blocked])
        if is_project and (unsent := [path for path, was_sent in unseen if not was_sent]):
            await asyncio.to_thread(_save_copies, to, unsent)
        last = _deleted_last(final)
        await asyncio.to_thread(
            _arrange, to, {it: one for it, one in final.items() if it not in last}
        )
        written = await _fetch(cluster, to, final, stored)
        incomplete = {it for it, one in last.items() if one.call.code == CALL_FILES_LOST}
        last = {it: one for it, one in last.items() if it not in incomplete}
        await asyncio.to_thread(_save_deleted, to, last, final)
        await asyncio.to_thread(_arrange, to, last)  # the others may be the only copies
        if is_project and written:
            sent = await asyncio.to_thread(lambda: {to_text(name) for name, _ in walk(to)})
            for path in {path for path, one in final.items() if one.kind == "file"} - sent:
                self._unsent.setdefault(path, 0)
        if is_project:
            paths = ((path, to / to_name(path)) for path in final)
            left = await asyncio.to_thread(lambda: {it: (at, _state_of(at)) for it, at in paths})
            with self._lock:
                self._downloaded |= left
                self._used.update(one[:2] for one in self._sent[first : len(calls)])
            self._delivered = len(calls)
        if self._lost:
            kept = "; what that call has deleted or moved is still here" * bool(incomplete)
            raise NotFound(self._lost, hint=f"the other files were downloaded{kept}")
        return sorted(written)


def _state_of(path: Path) -> object:
    try:
        found = path.lstat()
    except OSError:
        return None
    return "folder" if stat.S_ISDIR(found.st_mode) else Status.of(found)


async def _stored(cluster: Cluster, calls: list[_Call]) -> dict[_Call, _Stored]:
    sets = {
        (run, one.job): one
        for run in dict.fromkeys(call.run for call in calls)
        for one in await cluster.files().file_sets(run, "")
    }
    return {
        call: _Stored(
            sets.get((call.run, call.job)),
            await cluster.job(call.job, call.run) if call.code == CALL_FILES_ON_WORKER else None,
        )
        for call in calls
    }


async def _changes(cluster: Cluster, stored: dict[_Call, _Stored]) -> dict[_Call, CallChanges]:
    """What each call has done besides writing files."""
    found = dict.fromkeys(stored, CallChanges())
    with tempfile.TemporaryDirectory(prefix="titan-") as scratch:
        records = {
            call: (Path(scratch, str(call.number)), file)
            for call, (artifacts, _) in stored.items()
            for file in (artifacts.files if artifacts else ())
            if file.path == CALL_CHANGES_FILE
        }
        await cluster.files().get_outputs(dict(records.values()))
        for call, (path, _) in records.items():
            found[call] = changes = msgspec.json.decode(path.read_bytes(), type=CallChanges)
            if not all(is_inside(to_name(one)) for one in (*changes.deleted, *changes.folders)):
                raise Conflict(f"call {call.job} lists a path outside its folder")
    return found


async def _versions(
    cluster: Cluster, call: _Call, stored: _Stored, changes: CallChanges
) -> dict[str, _Version]:
    found = dict.fromkeys(changes.folders, _Version(call, "folder"))
    for file in stored.artifacts.files if stored.artifacts else ():
        if file.path != CALL_CHANGES_FILE:
            found[file.path] = _Version(call, "file", file.size, file.digest)
    for large in await cluster.files().left_listing(stored.large) if stored.large else ():
        found[large.path] = _Version(call, "file", large.size)
    above = dict.fromkeys(_folders_above(found), _Version(call, "folder"))
    return dict.fromkeys(changes.deleted, _Version(call, "deleted")) | above | found


def _folders_above(paths: Iterable[str]) -> Iterator[str]:
    for folder in {path.rpartition("/")[0] for path in paths} - {""}:
        yield from (folder, *map(str, PurePosixPath(folder).parents[:-1]))


def _final(path: str, versions: list[_Version], *, unsent_from: int | None) -> _Version:
    """Raises `Conflict` if calls that did not see each other's version have changed it."""
    known = max(one.call.knows for one in versions) if unsent_from is None else unsent_from
    ordered = sorted(versions, key=lambda one: one.call.place)
    by_folder = {one.call.place.folder: one for one in ordered if one.call.number >= known}
    last, *others = by_folder.values()
    for other in others:
        if other.kind != last.kind or other.size or last.size:
            raise Conflict(
                f"call {last.call.job} {_DONE[last.kind]} {readable(to_name(path))} and call "
                f"{other.call.job} {_DONE[other.kind]} it, each in its own copy of the project",
                hint=f"give each call its own file, or use `titan artifacts get {last.call.run}` "
                "to download the files of each call separately",
            )
    return last


def _unseen(
    folder: Path, final: dict[str, _Version], history: dict[str, list[_Version]], sent: list[Sent]
) -> Iterator[tuple[str, bool]]:
    """Local files whose contents no call has made or was given, and whether an older version was sent."""
    for path, version in final.items():
        local = folder / to_name(path)
        status = sent[version.call.number].statuses.get(to_name(path))
        if not local.is_file() or Status.of(local.lstat()) == status:
            continue
        if _is_deleted_link(local, version):
            continue
        digests = {one.digest for one in history[path]} - {""}
        if digests.isdisjoint(
            digest_of(local, is_fast=is_fast) for is_fast in set(map(is_fast_digest, digests))
        ):
            yield path, status is not None


def _open_here(folder: Path, final: dict[str, _Version]) -> str:
    """A file that is about to be replaced or deleted while this process has it open; or ""."""
    found = set()
    for descriptor in Path("/dev/fd").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            seen = os.fstat(int(descriptor.name))
            found.add((seen.st_dev, seen.st_ino))
    for name in (to_name(path) for path, one in final.items() if one.kind != "folder"):
        with contextlib.suppress(OSError):
            seen = (folder / name).lstat()
            if (seen.st_dev, seen.st_ino) in found and stat.S_ISREG(seen.st_mode):
                return name
    return ""


def _in_the_way(folder: Path, final: dict[str, _Version]) -> Iterator[tuple[str, str]]:
    """Paths that become a file or a folder, each with a local entry there that no call has deleted."""
    for path, version in final.items():
        local = folder / to_name(path)
        if version.kind == "folder" and _is_special(local):
            yield path, path
        elif version.kind == "file" and local.is_dir() and not local.is_symlink():
            for parent, folders, files in os.walk(local):
                links = [one for one in folders if Path(parent, one).is_symlink()]
                folders[:] = (one for one in folders if one != "__pycache__")
                names = (
                    to_text(os.path.relpath(f"{parent}/{one}", folder)) for one in files + links
                )
                yield from ((path, name) for name in names if name not in final)


def _left_behind(folder: Path, final: dict[str, _Version]) -> Iterator[tuple[str, str]]:
    """Folders that a call has moved or deleted, each with a local entry that it did not get."""
    for path in (path for path, one in final.items() if one.kind == "deleted"):
        if (local := folder / to_name(path)).is_dir() and not local.is_symlink():
            names = sorted(one.name for one in local.iterdir() if one.name != "__pycache__")
            yield from ((path, one) for one in names if f"{path}/{to_text(one)}" not in final)


def _report_left_behind(path: str, name: str, *, final: dict[str, _Version]) -> None:
    warn(
        "local_files",
        f"call {final[path].call.job} moved or deleted the folder {readable(to_name(path))}, but what it"
        f" did not get stays there, such as {readable(name)}",
        once=False,
    )


def _is_special(local: Path) -> bool:
    """Whether it is a broken link, a pipe or the like."""
    return os.path.lexists(local) and not (local.is_file() or local.is_dir())


def _conflict(path: str, version: _Version, *, was_sent: bool, is_project: bool) -> Conflict:
    name, done = readable(to_name(path)), f"call {version.call.job} {_DONE[version.kind]} it"
    hint = "download into another folder, or pass overwrite=True to replace yours"
    if not is_project:
        return Conflict(f"{name} exists here with other contents, and {done}", hint=hint)
    if was_sent:
        return Conflict(f"{name} has changed here since it was uploaded, and {done}", hint=hint)
    return Conflict(
        f"{name} was not uploaded, because it is ignored or newer, so {done} without your contents",
        hint=f"{hint}; to let calls add to it, add '!{name}' to .titanignore",
    )


def _save_copies(folder: Path, paths: list[str]) -> None:
    """A call that appended to one of these has started from nothing."""
    names = list(map(to_name, paths))
    where = keep_copies(folder, names)
    warn(
        "local_files", f"replacing {named(names)}, which the calls did not get; {where}", once=False
    )


def _save_deleted(folder: Path, deleted: Iterable[str], final: dict[str, _Version]) -> None:
    """A call may have moved them to a place on its worker that nobody watches."""
    moved = {(it.rpartition("/")[2], one.size) for it, one in final.items() if one.kind == "file"}
    names = [
        to_name(path)
        for path in deleted
        if (local := folder / to_name(path)).is_file() and not local.is_symlink()
        if (path.rpartition("/")[2], local.stat().st_size) not in moved
    ]
    if names:
        where = keep_copies(folder, names)
        warn("local_files", f"removing {named(names)}, as the calls did; {where}", once=False)


def _deleted_last(final: dict[str, _Version]) -> dict[str, _Version]:
    """Deletions that make room for nothing. A call may have moved the file, so its copy comes first."""
    replaced = {path for path, one in final.items() if one.kind == "file"}
    return {
        path: one
        for path, one in final.items()
        if one.kind == "deleted" and replaced.isdisjoint(_folders_above([path]))
    }


def _arrange(folder: Path, final: dict[str, _Version]) -> None:
    """Delete, and make folders. A deleted folder stays if it has files that the calls did not see."""
    for path, version in reversed(final.items()):
        local = folder / to_name(path)
        if local.is_dir() and not local.is_symlink():
            if version.kind == "file":
                shutil.rmtree(local)
            elif version.kind == "deleted":
                with contextlib.suppress(OSError):
                    local.rmdir()
        elif version.kind != "file" and (
            local.is_file()
            or _is_deleted_link(local, version)
            or (version.kind == "folder" and _is_special(local))
        ):
            local.unlink()
    for path, version in final.items():
        if version.kind == "folder":
            (folder / to_name(path)).mkdir(parents=True, exist_ok=True)


def _is_deleted_link(local: Path, version: _Version) -> bool:
    return version.kind == "deleted" and local.is_symlink()


async def _fetch(
    cluster: Cluster, to: Path, final: dict[str, _Version], stored: dict[_Call, _Stored]
) -> list[Path]:
    wanted: dict[_Call, set[str]] = {}
    for path, version in final.items():
        if version.kind == "file":
            wanted.setdefault(version.call, set()).add(path)
    sets, written = [], list[Path]()
    for call, paths in wanted.items():
        artifacts, large = stored[call]
        if artifacts is not None:
            files = [one for one in artifacts.files if one.path in paths]
            sets.append(artifacts._replace(files=files))
        if large is not None and not all(final[path].digest for path in paths):
            written += await cluster.files().download_left_files(large, to, only=paths)
    return [*written, *await cluster.files().save_sets(sets, to)]
