"""Small uploads that wait at the same time are sent together, and fail alone."""

from __future__ import annotations

import asyncio
from pathlib import Path

from titan.errors import Conflict, Unavailable
from titan.exec.blobs.master_links import UploadGroups
from titan.limits import BLOB_GROUP_BYTES_MAX, BLOB_SMALL_BYTES


class Cluster:
    def __init__(self, error=None):
        self.groups, self.alone, self.error = [], [], error
        self.is_open = asyncio.Event()
        self.uploads = UploadGroups(self._send)

    async def _send(self, files):
        self.groups.append(list(files))
        await self.is_open.wait()
        if self.error:
            raise self.error
        return files.keys() - {"known"}

    def upload(self, name, size=10):
        async def alone():
            self.alone.append(name)
            await self.is_open.wait()
            if name == "bad":
                raise Conflict("it changed")
            return size

        return asyncio.create_task(self.uploads.upload(name, Path(name), size, alone=alone))


async def test_only_the_first_upload_goes_alone_and_a_cancelled_one_is_left_out() -> None:
    cluster, full = Cluster(), BLOB_GROUP_BYTES_MAX // BLOB_SMALL_BYTES
    tasks = [cluster.upload(str(n), BLOB_SMALL_BYTES) for n in range(1 + 2 * full)]
    cancelled, known = cluster.upload("cancelled"), cluster.upload("known")
    while len(cluster.groups) < 2:
        await asyncio.sleep(0)
    cancelled.cancel()
    cluster.is_open.set()
    assert await asyncio.gather(*tasks, known) == [BLOB_SMALL_BYTES] * len(tasks) + [0]
    assert cluster.alone == ["0"]
    assert [len(group) for group in cluster.groups] == [full, full, 1]


async def test_after_a_failed_group_each_upload_gets_its_own_result() -> None:
    cluster = Cluster(Unavailable("the master has gone"))
    tasks = [cluster.upload(name) for name in ("first", "bad", "good")]
    asyncio.get_running_loop().call_soon(cluster.is_open.set)
    first, bad, good = await asyncio.gather(*tasks, return_exceptions=True)
    assert (first, type(bad), good) == (10, Conflict, 10)
    assert cluster.groups == [["bad", "good"]]
