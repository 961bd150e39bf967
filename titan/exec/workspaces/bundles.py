"""Bundles on the worker: fetched once, checked, unpacked once, shared by every attempt that needs one.

Owns the cache folder. A digest is fetched by one task however many attempts wait for it, resumed where
a broken connection left it, and believed only when its SHA-256 is right. What an earlier life of the worker
unpacked is compared with its seal before its first use: a power cut leaves empty files. Unpacked folders
are evicted, least recently used first, when they take more than the configured bytes and nobody uses them.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Final

from titan.errors import Unavailable
from titan.exec.attempt_errors import CannotStart
from titan.exec.blobs.download import BlobSource, download
from titan.exec.blobs.single_flight import SingleFlight
from titan.exec.host.trees import below, digest_of_tree, remove_tree
from titan.exec.lru import Lru
from titan.exec.workspaces.archives import ArchiveRefused, unpack
from titan.files.fileset import sha256_of
from titan.ids import Digest, is_digest
from titan.limits import BUNDLE_BYTES_MAX
from titan.spec.blob_index import INDEX_BYTES_MAX, is_index

log = logging.getLogger(__name__)

_SEAL: Final = "seal"  # the bytes that the files take, and the digest of them all
_FILES: Final = "files"


class BundleCache:
    """The unpacked bundles in `root`, each named by its digest."""

    def __init__(self, root: Path, *, source: BlobSource, bytes_max: int) -> None:
        self._source = source
        self._root = root
        self._kept: Lru[Digest] = Lru(bytes_max=bytes_max)
        self._fetches = SingleFlight(self._fetch, what="bundle")
        self._unproven: dict[Digest, str] = {}  # of an earlier life: what they must be
        self._proving = asyncio.Lock()
        root.mkdir(parents=True, exist_ok=True)
        self._load()

    @contextlib.asynccontextmanager
    async def use(self, digest: Digest) -> AsyncIterator[Path]:
        """The unpacked files, read-only, kept as long as the context lasts. Raises `CannotStart`.

        For a split bundle, the path is a regular file: its index.
        """
        if not is_digest(digest):
            raise CannotStart(f"invalid bundle digest {digest!r}")
        while not await self._is_here(digest):
            await self._fetches.join(digest)
        with self._kept.in_use(digest):
            yield self._root / digest / _FILES

    async def _is_here(self, digest: Digest) -> bool:
        """Whether the files are there and whole."""
        if digest not in self._unproven:
            return digest in self._kept
        async with self._proving:
            seal = self._unproven.get(digest)
            if seal is None or digest not in self._kept:
                return digest in self._kept
            with self._kept.in_use(digest):
                is_whole = await asyncio.to_thread(_is_sealed, self._root / digest / _FILES, seal)
            if not is_whole:
                log.warning("bundle %s is damaged on this disk; fetching it again", digest)
                self._kept.drop(digest)
                await self._remove(digest)
            self._unproven.pop(digest, None)
            return digest in self._kept  # Another job may have fetched it during the removal.

    def look_again(self) -> None:
        """Folders may have been removed by somebody else."""
        for digest in [one for one in self._kept if not (self._root / one).exists()]:
            self._kept.drop(digest)

    async def evict(self) -> bool:
        """Delete the least recently used idle bundle. Returns whether there was one."""
        digest = self._kept.pop_idle()
        if digest is not None:
            await self._remove(digest)
        return digest is not None

    async def close(self) -> None:
        """Stop fetching."""
        await self._fetches.close()

    @property
    def size_bytes(self) -> int:
        """What the unpacked bundles take."""
        return self._kept.size_bytes

    # --- fetching -----------------------------------------------------------------------------

    async def _fetch(self, digest: Digest) -> None:
        place = self._root / digest
        part = place.with_suffix(".part")
        try:
            await download(self._source, digest, part, what="bundle", bytes_max=BUNDLE_BYTES_MAX)
        except OSError:
            part.unlink(missing_ok=True)  # it may be what fills the disk
            raise
        try:
            size_bytes = await asyncio.to_thread(_unpack_into, part, place)
        except ArchiveRefused as error:
            raise CannotStart(f"bundle {digest}: {error}") from None
        except OSError as error:
            raise Unavailable(f"bundle {digest} cannot be unpacked: {error}") from None
        finally:
            part.unlink(missing_ok=True)
        for oldest in self._kept.evict(more_bytes=size_bytes):
            await self._remove(oldest)
        self._kept.add(digest, size_bytes=size_bytes)

    # --- the folder ---------------------------------------------------------------------------

    async def _remove(self, digest: Digest) -> None:
        """Move it away first: it may be wanted, and unpacked, again while it is removed."""
        self._unproven.pop(digest, None)
        place = self._root / digest
        with contextlib.suppress(FileNotFoundError):  # somebody else was quicker
            gone = place.rename(place.with_suffix(".gone"))
            await asyncio.to_thread(remove_tree, gone)

    def _load(self) -> None:
        """Take over what an earlier life unpacked; remove what it left unfinished."""
        for path in self._root.iterdir():
            size, _, seal = _read_seal(path).partition(" ")
            if is_digest(path.name) and size.isdigit() and is_digest(seal):
                self._kept.add(Digest(path.name), size_bytes=int(size))
                self._unproven[Digest(path.name)] = seal
            elif path.is_dir():
                remove_tree(path)
            elif path.suffix != ".part":
                path.unlink()


def _unpack_into(archive: Path, place: Path) -> int:
    """Unpack beside the final place and move it there whole, so that a kill leaves no half of it."""
    fresh = place.with_suffix(".new")
    remove_tree(fresh)
    files = fresh / _FILES
    fresh.mkdir(parents=True)
    try:
        size_bytes = _unpack_to(archive, files)
    except (ArchiveRefused, OSError):
        remove_tree(fresh)
        raise
    (fresh / _SEAL).write_text(f"{size_bytes} {_digest_of(files)}")
    fresh.replace(place)
    return size_bytes


def _unpack_to(archive: Path, files: Path) -> int:
    with archive.open("rb") as file:
        head = file.read(INDEX_BYTES_MAX + 1)
    if is_index(head):
        return files.write_bytes(head)
    files.mkdir()
    size_bytes = unpack(archive, files)
    _make_read_only(files)
    return size_bytes


def _digest_of(files: Path) -> str:
    return sha256_of(files) if files.is_file() else digest_of_tree(files)


def _make_read_only(root: Path) -> None:
    for entry in below(root):
        if entry.is_file(follow_symlinks=False):
            Path(entry.path).chmod(entry.stat(follow_symlinks=False).st_mode & 0o555)


def _read_seal(folder: Path) -> str:
    try:
        return (folder / _SEAL).read_text(errors="replace")
    except OSError:
        return ""


def _is_sealed(files: Path, seal: str) -> bool:
    try:
        return _digest_of(files) == seal
    except OSError:
        return False
