"""B6: durable puts of 256 bytes through the network, by number of clients.

One `fdatasync` per round on each of three masters; clients are connections of other processes, each with
one request in flight. Entry at the leader and at a follower.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator, Mapping
from typing import Any

import uvloop

from bench import program, puts
from bench.titan.cluster import bench_cluster, own_tls, versions
from titan.api.commands import encode_command
from titan.api.coordination import KvPut
from titan.ids import new_client_id
from titan.wire.endpoint import dial
from titan.wire.handler import Refusing
from titan.wire.messages import Hello, Write, WriteDone


@contextlib.asynccontextmanager
async def connect(address: str, number: int) -> AsyncIterator[puts.Put]:
    session, requests = new_client_id(), itertools.count(1)
    connection = await dial(address, Hello(role="client", id=session), Refusing(), tls=own_tls())
    command = encode_command(KvPut(key=f"bench/{number}", value=puts.VALUE))

    async def put() -> None:
        request = next(requests)
        write = Write(client=session, request=request, floor=request, command=command)
        done = await connection.call(write, timeout_s=10)
        assert isinstance(done, WriteDone)
        assert not done.rejected, done

    with contextlib.closing(connection):
        yield put


async def durable_puts(sizes: Mapping[str, Any]) -> program.Figures:
    async with bench_cluster(workers=0, is_safe=sizes.get("is_safe", False)) as cluster:
        leader = await cluster.leader()
        follower = next(one for one in cluster.addresses if one != leader)
        addresses = {"leader": leader, "follower": follower}
        return await asyncio.to_thread(puts.measure, connect, addresses, sizes)


if __name__ == "__main__":
    program.main({"B6": lambda sizes: uvloop.run(durable_puts(sizes))}, versions=versions)
