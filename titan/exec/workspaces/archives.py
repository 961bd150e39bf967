"""Unpacking an archive that nobody vouches for.

Owns the rules: a member stays inside the target and is a file, a folder or a link; a link stays inside or
names a whole path, as any job can; all of them together stay under the limits for bundles. Nothing is
written through a link. A refusal names the member. Zip and tar, plain
or gzipped, are told apart by their first bytes.

`tarfile`'s filters are missing in Debian 12's Python 3.11.2, and cover neither zip nor the limits.
"""

from __future__ import annotations

import gzip
import os
import stat
import tarfile
import time
import zipfile
import zlib
from pathlib import Path, PurePosixPath
from typing import IO, Final, cast

from titan.common.tar_headers import BoundedHeader
from titan.errors import LimitExceeded, UserError
from titan.exec.host.folded_names import FoldedNames
from titan.limits import BUNDLE_FILES_MAX, BUNDLE_UNPACKED_BYTES_MAX

_CHUNK_BYTES: Final = 256 * 1024
_LINK_CHARS_MAX: Final = 4096  # PATH_MAX
NAME_BYTES_MAX: Final = 255  # NAME_MAX
PATH_BYTES_MAX: Final = 3072  # leaves room for the folder it goes into
_MTIME_S_MAX: Final = 2**33
_GZIP: Final = b"\x1f\x8b"
_ZIP: Final = (b"PK\x03\x04", b"PK\x05\x06")
_DAMAGED: Final = (
    tarfile.TarError,
    zipfile.BadZipFile,
    zlib.error,
    EOFError,
    gzip.BadGzipFile,
    NotImplementedError,  # a compression that zipfile does not have
    UnicodeDecodeError,
)


class ArchiveRefused(UserError):
    """The archive is damaged or not safe to unpack."""

    code = "archive_refused"


def unpack(
    archive: Path,
    target: Path,
    *,
    bytes_max: int = BUNDLE_UNPACKED_BYTES_MAX,
    files_max: int = BUNDLE_FILES_MAX,
) -> int:
    """Unpack into the existing empty folder `target`; the bytes that its files take.

    Raises `ArchiveRefused`; what was unpacked until then is left for the caller to remove.
    """
    tree = _Tree(target, bytes_max=bytes_max, files_max=files_max)
    try:
        with archive.open("rb") as file:
            head = file.read(4)
            file.seek(0)
            if head in _ZIP:
                _unpack_zip(file, tree)
            elif head.startswith(_GZIP):
                with gzip.open(file) as plain:
                    _unpack_tar(cast("IO[bytes]", plain), tree)
            else:
                _unpack_tar(file, tree)
    except LimitExceeded as error:
        raise ArchiveRefused(str(error)) from None
    except _DAMAGED as error:
        raise ArchiveRefused(f"the bundle is damaged: {error}") from None
    tree.finish_links()
    return tree.written_bytes


