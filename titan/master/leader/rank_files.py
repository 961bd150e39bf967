"""Merging the artifacts of all ranks into the one manifest that a multi-node job leaves.

The leader does it, because listings are blobs, which the state machine cannot read. Consumers, clients and
the cache then see an ordinary result. Where ranks disagree about a path, every version is kept under
`rank-N/`. The path itself has that of the lowest rank. From edition 2, a job that takes it fails
(`dispatch/orders.py`), as it does among `foreach` instances.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from titan.files.file_metadata import REMOVED, Link, Listing, stored_links
from titan.ids import Digest
from titan.limits import (
    ARTIFACT_FILES_MAX,
    RANK_CLASHES_MAX,
    REPLACES_LISTED_MAX,
)
from titan.master.blobs.keeper import BlobKeeper
from titan.spec.edition_rules import Rule
from titan.spec.globs import LOGS, first_match
from titan.spec.manifest import (
    FileEntry,
    FileMetadata,
    Manifest,
    encode_listing,
    is_listable,
    manifest_of,
)


class _File(NamedTuple):
    rank: int
    entry: FileEntry
    blob: Digest  # holds the content at the entry's offset
    mtime_ns: int
    link: Link | None


class Union(NamedTuple):
    """The files of all ranks by path, and the paths about which they disagree."""

    files: dict[str, _File]
    differing: list[str]
    edition: int
    removed: set[str]  # of the project, by any rank
    replaces: tuple[str, ...]

    @property
    def clashes(self) -> tuple[str, ...]:
        """The paths that no job may take."""
        if Rule.RANK_LOG_CONFLICTS.applies(self.edition):
            return tuple(self.differing)
        refused = self.differing if Rule.RANK_CONFLICTS.applies(self.edition) else ()
        return tuple(path for path in refused if first_match(LOGS, path) is None)


async def union_of(blobs: BlobKeeper, parts: Mapping[int, Manifest], *, edition: int) -> Union:
    """Raises `ValueError` if the files cannot share a folder, and `TitanError`."""
    listings = {rank: await blobs.listing(one) for rank, one in sorted(parts.items())}
    return await asyncio.to_thread(_union, parts, listings, edition)


def _union(
    parts: Mapping[int, Manifest],
    listings: Mapping[int, Listing],
    edition: int,
) -> Union:
    versions: dict[str, list[_File]] = {}
    for rank, (entries, times, links, _) in listings.items():
        for entry in entries:
            path, blob = entry.path, parts[rank].pack or entry.digest
            one = _File(rank, entry, blob, times.get(path, 0), links.get(path))
            versions.setdefault(path, []).append(one)
    removed = {path for one in listings.values() for path in one.removed}
    replaces = sorted({path for one in parts.values() for path in one.replaces})
    union = Union({}, [], edition, removed, tuple(replaces[:REPLACES_LISTED_MAX]))
    for path, found in versions.items():
        if len(found) > 1 and not found[0].rank and listings[0].given.is_untouched(path):
            del found[0]
        first = union.files[path] = found[0]
        if any(one.entry.is_folder != first.entry.is_folder for one in found):
            raise ValueError(f"{path!r} is a file on one rank and a folder on another")
        if any(one.link != first.link for one in found):
            if not all(one.link is None or one.link.has_copy for one in found):
                raise ValueError(f"the link {path!r} differs between ranks")
            union.files[path] = first._replace(link=None)
        if any(one.entry.digest != first.entry.digest for one in found):
            union.differing.append(path)
    union.differing.sort()
    for path in union.differing:
        for one in versions[path]:
            _add_version(union.files, one)
    if len(union.clashes) > RANK_CLASHES_MAX:
        raise ValueError(
            f"ranks wrote different contents to {len(union.clashes)} paths, such as "
            f"{union.clashes[0]!r}; name the files by $NODE_RANK"
        )
    if len(union.files) > ARTIFACT_FILES_MAX:
        raise ValueError(f"more than {ARTIFACT_FILES_MAX} files; put them into an archive")
    return union


def _add_version(files: dict[str, _File], one: _File) -> None:
    path = f"rank-{one.rank}/{one.entry.path}"
    copy = one._replace(entry=replace(one.entry, path=path), link=None)
    wanted = {path: copy}
    while path := path.rpartition("/")[0]:
        wanted[path] = copy._replace(entry=FileEntry(path, Digest(""), 0, 0o755))
    for path, new in wanted.items():
        if files.setdefault(path, new).entry.digest != new.entry.digest:
            raise ValueError(f"ranks wrote different contents to {one.entry.path!r}")


async def store(blobs: BlobKeeper, union: Union) -> Manifest:
    """Publish the blobs that the union needs, and return its manifest. Raises `TitanError`."""
    files = [union.files[path] for path in sorted(union.files)]
    entries = [one.entry for one in files]
    times = tuple(one.mtime_ns for one in files)
    removed = dict.fromkeys(sorted(union.removed - union.files.keys()), REMOVED)
    links = stored_links(removed | {one.entry.path: one.link for one in files if one.link})
    about = FileMetadata(links=await _keep(blobs, msgspec.msgpack.encode(links) if links else b""))
    manifest = replace(manifest_of(entries), clashes=union.clashes, replaces=union.replaces)
    is_packed = any(one.entry.size and one.blob != one.entry.digest for one in files)
    if is_listable(entries) and not is_packed:
        return replace(manifest, metadata=replace(about, times=times))
    pack, starts = await _pack(blobs, [one.blob for one in files if one.entry.digest])
    moved = [replace(one.entry, offset=starts.get(one.blob, 0) + one.entry.offset) for one in files]
    listing = await _keep(blobs, await asyncio.to_thread(encode_listing, moved))
    about = replace(about, times_blob=await _keep(blobs, msgspec.msgpack.encode(times)))
    return replace(manifest, files=(), listing=listing, pack=pack, metadata=about)


async def _keep(blobs: BlobKeeper, data: bytes) -> Digest:
    if not data:
        return Digest("")
    digest = Digest(hashlib.sha256(data).hexdigest())
    await blobs.keep(digest, data)
    return digest


async def _pack(blobs: BlobKeeper, sources: list[Digest]) -> tuple[Digest, dict[Digest, int]]:
    """Publish the concatenation of these blobs. Returns its digest, and where each of them starts.

    They are read twice, so that the pack needs no scratch space outside the blob store.
    """
    starts: dict[Digest, int] = {}
    content, size = hashlib.sha256(), 0

    async def pieces() -> AsyncIterator[bytes]:
        for digest in dict.fromkeys(sources):
            starts.setdefault(digest, size)
            async with aclosing(blobs.stream(digest)) as stream:
                async for piece in stream:
                    yield piece

    async for piece in pieces():
        await asyncio.to_thread(content.update, piece)
        size += len(piece)
    pack = Digest(content.hexdigest())
    await blobs.keep_stream(pack, size, pieces(), uploader="")
    return pack, starts
