"""Copies of the local files that a download replaces, in the user's cache directory."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import stat
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path
from types import MappingProxyType
from typing import NamedTuple

from titan.common.user_log import warn
from titan.files.fast_digests import is_fast_digest
from titan.files.fileset import digest_of
from titan.limits import REPLACED_BYTES_MAX, REPLACED_FOLDERS_MAX
from titan.project.stat_index import Status
from titan.spec.file_names import named


class Contents(NamedTuple):
    """What a download will write."""

    size: int
    digest: str


Places = Mapping[Path, Contents | None]  # None: a link, or not known in advance
_saving: ContextVar[Callable[[Places], Awaitable[None]] | None] = ContextVar(
    "titan_saving", default=None
)


async def announce(places: Places) -> None:
    """A download is about to write these paths."""
    if (save := _saving.get()) is not None:
        await save(places)


def mode_for(path: Path, mode: int) -> int:
    """Of a download to this path. An upload keeps only whether a file is executable, so a file that
    comes back with the mode that it was given keeps the permissions that it has here."""
    mode &= 0o777
    with contextlib.suppress(OSError):
        if mode in (0o644, 0o755) and stat.S_ISREG(own := path.lstat().st_mode):
            runs = (own & 0o111 or (own & 0o444) >> 2) if mode == 0o755 else 0
            return own & 0o666 | runs
    return mode


def _warn(text: str) -> None:
    warn("local_files", text, once=False)


@contextlib.asynccontextmanager
async def keeping_replaced(
    *, sent: Mapping[str, Status] = MappingProxyType({}), tell: Callable[[str], None] = _warn
) -> AsyncIterator[None]:
    """Downloads in the block first save the local files whose contents exist nowhere else.

    `sent`: the files that the job got, which need no copy while they are unchanged.
    """

    async def save(places: Places) -> None:
        if unseen := await asyncio.to_thread(_unseen, places, sent):
            where = await asyncio.to_thread(keep_copies, Path(), unseen)
            tell(f"replacing {named(unseen)}, whose contents may be lost otherwise; {where}")

    token = _saving.set(_saving.get() or save)  # that of a command tells in its own way
    try:
        yield
    finally:
        _saving.reset(token)


def _unseen(places: Places, sent: Mapping[str, Status]) -> list[str]:
    """The local files whose contents were not sent, and differ from the new ones."""
    found = []
    for path, new in places.items():
        if path.is_symlink() or not path.is_file():  # replacing a link leaves its target alone
            continue
        status = Status.of(path.stat())
        if status == sent.get(str(path)):
            continue
        with contextlib.suppress(OSError):
            is_alike = new is not None and new.size == status.size
            if (
                new
                and is_alike
                and digest_of(path, is_fast=is_fast_digest(new.digest)) == new.digest
            ):
                continue
        found.append(str(path))
    return sorted(found)


def store_of(project: Path) -> Path:
    """Where the copies go: outside the project, so that they are never uploaded."""
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")  # noqa: PTH111 - never raises
    store = Path(cache, "titan", "replaced")
    with contextlib.suppress(OSError):
        if store.is_absolute() and not store.resolve().is_relative_to(project.resolve()):
            store.mkdir(0o700, parents=True, exist_ok=True)
            if os.access(store, os.W_OK):
                return store
    with contextlib.suppress(OSError):
        store = Path(tempfile.gettempdir(), f"titan-replaced-{os.getuid()}")
        store.mkdir(0o700, exist_ok=True)
        if store.lstat().st_uid == os.getuid() and not store.is_symlink():
            return store
    return Path(tempfile.mkdtemp(prefix="titan-replaced-"))


def keep_copies(folder: Path, names: Sequence[str]) -> str:
    """Keep these files, which are about to be replaced by renaming. Returns where they are, for people.

    Blocks. A file that cannot be kept is named, and is no error.
    """
    try:
        store = store_of(folder)
        _prune(store)
        copies = Path(tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=store))
    except OSError as error:
        return f"the old contents could not be kept: {error.strerror}"
    left_bytes, lost = REPLACED_BYTES_MAX, list[str]()
    for size, name in sorted((_size(folder / one), one) for one in names):
        source = (folder / name).resolve()
        is_below = not Path(name).is_absolute() and ".." not in Path(name).parts
        copy = copies / (name if is_below else source.relative_to(source.anchor))
        try:
            copy.parent.mkdir(parents=True, exist_ok=True)
            if _linked(source, copy):
                continue
            if size <= left_bytes:
                shutil.copy2(source, copy)
                left_bytes -= size
                continue
        except OSError:
            with contextlib.suppress(OSError):
                copy.unlink()
        lost.append(name)
    but = f", except for {named(lost)}, for which there is no room" if lost else ""
    return f"the old contents are in {copies}{but}"


def _linked(source: Path, copy: Path) -> bool:
    """A link takes no time and no space, and gets what a program that has the file open still writes."""
    try:
        if source.stat().st_nlink > 1:  # it could change under its other name
            return False
        os.link(source, copy)
    except OSError:
        return False
    return True


def _size(path: Path) -> int:
    try:
        return path.lstat().st_size
    except OSError:
        return 0


def _prune(store: Path) -> None:
    """Keep the newest that fit, so that one large model does not displace many small logs."""
    left_bytes, left_count = REPLACED_BYTES_MAX, REPLACED_FOLDERS_MAX - 1
    for folder in sorted(filter(Path.is_dir, store.iterdir()), reverse=True):
        size = sum(_size(Path(at, one)) for at, _, names in os.walk(folder) for one in names)
        if left_count and size <= left_bytes:
            left_bytes, left_count = left_bytes - size, left_count - 1
        else:
            shutil.rmtree(folder, ignore_errors=True)
