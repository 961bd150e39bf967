"""Storing a split bundle: only the blobs that the cluster lacks. For clients and the HTTP API."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, Protocol

import msgspec

from titan.common import progress
from titan.common.concurrently import each
from titan.errors import Conflict, Unavailable
from titan.ids import Digest
from titan.limits import (
    BLOB_GROUP_BLOBS_MAX,
    BUNDLE_TRANSFERS_AT_ONCE,
    CHANNEL_WINDOW_BYTES,
    ENTRY_BYTES_MAX,
    INDEX_PARTS_MAX,
)
from titan.project.bundle_split import Parts
from titan.spec.blob_index import BlobIndex

_BATCH_BYTES: Final = ENTRY_BYTES_MAX // 2  # which is fewer digests than `INDEX_PARTS_MAX`


class Cluster(Protocol):
    """Where the blobs go."""

    async def missing(self, digests: tuple[Digest, ...]) -> Sequence[Digest]:
        """Those that must be sent. The others get a new lease."""

    async def put(self, blobs: Mapping[Digest, bytes]) -> None:
        """Store one blob, or several that fit into a channel's window together."""

    async def link(self, indexes: tuple[BlobIndex, ...]) -> Sequence[Digest]:
        """Send `LinkBlobs`. Returns the indexes that are incomplete."""


async def store_parts(parts: Parts, cluster: Cluster) -> None:
    """Afterwards the cluster holds every part for as long as it holds the bundle or its times."""
    indexes = (*parts.sections, *parts.roots)
    guessed = _blobs_of([*parts.probably_new, *parts.roots] if parts.probably_new else [])
    asked = dict.fromkeys([*(one.digest for one in indexes), *guessed])
    absent = set(await _missing(list(asked), cluster))
    new = [one for one in indexes if one.digest in absent]
    wanted = _blobs_of(new)
    absent.update(await _missing([one for one in wanted if one not in asked], cluster))
    await _send(parts, [one for one in wanted if one in absent], cluster)
    if not await _link([*new, *(one for one in parts.roots if one not in new)], cluster):
        # An interrupted upload has left an index without its parts.
        await _send(parts, await _missing(_blobs_of(indexes), cluster), cluster)
        if not await _link(indexes, cluster):
            raise Unavailable("parts of the project expired during the upload", hint="try again")


async def _missing(digests: list[Digest], cluster: Cluster) -> list[Digest]:
    missing: list[Digest] = []
    for start in range(0, len(digests), INDEX_PARTS_MAX):
        missing += await cluster.missing(tuple(digests[start : start + INDEX_PARTS_MAX]))
    return missing


def _blobs_of(indexes: Sequence[BlobIndex]) -> list[Digest]:
    return list(dict.fromkeys(digest for one in indexes for digest in (*one.parts, one.digest)))


async def _send(parts: Parts, missing: list[Digest], cluster: Cluster) -> None:
    async def send(group: list[Digest]) -> None:
        await cluster.put(await asyncio.to_thread(lambda: {one: parts.read(one) for one in group}))

    total = sum(parts.sizes[one] for one in missing)
    with progress.shown("Uploading the project", total_bytes=total):
        await each(_groups(missing, parts.sizes), send, at_once=BUNDLE_TRANSFERS_AT_ONCE)


def _groups(digests: list[Digest], sizes: Mapping[Digest, int]) -> list[list[Digest]]:
    """As many as can be sent without waiting for the receiver's credit."""
    groups: list[list[Digest]] = []
    room = 0
    for digest in digests:
        if not groups or sizes[digest] > room or len(groups[-1]) == BLOB_GROUP_BLOBS_MAX:
            groups.append([])
            room = CHANNEL_WINDOW_BYTES
        groups[-1].append(digest)
        room -= sizes[digest]
    return groups


async def _link(indexes: Sequence[BlobIndex], cluster: Cluster) -> bool:
    """Sections must come before the bundle. Returns whether all are complete."""
    try:
        for batch in _batches(indexes):
            if await cluster.link(batch):
                return False
    except Conflict as error:
        if error.reason != "unknown_blob":  # a secure cluster hides a part from this caller
            raise
        return False
    return True


def _batches(indexes: Sequence[BlobIndex]) -> Iterator[tuple[BlobIndex, ...]]:
    batch: list[BlobIndex] = []
    size = 0
    for index in indexes:
        own = len(msgspec.msgpack.encode(index))
        if batch and size + own > _BATCH_BYTES:
            yield tuple(batch)
            batch, size = [], 0
        batch.append(index)
        size += own
    yield tuple(batch)
