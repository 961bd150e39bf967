"""Packs a project folder, or a few files, as one deterministic blob named by its SHA-256.

The same files give the same bytes on every machine: sorted names, no times, no owners, only the
executable bit kept. The archive is a tar, gzipped when that saves a fifth or more; where the cluster allows
it, a large project is an index of parts instead (`bundle_split.py`). Memory is bounded: small bundles stay
in memory, larger ones are written to a temporary file. What is left out of a folder is decided by
`ignore.py`. Modification times and private modes are a second blob, so that touching a file changes neither
the digest nor what has to be uploaded. Private files (`private_files.py`) are held back until the cluster
has sealed them. Unpacking is the worker's.
"""

from __future__ import annotations

import contextlib
import gzip
import hashlib
import heapq
import io
import os
import re
import stat
import tarfile
import tempfile
import threading
import time
import weakref
import zlib
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from itertools import dropwhile
from pathlib import Path
from types import MappingProxyType, TracebackType
from typing import IO, TYPE_CHECKING, Final, cast

import msgspec

from titan.common.user_log import is_silenced, warn
from titan.errors import InvalidSpec, LimitExceeded
from titan.files import data_folders
from titan.files.file_metadata import mtime_of
from titan.ids import Digest
from titan.limits import (
    BUNDLE_BYTES_MAX,
    BUNDLE_FILES_MAX,
    BUNDLE_UNPACKED_BYTES_MAX,
    KIB,
    LARGEST_FILES_SHOWN,
    MIB,
)
from titan.project.bundle_entry import NAME_CODEC, Entry, changed, unreadable
from titan.project.bundle_parts import PRIVATE_MARK
from titan.project.bundle_split import Parts, is_worth_fast_packing, is_worth_splitting
from titan.project.git_index import refuse_lfs_pointers
from titan.project.git_pointers import self_contained
from titan.project.git_versions import repositories
from titan.project.ignore import walk
from titan.project.ignore_rules import line_for
from titan.project.ignored_data import IgnoredData
from titan.project.private_files import listed_in, private_among, with_owner_only_listed
from titan.project.stat_index import StatIndex, Status
from titan.project.user_cache import claim_warning
from titan.spec.file_names import named
from titan.spec.sealed import MAGIC

if TYPE_CHECKING:
    from titan.project.watch import ProjectWatch


_IN_MEMORY_BYTES_MAX: Final = 4 * MIB
_COPY_BYTES: Final = MIB
_CREDENTIALS_SHOWN: Final = 30
_GZIP_LEVEL: Final = 6
_SAMPLES: Final = 16
_SAMPLE_BYTES: Final = 64 * KIB
_SURELY: Final = 1.1  # nearer to the limit only packing tells
_FAST_GROWTH_MAX: Final = 1.5
_CLOCK_SKEW_NS: Final = 600 * 10**9  # that of a file server is not worth a warning
_PAYS_BELOW: Final = 0.8  # of the plain size; less is not worth the worker's time
_RULE: Final = re.compile(rb"(?m)^(?:\xef\xbb\xbf)?!/?\.git/?[ \r]*$")

Seal = Callable[[Sequence[bytes]], Awaitable[Sequence[bytes]]]  # asks the cluster


class _Reader(io.RawIOBase):
    """Keeps a position of its own in a stream that other threads read too."""

    def __init__(self, stream: IO[bytes], turn: threading.Lock) -> None:
        self._stream = stream
        self._turn = turn
        self._at = 0

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        with self._turn:
            self._stream.seek(self._at)
            self._at = self._stream.seek(offset, whence)
        return self._at

    def read(self, size: int = -1) -> bytes:
        with self._turn:
            self._stream.seek(self._at)
            piece = self._stream.read(size)
        self._at += len(piece)
        return piece