class _Tree:
    """The folder being filled, and what has been spent of its limits."""

    def __init__(self, root: Path, *, bytes_max: int, files_max: int) -> None:
        self._root = root
        self._bytes_max, self._files_max = bytes_max, files_max
        self._members = 0
        self._names = FoldedNames(root)
        self._links: list[tuple[Path, str]] = []
        self._leaving: list[tuple[Path, str, str]] = []  # path, member, destination
        self.written_bytes = 0

    def folder(self, name: str) -> None:
        self._make_folders(self._place(name), name)

    def file(self, name: str, source: IO[bytes], *, executable: bool, mtime_s: float) -> None:
        path = self._place(name)
        self._make_folders(path.parent, name)
        if path.is_symlink() or path.is_dir():
            raise ArchiveRefused(f"{name!r} replaces a link or a folder")
        with path.open("wb") as target:
            while piece := source.read(_CHUNK_BYTES):
                self.written_bytes += len(piece)
                if self.written_bytes > self._bytes_max:
                    raise ArchiveRefused(
                        f"unpacked to more than {self._bytes_max} bytes at {name!r}"
                    )
                target.write(piece)
        path.chmod(0o755 if executable else 0o644)
        if 0 < mtime_s < _MTIME_S_MAX:  # Titan's own bundles have none
            os.utime(path, (mtime_s, mtime_s))

    def link(self, name: str, destination: str) -> None:
        path = self._place(name)
        if destination.startswith("/"):
            self._leaving.append((path, name, destination))
            return
        joined = os.path.normpath(path.parent.relative_to(self._root) / destination)
        if joined.split("/")[0] == "..":
            raise ArchiveRefused(f"the link {name!r} points outside the bundle, to {destination!r}")
        self._make(path, name, destination)
        self._links.append((path, name))

    def _make(self, path: Path, name: str, destination: str) -> None:
        self._make_folders(path.parent, name)
        if os.path.lexists(path):
            raise ArchiveRefused(f"the link {name!r} replaces another member")
        path.symlink_to(destination)

    def finish_links(self) -> None:
        """Links through links can lead further than their text says: look again with all in place.

        Those that leave by their own word come last, so that nothing before went through them.
        """
        root = self._root.resolve()
        for path, name in self._links:
            try:
                inside = path.resolve().is_relative_to(root)
            except RuntimeError:  # a loop leads nowhere
                inside = True
            except OSError:
                inside = False
            if not inside:
                raise ArchiveRefused(f"the link {name!r} points outside the bundle")
        for path, name, destination in self._leaving:
            self._make(path, name, destination)

    def _place(self, name: str) -> Path:
        self._members += 1
        if self._members > self._files_max:
            raise ArchiveRefused(f"more than {self._files_max} members, at {name!r}")
        pure = PurePosixPath(name)
        if pure.is_absolute() or ".." in pure.parts or "\0" in name:
            raise ArchiveRefused(f"{name[:200]!r} is not a path inside the bundle")
        longest = max((len(os.fsencode(part)) for part in pure.parts), default=0)
        if longest > NAME_BYTES_MAX or len(os.fsencode(name)) > PATH_BYTES_MAX:
            raise ArchiveRefused(f"the name {name[:200]!r}… is too long")
        self._names.add([str(pure)])
        return self._root / pure

    def _make_folders(self, folder: Path, name: str) -> None:
        """Like mkdir -p, but never through a link."""
        at = self._root
        for part in folder.relative_to(self._root).parts:
            at /= part
            try:
                at.mkdir(0o755)
            except FileExistsError:
                if at.is_symlink() or not at.is_dir():
                    raise ArchiveRefused(f"{name!r} goes through a link or a file") from None


def _unpack_tar(file: IO[bytes], tree: _Tree) -> None:
    with tarfile.open(fileobj=file, mode="r:", tarinfo=BoundedHeader) as archive:
        for member in archive:
            if member.isdir():
                tree.folder(member.name)
            elif member.issym():
                tree.link(member.name, member.linkname)
            elif member.isreg() or member.islnk():  # a hard link becomes a copy of its target
                source = _tar_content(archive, member)
                tree.file(
                    member.name, source, executable=bool(member.mode & 0o111), mtime_s=member.mtime
                )
            else:
                raise ArchiveRefused(f"{member.name!r} is neither a file, a folder nor a link")


def _tar_content(archive: tarfile.TarFile, member: tarfile.TarInfo) -> IO[bytes]:
    try:
        source = archive.extractfile(member)
    except KeyError:
        source = None
    if source is None:
        raise ArchiveRefused(f"the link {member.name!r} points outside the bundle")
    return source


def _unpack_zip(file: IO[bytes], tree: _Tree) -> None:
    with zipfile.ZipFile(file) as archive:
        for member in archive.infolist():
            mode = member.external_attr >> 16
            kind = stat.S_IFMT(mode)
            if member.flag_bits & 1:
                raise ArchiveRefused(f"{member.filename!r} is encrypted")
            if member.is_dir():
                tree.folder(member.filename)
            elif kind == stat.S_IFLNK:
                with archive.open(member) as source:
                    text = os.fsdecode(source.read(_LINK_CHARS_MAX))
                tree.link(member.filename, text)
            elif kind in (0, stat.S_IFREG):
                with archive.open(member) as source:
                    mtime_s = time.mktime((*member.date_time, 0, 0, -1))
                    tree.file(
                        member.filename, source, executable=bool(mode & 0o111), mtime_s=mtime_s
                    )
            else:
                raise ArchiveRefused(f"{member.filename!r} is neither a file, a folder nor a link")
