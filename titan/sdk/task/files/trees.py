"""Compares a file or folder with an earlier state of it, block by block, and applies the difference."""

from __future__ import annotations

import hashlib
import os
import shutil
import stat
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Final, NamedTuple

from titan.errors import LimitExceeded, UserError
from titan.limits import DECLARED_FILES_BYTES_MAX
from titan.spec.file_names import readable

_BLOCK_BYTES: Final = 4096  # a page of SQLite
_SETTLED_NS: Final = 2 * 10**9  # a younger file can change again without a new timestamp
_SQLITE: Final = b"SQLite format 3\0"


class _Entry(NamedTuple):
    mode: int
    blocks: tuple[bytes, ...]  # their digests
    status: tuple[int, ...]  # while it is the same, so is the content; empty if that is unsure


Tree = dict[str, _Entry]  # by the path below the root, which is itself ""


class TreeChange(NamedTuple):
    """The difference between two trees. Recorded steps refer to this class by name."""

    digest: bytes  # of the later tree
    removed: list[str]
    written: list[tuple[str, int, int, dict[int, bytes]]]  # path, mode, size, and data by offset


def block_digests(content: bytes) -> tuple[bytes, ...]:
    """Return a digest for each block."""
    offsets = range(0, len(content), _BLOCK_BYTES)
    return tuple(hashlib.sha256(content[at : at + _BLOCK_BYTES]).digest() for at in offsets)


def changed_blocks(
    content: bytes, *, before: tuple[bytes, ...], after: tuple[bytes, ...]
) -> dict[int, bytes]:
    """Return the blocks of the content, by offset, whose digests are not those of `before`."""
    changed = (n for n, block in enumerate(after) if n >= len(before) or before[n] != block)
    return {n * _BLOCK_BYTES: content[n * _BLOCK_BYTES : (n + 1) * _BLOCK_BYTES] for n in changed}


def digest_of(tree: Tree) -> bytes:
    """Return a digest of the paths, modes and contents."""
    made = hashlib.sha256()
    for name, entry in tree.items():
        made.update(b"%s\0%d %d " % (os.fsencode(name), entry.mode, len(entry.blocks)))
        made.update(b"".join(entry.blocks))
    return made.digest()


def read_tree(root: Path, known: Tree) -> Tree:
    """Return the present state. Files that have not changed since `known` are not read."""
    return {name: entry for name, entry, _ in _read(root, known)}


def read_change(
    root: Path, base: Tree, *, find_secret: Callable[[bytes], str]
) -> tuple[Tree, TreeChange]:
    """Return the present state and its difference from `base`. Raises `UserError` and `OSError`."""
    tree: Tree = {}
    written = []
    for name, entry, content in _read(root, base):
        tree[name], old = entry, base.get(name, _Entry(0, (), ()))
        if (old.mode, old.blocks) == (entry.mode, entry.blocks):
            continue
        if variable := find_secret(content):
            raise UserError(
                f"the step's file {readable((root / name).name)} holds the secret in {variable}",
                hint="everyone who can view the run can read its steps; leave the file out",
            )
        before = old.blocks if stat.S_ISREG(old.mode) and stat.S_ISREG(entry.mode) else ()
        blocks = changed_blocks(content, before=before, after=entry.blocks)
        written.append((name, entry.mode, len(content), blocks))
    _refuse_open_databases(root, tree)
    return tree, TreeChange(digest_of(tree), sorted(base.keys() - tree.keys()), written)


def _refuse_open_databases(root: Path, tree: Tree) -> None:
    """SQLite keeps committed rows in a second file while a database in WAL mode is open."""
    names = [name.removesuffix("-wal") for name in tree if name.endswith("-wal")]
    for path in (root / name for name in ("", *names)):
        if (
            Path(f"{path}-wal").exists()
            and path.is_file()
            and path.read_bytes().startswith(_SQLITE)
        ):
            raise UserError(
                f"the step's file {readable(path.name)} is an open SQLite database in WAL mode",
                hint="close it in the step, or use the default journal mode",
            )


def _read(root: Path, known: Tree) -> Iterator[tuple[str, _Entry, bytes]]:
    total_bytes = 0
    for name, found in _walk(root):
        total_bytes += max(found.st_size, _BLOCK_BYTES)
        if total_bytes > DECLARED_FILES_BYTES_MAX:
            raise LimitExceeded(
                f"{readable(root.name)} exceeds a step's limit of {DECLARED_FILES_BYTES_MAX} bytes",
                hint="keep it on a volume, or in the checkpoint folder",
            )
        status = found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns
        if name in known and known[name].status == status:
            yield name, known[name], b""
            continue
        is_settled = time.time_ns() - found.st_ctime_ns > _SETTLED_NS
        if stat.S_ISLNK(found.st_mode):
            content = os.fsencode((root / name).readlink())
        else:
            content = (root / name).read_bytes() if stat.S_ISREG(found.st_mode) else b""
        mode = stat.S_IFMT(found.st_mode) | found.st_mode & 0o777
        yield name, _Entry(mode, block_digests(content), status if is_settled else ()), content


def _walk(root: Path, name: str = "") -> Iterator[tuple[str, os.stat_result]]:
    """Yield folders before their contents. Links are not followed, and sockets and pipes are left out."""
    try:
        found = (root / name).lstat()
    except (FileNotFoundError, NotADirectoryError):
        return
    if stat.S_IFMT(found.st_mode) in (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
        yield name, found
    if stat.S_ISDIR(found.st_mode):
        for child in sorted(path.name for path in (root / name).iterdir()):
            yield from _walk(root, f"{name}/{child}" if name else child)


def apply_change(root: Path, change: TreeChange, *, is_whole: bool) -> None:
    """Write the change. If it `is_whole`, all other paths are removed. Raises `OSError`."""
    kept = {name for name, *_ in change.written}
    removed = [name for name, _ in _walk(root) if name not in kept] if is_whole else change.removed
    for name in removed:
        if _is_direct(root / name):
            _remove(root / name)
    for name, mode, size, blocks in change.written:
        if _is_direct(root / name):  # otherwise the digest shows that an earlier change is missing
            _write(root / name, mode=mode, size=size, blocks=blocks)
    for name, mode, *_ in reversed(change.written):  # last, because a folder may be read-only
        if not stat.S_ISLNK(mode) and _is_direct(path := root / name):
            _set_mode(path, mode)


def _is_direct(path: Path) -> bool:
    """Tell whether only folders lead to the path, as far as they exist."""
    nearest = next(parent for parent in path.parents if os.path.lexists(parent))
    return nearest.is_dir() and nearest.resolve() == nearest


def _set_mode(path: Path, mode: int) -> None:
    if (path.stat().st_mode ^ mode) & 0o777:
        path.chmod(stat.S_IMODE(mode))


def _remove(path: Path) -> None:
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _write(path: Path, *, mode: int, size: int, blocks: dict[int, bytes]) -> None:
    """A file is written in place, because the program may have it open."""
    old_mode = path.lstat().st_mode if os.path.lexists(path) else 0
    if stat.S_IFMT(old_mode) != stat.S_IFMT(mode) or stat.S_ISLNK(mode):
        _remove(path)
    else:
        _set_mode(path, old_mode | stat.S_IWUSR)
    path.parent.mkdir(parents=True, exist_ok=True)
    if stat.S_ISLNK(mode):
        path.symlink_to(os.fsdecode(blocks[0]))
    elif stat.S_ISDIR(mode):
        path.mkdir(exist_ok=True)
    else:
        with open(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "wb") as file:
            file.truncate(size)
            for offset, data in blocks.items():
                file.seek(offset)
                file.write(data)