class Bundle:
    """Owns the temporary file of a packed bundle: close it, or use it in a `with` block."""

    def __init__(self, stream: IO[bytes], digest: Digest, size: int, names: frozenset[str]) -> None:
        self.digest = digest
        self.size = size  # of the archive, in bytes
        self.names = names  # of the files in it
        self.times = b""  # of a project: msgpack of modification times by name
        self.file_times = b""  # a digest without those of folders, which temporary files change
        self.statuses: Mapping[
            str, Status
        ] = {}  # of a watched project's files, when they were read
        self.parts: Parts | None = None  # if it is split: then it, and its times, are indexes
        # Files that are not in it yet. With any, `digest` only tells local versions apart: see `sealed`.
        self.private: Sequence[Entry] = ()
        self._unsealed: Bundle | None = None  # which owns the temporary file
        self._stream = stream
        self._turn = threading.Lock()

    async def sealed(self, seal: Seal) -> Bundle:
        """Return the bundle that can be uploaded. Closing either one closes both."""
        if not self.private:
            return self
        assert self.parts is not None
        files = {one.name: cast("bytes", one.source) for one in self.private}
        if plain := {name: one for name, one in files.items() if not one.startswith(MAGIC)}:
            files |= zip(plain, await seal(list(plain.values())), strict=True)
        parts = self.parts.with_private(
            [
                one._replace(source=files[one.name], size=len(files[one.name]))
                for one in self.private
            ]
        )
        bundle = _of_parts(parts, names=self.names)
        bundle.times, bundle._unsealed = self.times, self
        return bundle

    def rewind(self) -> IO[bytes]:
        """Return the archive's bytes from the beginning, whoever else reads them."""
        return cast("IO[bytes]", _Reader(self._stream, self._turn))

    def shared(self) -> Bundle:
        """Itself, without an owner: it is closed when nobody holds it, or when the process ends."""
        weakref.finalize(self, self._stream.close)
        if self.parts is not None:
            weakref.finalize(self, self.parts.close)
        return self

    def close(self) -> None:
        """Remove the temporary file; again does nothing."""
        self._stream.close()
        if self.parts is not None:
            self.parts.close()

    def __enter__(self) -> Bundle:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self.close()


def bundle_project(
    folder: str | os.PathLike[str],
    *,
    beside: Mapping[str, Path | bytes] = MappingProxyType({}),
    links: Mapping[str, str] = MappingProxyType({}),
    split: bool = False,
    watch: ProjectWatch | None = None,
    only: Collection[str] | None = None,
    without: Collection[Path] = (),
) -> Bundle:
    """Pack a folder without what its ignore files name, and without sockets, pipes and devices.

    `beside`: further files, as `bundle_files` takes them, in place of those of the same names.
    `links`: further symbolic links, with their targets.
    `split`: the cluster can store a large project in parts.
    `watch`: is told what the bundle depends on.
    `only`: no other files of the folder are packed.
    `without`: files to leave out.
    A symbolic link that leaves the folder stays a link, to the same place on the worker. Raises
    `NotADirectoryError`, `LimitExceeded` (with the largest files), `InvalidSpec` for what may not be read,
    and `Conflict` when a file shrinks or vanishes while it is packed.
    """
    root = Path(os.path.abspath(folder))  # noqa: PTH100 - a link to a project is fine
    if not root.is_dir():
        raise NotADirectoryError(f"{root} is not a directory")
    data_folders.refuse(root)
    ignored: list[str] = []
    withheld: list[str] = []
    entries = _project_entries(root, watch=watch, ignored=ignored, withheld=withheld, only=only)
    if without:
        entries = [entry for entry in entries if root / entry.name not in without]
    _name_withheld(root, [name for name in withheld if name not in beside])
    repository = repository_files(root) if only is None else {}
    beside = {**repository, **beside}
    found = [entry for entry in entries if entry.name not in beside]
    if ".git/HEAD" in repository:
        found.append(Entry(".git/refs"))  # it may be empty
    if watch is not None:
        watch.depends_on(one for name, one in repository.items() if "/objects/" not in name)
    if watch is not None:
        found = [entry for entry in found if not watch.omits(entry.name)]
        watch.settle()
    refuse_lfs_pointers(root, ((entry.name, entry.size) for entry in found))
    found += repositories(root, entries, added=[*beside, *links], watch=watch)
    found += (Entry(name, target=target) for name, target in links.items())
    found += (file_entry(name, source) for name, source in beside.items())
    found = self_contained(found)
    ignored_data = (watch and watch.ignored_data) or IgnoredData(root)
    if ignored:
        ignored_data.check(ignored, sent={entry.name for entry in found} | listed_in(found))
    if watch is not None:
        watch.ignored_data = ignored_data
    times = {
        one.name.encode(*NAME_CODEC): one.mtime_ns for one in found if one.mtime_ns is not None
    }
    times |= _private_modes(found)
    of_files = hashlib.sha256(msgspec.msgpack.encode(times)).digest()
    times |= _folder_times(root, entries)
    bundle = _bundle(found, times=times, split=split, root=root)
    bundle.file_times = of_files
    return bundle


