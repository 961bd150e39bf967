"""I21: blobs stay readable while they move between the masters and a bucket, which has outages.

Several blobs are uploaded at once, the way a worker does. Draws from a source of its own.
"""

from __future__ import annotations

import asyncio
import hashlib
import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from tests.sim import open_runs
from tests.sim.bucket import SimBucket
from titan import limits
from titan.errors import NotFound, TitanError, UserError
from titan.exec.blobs.master_links import MasterLinks
from titan.fsm.files.objects import must_move
from titan.fsm.state.model import Blob, State
from titan.ids import Digest
from titan.sdk.async_client import AsyncClient
from titan.spec.objects import object_key

if TYPE_CHECKING:
    from tests.sim.world import World

_ORDERS_MAX: Final = 24
_FASTER: Final = {
    "OBJECT_CHECK_MS": 1000, "OBJECT_RECHECK_MS": 300, "OBJECT_GARBAGE_DELAY_MS": 200,
    "OBJECT_SWEEP_MS": 4000, "OBJECT_UPLOAD_MS": 500,
}  # fmt: skip


class Storage:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"storage {world.seed}")
        self.is_on = world.seed >= open_runs.FIRST_SEED and self._rng.random() < 0.4
        self._orders = 0 if self.is_on else _ORDERS_MAX
        self._contents: dict[Digest, bytes] = {}  # of acknowledged uploads
        self._has_bucket = False
        if self.is_on:
            self._bucket = SimBucket(world.loop, self._rng, on_delete=self._on_delete)
            for name, value in _FASTER.items():
                setattr(limits, name, value)

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Now and then: upload, download, switch the location, or take the bucket down."""
        if self._orders >= _ORDERS_MAX or self._rng.random() >= 0.15:
            return
        self._orders += 1
        draw = self._rng.random()
        try:
            if draw < (0.15 if self._has_bucket else 0.4):
                await self._switch(client)
            elif draw < 0.25:
                self._bucket.down_until_s = self._world.loop.now + self._rng.choice((0.2, 1.5))
                self._world.happened("bucket down")
            elif draw < 0.6 or not self._contents:
                await self._upload(name)
            else:
                await self._download(client, self._rng.choice(list(self._contents)))
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} has not used the storage, or does not know: {error}")

    async def _switch(self, client: AsyncClient) -> None:
        migrate = self._rng.random() < 0.7
        if self._has_bucket and self._rng.random() < 0.6:
            await client.cluster.storage.use("masters", migrate=migrate)
            self._has_bucket = False
        else:
            url = f"s3://bucket/{self._rng.choice('ab')}"
            with self._world.expecting(UserError):  # the bucket may fail its check
                await client.cluster.storage.use(url, endpoint="http://s3", migrate=migrate)
                self._has_bucket = True

    async def _upload(self, name: str) -> None:
        world = self._world
        links = MasterLinks(lambda: world.addresses, worker=name, cluster_id="", tls=None)

        async def upload(content: bytes) -> None:
            digest = Digest(hashlib.sha256(content).hexdigest())
            (path := world.folder / digest).write_bytes(content)
            began_ms = world.committed_ms()
            await links.upload(digest, path)
            world.uploads[digest], self._contents[digest] = began_ms, content

        contents = [bytes([self._rng.randrange(16)]) * 9000 for _ in range(5)]
        try:
            for ended in await asyncio.gather(*map(upload, contents), return_exceptions=True):
                if ended is not None:
                    self._world.expect(ended)
        finally:
            links.close()

    async def _download(self, client: AsyncClient, digest: Digest) -> None:
        try:
            content = await client._session.blobs.read(digest)
        except NotFound as error:
            if self._world.committed_ms() < self._world.uploads[digest] + limits.BLOB_LEASE_MS:
                self._world.violate(f"I21 blob {digest[:8]} cannot be read: {error}")
        else:
            if content != self._contents[digest]:
                self._world.violate(f"I21 blob {digest[:8]} was read with other content")

    def _on_delete(self, key: str) -> None:
        masters = [one.master for one in self._world.all_masters if one.master is not None]
        state = max((one.replica.state for one in masters), key=lambda one: one.index)
        if key in self._bucket.objects and "titan-" not in key:
            self._world.happened("object deleted")
        if any(_key_of(state, blob) == key for blob in state.blobs.values() if blob.stored):
            self._world.violate(f"I21 the object {key} is deleted while it is in use")

    def heal(self) -> None:
        """No more outages."""
        if self.is_on:
            self._bucket.down_until_s, self._bucket.loses_replies = 0.0, False

    def waiting(self, state: State) -> str:
        """What has yet to be moved or deleted."""
        if moving := [one.digest[:8] for one in state.blobs.values() if must_move(state, one)]:
            return f"the blobs {moving} are not where they belong"
        if state.object_garbage:
            return f"{len(state.object_garbage)} unused objects are not deleted"
        return next((one.problem for one in state.object_stores.values() if one.problem), "")

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        for blob in state.blobs.values():
            if blob.stored is not None:
                self._world.happened("blob in a bucket")
                content = self._bucket.objects.get(_key_of(state, blob), b"")
                if blob.is_damaged or hashlib.sha256(content).hexdigest() != blob.digest:
                    yield f"I21 the object of blob {blob.digest[:8]} is missing or damaged"


def _key_of(state: State, blob: Blob) -> str:
    store = state.object_stores[blob.stored.store]
    folder = store.bucket.url.removeprefix("s3://bucket/")
    return f"{folder}/{store.id}/{object_key(blob.digest, blob.stored.name)}"
