"""Whole folders on disk: listed, copied, compared and removed, however deep they are.

Nothing here is recursive, since jobs nest folders deeper than Python calls functions. Everything blocks.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Final

_COMPARE_BYTES: Final = 1 << 20


def below(folder: Path) -> Iterator[os.DirEntry[str]]:
    """Everything below a folder, each folder before what is in it. Raises `OSError`."""
    waiting = [os.fspath(folder)]
    while waiting:
        with os.scandir(waiting.pop()) as listing:
            for entry in listing:
                yield entry
                if entry.is_dir(follow_symlinks=False):
                    waiting.append(entry.path)


def mtimes_in(root: Path) -> dict[str, int]:
    """The modification time of every regular file, by relative path. Raises `OSError`."""
    start = len(os.fspath(root)) + 1
    files = (entry for entry in below(root) if entry.is_file(follow_symlinks=False))
    return {entry.path[start:]: entry.stat().st_mtime_ns for entry in files}


def digest_of_tree(root: Path) -> str:
    """The SHA-256 of all that `copy_tree` copies: names, contents, links, and who may execute."""
    sha = hashlib.sha256()
    start = len(os.fspath(root))
    for entry in sorted(below(root), key=lambda one: one.path):
        kind = stat.S_IFMT(mode := entry.stat(follow_symlinks=False).st_mode)
        sha.update(b"%o %o " % (kind, mode & 0o111) + os.fsencode(entry.path[start:]) + b"\0")
        if kind == stat.S_IFLNK:
            sha.update(os.fsencode(os.readlink(entry.path)) + b"\0")  # noqa: PTH115
        elif kind == stat.S_IFREG:
            with open(entry.path, "rb") as file:
                sha.update(hashlib.file_digest(file, "sha256").digest())
    return sha.hexdigest()


def copy_tree(source: Path, target: Path) -> None:
    """Copy everything into a folder that is there: contents, links, and who may execute.

    The copies are their owner's to write. Raises `OSError`.
    """
    start = len(os.fspath(source))
    folders = [(os.fspath(source), os.fspath(target))]
    for entry in below(source):
        copy = f"{target}{entry.path[start:]}"
        if entry.is_symlink():
            os.symlink(os.readlink(entry.path), copy)  # noqa: PTH115, PTH211 - speed
        elif entry.is_dir(follow_symlinks=False):
            os.mkdir(copy)  # noqa: PTH102
            folders.append((entry.path, copy))
        else:
            shutil.copyfile(entry.path, copy)
            mode = entry.stat(follow_symlinks=False).st_mode
            os.chmod(copy, (mode & 0o777) | 0o600)  # noqa: PTH101
    for original, copy in reversed(folders):
        shutil.copystat(original, copy)


def is_copy(source: Path, copy: Path) -> bool:
    """Whether `copy` has the kind and contents of `source`, which only its owner may write, and no other
    name. For a folder, the same of everything in it. Raises `OSError`.
    """
    waiting = [(source, copy)]
    while waiting:
        one, other = waiting.pop()
        if not _is_alike(one, other):
            return False
        if stat.S_ISDIR(one.lstat().st_mode):
            names = sorted(os.listdir(one))  # noqa: PTH208 - speed
            if names != sorted(os.listdir(other)):  # noqa: PTH208
                return False
            waiting += ((one / name, other / name) for name in names)
    return True


def _is_alike(source: Path, copy: Path) -> bool:
    one, other = source.lstat(), copy.lstat()
    kind = stat.S_IFMT(one.st_mode)
    if kind != stat.S_IFMT(other.st_mode) or other.st_uid != os.getuid():
        return False
    if kind == stat.S_IFLNK:
        return source.readlink() == copy.readlink()
    own = stat.S_IRUSR | stat.S_IWUSR if kind == stat.S_IFREG else 0
    if stat.S_IMODE(other.st_mode) != stat.S_IMODE(one.st_mode) | own:
        return False
    if kind == stat.S_IFDIR:
        return True
    return one.st_size == other.st_size and other.st_nlink == 1 and _reads_alike(source, copy)


def _reads_alike(one: Path, other: Path) -> bool:
    with one.open("rb") as left, other.open("rb") as right:
        while piece := left.read(_COMPARE_BYTES):
            if right.read(_COMPARE_BYTES) != piece:
                return False
    return True


def remove_tree(path: Path) -> None:
    """Remove a tree, also one whose folders a job made unwritable, or nested deeper than a path reaches."""
    with contextlib.suppress(RecursionError):
        shutil.rmtree(path, ignore_errors=True)
    if os.path.lexists(path):
        _remove_flat(path)


def _remove_flat(root: Path) -> None:
    """Every folder moves up to the top before it is emptied, so that paths stay short."""
    moved = f".gone-{os.urandom(4).hex()}-"
    waiting, count = [root], 0
    while waiting:
        folder = waiting.pop()
        with contextlib.suppress(OSError):
            folder.chmod(0o700)
            for entry in list(os.scandir(folder)):
                path = Path(entry.path)
                with contextlib.suppress(OSError):
                    if not entry.is_dir(follow_symlinks=False):
                        path.unlink()
                        continue
                    path.chmod(0o700)
                    count += 1
                    waiting.append(path.rename(root / f"{moved}{count}"))
            if folder != root:
                folder.rmdir()
    with contextlib.suppress(OSError):
        root.rmdir()
