"""LangGraph's conformance suite passes through the loss of the leader."""

import asyncio
import uuid
from collections.abc import AsyncIterator
from pathlib import Path

from langgraph.checkpoint.conformance import checkpointer_test, validate

from tests.cluster.cluster import Cluster, running, wait_until
from titan.integrations.langgraph import TitanSaver
from titan.sdk import TitanClient


async def test_the_conformance_suite_passes_through_a_failover(tmp_path: Path) -> None:
    async with running(Cluster(tmp_path / "data", masters=3, workers=0, slots=1)) as cluster:
        with TitanClient(cluster.addresses) as client:

            @checkpointer_test(name="TitanSaver")
            async def saver() -> AsyncIterator[TitanSaver]:
                yield TitanSaver(client, prefix=uuid.uuid4().hex)

            suite = asyncio.create_task(validate(saver))
            await wait_until(lambda: asyncio.to_thread(client.store.list), bool, timeout_s=30)
            await cluster.kill_leader()
            assert not suite.done()
            results = (await suite).results.values()
    assert [failure for one in results for failure in one.failures] == []
    assert all(one.passed for one in results)