def _bundle(
    entries: list[Entry], *, times: dict[bytes, int], split: bool, root: Path | None = None
) -> Bundle:
    entries = with_owner_only_listed(entries)
    private = private_among(entries)
    is_large = split and is_worth_splitting(entries)
    if not (private or is_large):
        bundle = _pack(entries)
        bundle.times = msgspec.msgpack.encode(times) if times else b""
        return bundle
    names = _names(private)
    index = StatIndex(root) if root and is_large else None
    bundle = _pack_split([it for it in entries if it.name not in names], times=times, index=index)
    if private:
        version = repr([bundle.digest, *(one[:4] for one in private)]).encode()
        bundle.digest = Digest(hashlib.sha256(version).hexdigest())
        bundle.private, bundle.names = private, bundle.names | names
    return bundle


def _private_modes(entries: list[Entry]) -> dict[bytes, int]:
    return {PRIVATE_MARK + one.name.encode(*NAME_CODEC): 0 for one in entries if one.is_private}


def _name_withheld(root: Path, names: list[str]) -> None:
    """A project's credentials are named once, and again when there are others."""
    if not names or is_silenced("ignored_paths"):
        return
    names.sort()
    if claim_warning(root, about=names):
        warn(
            "ignored_paths",
            f"credentials are not uploaded: {named(names, count=_CREDENTIALS_SHOWN)}. If jobs need "
            f"one, add a line such as '{line_for(names[0])}' to {root / '.titanignore'}, and it "
            "travels sealed",
        )


def _folder_times(root: Path, entries: list[Entry]) -> dict[bytes, int]:
    times, seen = {}, {""}
    for one in entries:
        name = one.name.rpartition("/")[0] if one.source or one.target else one.name
        while name not in seen:
            seen.add(name)
            with contextlib.suppress(OSError):
                times[f"{name}/".encode(*NAME_CODEC)] = mtime_of(os.lstat(f"{root}/{name}"))
            name = name.rpartition("/")[0]
    return times


def bundle_files(files: Mapping[str, Path | bytes]) -> Bundle:
    """Pack single files: path in the bundle → local file or its content. Links are followed.

    Raises `FileNotFoundError`, `LimitExceeded`, `Conflict`; `InvalidSpec` for a path that leaves the
    bundle.
    """
    entries = self_contained([file_entry(name, source) for name, source in files.items()])
    return _bundle(entries, times=_private_modes(entries), split=False)


def bundle_entries(entries: list[Entry], *, split: bool = False) -> Bundle:
    """Pack entries as they are, for example those of another bundle. Raises `LimitExceeded`."""
    return _bundle(entries, times={}, split=split)


