"""Leader services for object storage: health checks, garbage collection, and moving blobs."""

from __future__ import annotations

import asyncio
import logging
import random
import re
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from typing import Final

from titan import limits
from titan.api.objects import (
    DropStore,
    ExpireUploads,
    NoteDamagedObject,
    NoteObjectsDeleted,
    NoteStoreHealth,
)
from titan.errors import TitanError
from titan.fsm.files.objects import is_unused, must_move, store_for
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Blob
from titan.fsm.state.objects import ObjectStore
from titan.ids import Digest
from titan.master.blobs.keeper import BlobKeeper
from titan.master.leader.services import LeaderService
from titan.master.objects.bucket import Bucket
from titan.master.objects.probing import MARKER, check_marker, list_keys, mark
from titan.master.objects.storage import ObjectStorage
from titan.spec.objects import began_ms, object_key
from titan.wire.object_http import StoreRefused

log = logging.getLogger(__name__)

_KEY: Final = re.compile(r"([0-9a-f]{64})-([0-9]{1,16}-[0-9a-f]{32})(\.[0-9]+)?")
_BATCH: Final = 256  # deletions per command
_SCAN_STEP: Final = 2048  # blobs to look at before other tasks get a turn


@dataclass
class ObjectCollector(LeaderService):
    """Checks each store's health and deletes its unused objects, in one task per store."""

    objects: ObjectStorage
    now_ms: Callable[[], int]
    period_s = 1.0
    _checked_ms: dict[str, int] = field(default_factory=dict, init=False)
    _written_ms: dict[str, int] = field(default_factory=dict, init=False)
    _swept_ms: dict[str, int] = field(default_factory=dict, init=False)

    async def tick(self) -> None:
        """Start a task for each store, so that one that hangs does not delay the others."""
        for store in self.term.state.object_stores.values():
            if store.id not in self.tasks:
                self.spawn(store.id, self._tend(store))

    async def _tend(self, store: ObjectStore) -> None:
        period_ms = limits.OBJECT_RECHECK_MS if store.problem else limits.OBJECT_CHECK_MS
        is_check_due = self.now_ms() >= self._checked_ms.get(store.id, 0) + period_ms
        if store.problem and not is_check_due:
            return
        is_retired, problem = is_check_due and is_unused(self.term.state, store), ""
        try:
            bucket = await self.objects.bucket(store.bucket, store.id)
            if is_retired:
                await self._retire(store, bucket)
                return
            if is_check_due and store.is_detached:
                await list_keys(self.objects, bucket, after=MARKER)
            elif is_check_due:
                await self._check(store, bucket)
            await self._delete_garbage(bucket)
            if self.now_ms() >= self._swept_ms.get(store.id, 0) + limits.OBJECT_SWEEP_MS:
                await self._sweep(store, bucket, self.now_ms() - limits.OBJECT_UPLOAD_MS)
        except TitanError as error:
            problem = str(error)[: limits.NOTICE_CHARS_MAX]
        finally:
            if is_check_due:
                self._checked_ms[store.id] = self.now_ms()
        if problem and is_retired and not self._has_recent_garbage(store):
            log.warning("%s/%s may keep unused objects: %s", store.bucket.url, store.id, problem)
            await self.commit(DropStore(store=store.id))
        elif problem != store.problem:
            log.warning("object storage %s: %s", store.bucket.url, problem or "available again")
            await self.commit(NoteStoreHealth(store=store.id, problem=problem))

    async def _check(self, store: ObjectStore, bucket: Bucket) -> None:
        """Check a store's health. Only a write ends a problem, which may concern writes alone."""
        written_ms = self._written_ms.setdefault(store.id, self.now_ms())
        if store.problem or self.now_ms() >= written_ms + limits.OBJECT_WRITE_CHECK_MS:
            await mark(self.objects, bucket)
            self._written_ms[store.id] = self.now_ms()
        else:
            await check_marker(self.objects, bucket)

    def _has_recent_garbage(self, store: ObjectStore) -> bool:
        since_ms, rows = self.now_ms() - limits.OBJECT_ABANDON_MS, self.term.state.object_garbage
        return any(one.store == store.id and one.at_ms > since_ms for one in rows.values())

    async def _retire(self, store: ObjectStore, bucket: Bucket) -> None:
        """Drop a store, and only then delete its marker, by which `ProbeBucket` finds it again."""
        await self._sweep(store, bucket, self.now_ms())
        settled = await self.term.propose(DropStore(store=store.id))
        if not isinstance(settled.outcome, Rejected) and not store.is_detached:
            await self._delete(bucket, [MARKER])

    async def _delete_garbage(self, bucket: Bucket) -> None:
        """Delete a batch of unused objects, after a delay that lets readers with a URL finish."""
        due_ms = self.now_ms() - limits.OBJECT_GARBAGE_DELAY_MS
        rows = self.term.state.object_garbage.items()
        due = (
            (name, one) for name, one in rows if one.store == bucket.store and one.at_ms <= due_ms
        )
        if batch := dict(islice(due, _BATCH)):
            keys = [
                object_key(one.digest, name, part=part)
                for name, one in batch.items()
                for part in range(one.parts)
            ]
            await self._delete(bucket, keys)
            await self.term.propose(NoteObjectsDeleted(names=tuple(batch)))

    async def _sweep(self, store: ObjectStore, bucket: Bucket, before_ms: int) -> None:
        """Delete what was uploaded but never published. Keys of any other form are left alone."""
        if store.is_detached:
            return
        await self.term.propose(ExpireUploads(store=store.id, before_ms=before_ms))
        after = ""
        while keys := await list_keys(self.objects, bucket, after=after):
            after = keys[-1]
            await self._delete(bucket, [key for key in keys if self._is_orphan(store, key)])
        self._swept_ms[store.id] = self.now_ms()

    def _is_orphan(self, store: ObjectStore, key: str) -> bool:
        found = _KEY.fullmatch(key)
        if not found or began_ms(found[2]) >= store.expired_ms:
            return False
        blob = self.term.state.blobs.get(Digest(found[1]))
        return blob is None or blob.stored is None or blob.stored.name != found[2]

    async def _delete(self, bucket: Bucket, keys: list[str]) -> None:
        for at in range(0, len(keys), limits.OBJECT_MOVES_AT_ONCE):
            batch = keys[at : at + limits.OBJECT_MOVES_AT_ONCE]
            calls = (self.objects.call(bucket, "DELETE", key) for key in batch)
            for result in await asyncio.gather(*calls, return_exceptions=True):
                is_gone = isinstance(result, StoreRefused) and result.s3_code == "NoSuchKey"
                if isinstance(result, BaseException) and not is_gone:
                    raise result


