"""Lists and other replies that are larger than a frame."""

from __future__ import annotations

import aiohttp
import msgspec
import pytest

from tests.cluster.cluster import Cluster
from titan.api.coordination import KvList
from titan.errors import LimitExceeded
from titan.sdk import TitanJob
from titan.wire.messages import Read

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]


async def test_large_replies_arrive_whole_or_fail_loudly(single: Cluster) -> None:
    client, keys = single.client, [f"big/{number:03}" for number in range(140)]
    for key in keys:
        await client.store.set(key, "x" * 128_000)
    assert [one.key for one in await client.store.list("big/")] == keys

    as_released = Read(query=msgspec.msgpack.encode(KvList(prefix="big/")))
    with pytest.raises(LimitExceeded, match="too large"):
        await client._session.transport.call(as_released)

    url = f"http://{(await client.cluster.status()).masters[0].http}/api/v1/store"
    async with aiohttp.ClientSession() as http:
        first = await (await http.get(url)).json()
        rest = await (await http.get(url, params={"after": first["next"]})).json()
    assert ([one["key"] for one in first["items"] + rest["items"]], rest["next"]) == (keys, None)

    wide = TitanJob("wide", command=["echo", "x" * 8000], worker_tags="NOWHERE")
    run = await client.runs.submit_each(wide, range(600))
    await client.runs.cancel(run)
    assert len({job.id async for change in client.runs.watch(run) for job in change.jobs}) == 600
    assert len((await client.runs.graph(run)).jobs) == 600