def file_entry(name: str, source: Path | bytes) -> Entry:
    """Describe a single file, as `bundle_files` takes it."""
    parts = name.split("/")
    if not name or name.startswith("/") or {"", ".", ".."} & set(parts) or "\0" in name:
        raise InvalidSpec(f"{name!r} cannot be a path in a bundle")
    if isinstance(source, bytes):
        return Entry(name, source, len(source))
    about = source.stat()
    if not stat.S_ISREG(about.st_mode):
        raise InvalidSpec(f"{source} is not a regular file")
    is_executable, is_private = bool(about.st_mode & 0o111), not about.st_mode & 0o077
    return Entry(name, source, about.st_size, is_executable, is_private=is_private)


def _project_entries(
    root: Path,
    *,
    watch: ProjectWatch | None = None,
    ignored: list[str] | None = None,
    withheld: list[str] | None = None,
    only: Collection[str] | None = None,
) -> list[Entry]:
    entries: list[Entry] = []
    leaving: list[str] = []
    special: list[str] = []
    read_only: dict[str, int] = {}
    inodes: dict[tuple[int, int], list[str]] = {}
    try:
        for name, about in walk(root, watch=watch, ignored=ignored, withheld=withheld, only=only):
            if watch is not None:
                watch.found(name, about)
            if stat.S_ISREG(about.st_mode):
                file = (f"{root}/{name}", about.st_size, bool(about.st_mode & 0o111))
                is_private = not about.st_mode & 0o077
                entries.append(
                    Entry(name, *file, "", mtime_of(about), Status.of(about), is_private)
                )
                if not (about.st_mode & stat.S_IWUSR or is_private):
                    read_only[name] = stat.S_IMODE(about.st_mode)
                if about.st_nlink > 1:
                    inodes.setdefault((about.st_dev, about.st_ino), []).append(name)
            elif stat.S_ISDIR(about.st_mode):
                entries.append(Entry(name))
            elif stat.S_ISLNK(about.st_mode):
                target = _target(root, root / name)
                entries.append(Entry(name, target=target))
                if target.startswith("/"):
                    leaving.append(f"{name} -> {target}")
            else:
                special.append(name)
            if len(entries) > BUNDLE_FILES_MAX:
                break  # refused by `_check_limits`; a folder without end must not be walked to its end
    except PermissionError as error:
        raise unreadable(error) from None
    reported = set() if watch is None else watch.reported_links
    _warn(
        "symlinks that point outside the project are uploaded as links; their targets must exist on "
        "the workers",
        leaving,
        reported=reported,
    )
    _warn("FIFOs, sockets and devices are not uploaded", special, reported=reported)
    soon_ns = time.time_ns() + _CLOCK_SKEW_NS
    ahead = [one.name for one in entries if (one.mtime_ns or 0) > soon_ns]
    _warn("modification times in the future arrive as the present", ahead, reported=reported)
    joined = [" = ".join(sorted(names)[:2]) for names in inodes.values() if names[1:]]
    _warn("hard links are uploaded as separate files", joined, reported=reported)
    if read_only and len(read_only) < sum(bool(one.source) for one in entries):  # else a umask
        modes = [f"{name} ({it:o})" for name, it in read_only.items() if ".git/" not in name]
        _warn("read-only files arrive with mode 644 or 755", modes, reported=reported)
    return entries


def _warn(text: str, names: list[str], *, reported: set[str]) -> None:
    if new := [one for one in names if one not in reported]:
        reported.update(new)
        more = f" and {len(new) - 1} more" if new[1:] else ""
        warn("file_attributes", f"{text}: {new[0]}{more}", once=False)


def _target(root: Path, link: Path) -> str:
    """Return the link's own text if that stays inside `root`. Otherwise where it leads: relative to itself
    inside of `root`, else the whole path."""
    text = os.readlink(link)  # noqa: PTH115 - a `Path` would change the text
    folder, top = link.parent, root
    target = Path(os.path.normpath(folder / text))
    if ".." in dropwhile("..".__eq__, Path(text).parts):  # after a link, it goes up from its target
        folder, top = folder.resolve(), root.resolve()
        target = Path(os.path.realpath(folder / text))
    if not target.is_relative_to(top):
        is_resolved = top is not root
        return str(target) if is_resolved else os.path.normpath(folder.resolve() / text)
    written = os.path.normpath(link.parent.relative_to(root) / text)
    is_inside = written.partition("/")[0] not in ("", "..")
    return text if is_inside else os.path.relpath(target, folder)