@dataclass
class DamageChecker(LeaderService):
    """Finds damaged objects that an operator has restored. Reads cost money, so it backs off."""

    objects: ObjectStorage
    period_s = 15.0
    _ticks: dict[str, int] = field(default_factory=dict, init=False)  # by object name

    async def tick(self) -> None:
        """Check an object in its first, second, fourth, … round."""
        state, ticks = self.term.state, self._ticks
        blobs = state.blobs.values() if state.object_stores else ()
        damaged = {one.stored.name: one for one in blobs if one.is_damaged and one.stored}
        self._ticks = {name: ticks.get(name, 0) + 1 for name in damaged}
        for name, blob in damaged.items():
            is_due = self._ticks[name].bit_count() == 1 and blob.stored is not None
            if is_due and await self.objects.is_sound(blob):
                await self.commit(
                    NoteDamagedObject(digest=blob.digest, name=name, is_repaired=True)
                )


@dataclass
class BlobMover(LeaderService):
    """Moves blobs to where they belong: in a migration, and after uploads through a master."""

    objects: ObjectStorage
    blobs: BlobKeeper
    period_s = 1.0
    _scanned_index: int = field(default=-1, init=False)

    async def tick(self) -> None:
        """Look at every blob, unless nothing has changed since all were in place."""
        state = self.term.state
        if not state.object_stores or state.index == self._scanned_index:
            return
        index, waiting, blobs = state.index, [], list(state.blobs.values())
        for at in range(0, len(blobs), _SCAN_STEP):
            waiting += [one for one in blobs[at : at + _SCAN_STEP] if self._is_due(one)]
            await asyncio.sleep(self.period_s / 100)
        if not waiting:
            self._scanned_index = index
        random.shuffle(waiting)  # blobs that always fail must not block the others
        queue, problems = iter(waiting), list[str]()

        async def work() -> None:
            for blob in queue:
                try:
                    if self._is_due(blob):
                        await self._move(blob)
                except TitanError as error:
                    problems.append(f"blob {blob.digest[:12]}…: {error}")
                    if len(problems) >= limits.OBJECT_MOVE_FAILURES_MAX:
                        return

        async with asyncio.TaskGroup() as group:
            for _ in range(limits.OBJECT_MOVES_AT_ONCE):
                group.create_task(work(), name="move blobs")
        if problems:
            log.warning("%d blobs could not be moved; first: %s", len(problems), problems[0])
            await asyncio.sleep(limits.OBJECT_RECHECK_MS / 1000)

    def _is_due(self, blob: Blob) -> bool:
        state = self.term.state
        if state.blobs.get(blob.digest) is not blob or not must_move(state, blob):
            return False
        store = (
            state.object_stores[blob.stored.store] if blob.stored else store_for(state, blob.size)
        )
        return store is not None and not store.problem

    async def _move(self, blob: Blob) -> None:
        if blob.stored is not None:
            async with aclosing(self.objects.read(blob, offset=0, length=0)) as pieces:
                await self.blobs.keep_stream(blob.digest, blob.size, pieces, uploader="")
            return
        ask = partial(self.objects.serve, is_move=True)
        blocks = partial(self._blocks, blob.digest)
        await self.objects.transfers.upload(blob.digest, blob.size, blocks, ask=ask)

    async def _blocks(
        self, digest: Digest, offset: int, end: int, block: int
    ) -> AsyncGenerator[bytes, None]:
        held = bytearray()
        async with aclosing(self.blobs.stream(digest, offset, end - offset)) as pieces:
            async for piece in pieces:
                held += piece
                while len(held) >= block:
                    yield bytes(held[:block])
                    del held[:block]
        if held:
            yield bytes(held)