def _check_limits(entries: list[Entry]) -> None:
    total = sum(entry.size for entry in entries)
    if len(entries) <= BUNDLE_FILES_MAX and total <= BUNDLE_UNPACKED_BYTES_MAX:
        if (
            total > BUNDLE_BYTES_MAX
            and sum(map(_packed_bytes, entries)) > _SURELY * BUNDLE_BYTES_MAX
        ):
            _refuse(f"the bundle would be larger than {BUNDLE_BYTES_MAX} bytes packed", entries)
        return
    if len(entries) > BUNDLE_FILES_MAX:
        message = f"the bundle would hold more than {BUNDLE_FILES_MAX} files"
    else:
        message = f"the bundle would hold {total} bytes; at most {BUNDLE_UNPACKED_BYTES_MAX}"
    _refuse(message, entries)


def _packed_bytes(entry: Entry) -> float:
    """About what a large file takes when it is packed, by samples: packing it in vain takes minutes."""
    if not isinstance(entry.source, str | Path) or entry.size < _SAMPLES * _SAMPLE_BYTES:
        return 0
    read = packed = 0
    with contextlib.suppress(OSError), open(entry.source, "rb") as file:  # packing reports it
        for at in range(0, entry.size, entry.size // _SAMPLES):
            file.seek(at)
            sample = file.read(_SAMPLE_BYTES)
            read += len(sample)
            packed += min(len(sample), len(zlib.compress(sample, _GZIP_LEVEL)))
    return entry.size * packed / read if read else 0


def _refuse(message: str, entries: Iterable[Entry]) -> None:
    largest = heapq.nlargest(
        LARGEST_FILES_SHOWN, entries, key=lambda entry: (entry.size, entry.name)
    )
    shown = "".join(f"\n  {entry.size:>14,} {entry.name}" for entry in largest)
    raise LimitExceeded(
        f"{message}. The largest files:{shown}",
        hint="add unneeded files to .titanignore, and keep large data outside the project",
    )


def _pack(found: Iterable[Entry]) -> Bundle:
    entries = sorted(found, key=lambda entry: entry.name.encode(*NAME_CODEC))
    _check_limits(entries)
    plain = _scratch()
    try:
        _write_tar(plain, entries)
        stream = _gzip_if_it_pays(plain)
        digest, size = _measure(stream)
        if size > BUNDLE_BYTES_MAX:
            stream.close()
            _refuse(f"the bundle is {size} bytes packed; at most {BUNDLE_BYTES_MAX}", entries)
    except BaseException:
        plain.close()
        raise
    return Bundle(stream, digest, size, _names(entries))


def _pack_split(found: list[Entry], *, times: dict[bytes, int], index: StatIndex | None) -> Bundle:
    entries = sorted(found, key=lambda entry: entry.name.encode(*NAME_CODEC))
    _check_limits(entries)
    parts = Parts(is_fast=is_worth_fast_packing(entries))
    try:
        parts.pack(entries, index=index)
        if BUNDLE_BYTES_MAX < sum(parts.sizes.values()) < _FAST_GROWTH_MAX * BUNDLE_BYTES_MAX:
            parts.close()  # the limit is for the smaller form
            parts = Parts()
            parts.pack(entries, index=index)
        if (size := sum(parts.sizes.values())) > BUNDLE_BYTES_MAX:
            _refuse(f"the bundle is {size} bytes packed; at most {BUNDLE_BYTES_MAX}", entries)
        bundle = _of_parts(parts, names=_names(entries))
        bundle.times = parts.add_times(times) if times else b""
    except BaseException:
        parts.close()
        raise
    return bundle


def _of_parts(parts: Parts, *, names: frozenset[str]) -> Bundle:
    root = parts.roots[0]
    bundle = Bundle(io.BytesIO(root.content), root.digest, len(root.content), names)
    bundle.parts = parts
    return bundle


def _names(entries: list[Entry]) -> frozenset[str]:
    return frozenset(entry.name for entry in entries if entry.source is not None or entry.target)


def _scratch() -> IO[bytes]:
    return tempfile.SpooledTemporaryFile(max_size=_IN_MEMORY_BYTES_MAX, prefix="titan-bundle-")


def _write_tar(stream: IO[bytes], entries: list[Entry]) -> None:
    with tarfile.open(
        fileobj=stream,
        mode="w",
        format=tarfile.GNU_FORMAT,  # keeps long names and names that are not UTF-8
        encoding="utf-8",
        errors="surrogateescape",
    ) as archive:
        for entry in entries:
            _add(archive, entry)


def _add(archive: tarfile.TarFile, entry: Entry) -> None:
    info = tarfile.TarInfo(entry.name)  # no time, no owner
    info.mode = 0o755 if entry.is_executable else 0o644
    if entry.target:
        info.type, info.linkname, info.mode = tarfile.SYMTYPE, entry.target, 0o777
        archive.addfile(info)
    elif entry.source is None:
        info.type, info.mode = tarfile.DIRTYPE, 0o755
        archive.addfile(info)
    elif isinstance(entry.source, bytes):
        info.size = entry.size
        archive.addfile(info, io.BytesIO(entry.source))
    else:
        _add_file(archive, info, Path(entry.source), size=entry.size)


def _add_file(archive: tarfile.TarFile, info: tarfile.TarInfo, source: Path, *, size: int) -> None:
    """Add a file as it is when it is opened. One that grows, as a log does, loses what comes later."""
    try:
        with source.open("rb") as stream:
            info.size = os.fstat(stream.fileno()).st_size
            if info.size >= size:
                archive.addfile(info, stream)
                return
    except PermissionError as error:
        raise unreadable(error) from None
    except FileNotFoundError:
        pass
    except OSError as why:
        if why.errno is not None:  # the disk; without a number it is tarfile's short read
            raise
    raise changed(source)


def _gzip_if_it_pays(plain: IO[bytes]) -> IO[bytes]:
    size = plain.tell()
    packed = _scratch()
    plain.seek(0)
    with gzip.GzipFile("", "wb", _GZIP_LEVEL, packed, mtime=0) as target:
        while piece := plain.read(_COPY_BYTES):
            target.write(piece)
            if packed.tell() >= size * _PAYS_BELOW:
                break  # it cannot pay any more
    if packed.tell() < size * _PAYS_BELOW:
        plain.close()
        return packed
    packed.close()
    return plain


def _measure(stream: IO[bytes]) -> tuple[Digest, int]:
    stream.seek(0)
    sha = hashlib.sha256()
    size = 0
    while piece := stream.read(_COPY_BYTES):
        sha.update(piece)
        size += len(piece)
    return Digest(sha.hexdigest()), size


# --- The user's own `.git`, uploaded only if `.titanignore` has the line `!.git` ------------------


def is_sent(root: Path) -> bool:
    """Return whether the project has a repository and asks for it."""
    try:
        return bool(_RULE.search((root / ".titanignore").read_bytes())) and (root / ".git").exists()
    except OSError:
        return False


def repository_files(root: Path) -> dict[str, Path]:
    """Return the files of `.git` by their names in the bundle. No ignore rule applies to them."""
    if not is_sent(root):
        return {}
    found = [Path(top, name) for top, _, names in os.walk(root / ".git") for name in names]
    files = (one for one in found or [root / ".git"] if one.is_file())  # a worktree has a file
    return {one.relative_to(root).as_posix(): one for one in files}
