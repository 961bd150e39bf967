"""Arguments and results of megabytes on real clusters: byte for byte, and through a failover."""

from __future__ import annotations

import os
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.cluster.cluster import Cluster, running
from tests.cluster.test_functions import many  # noqa: F401  a fixture
from tests.master.stored_blobs import digests_in
from tests.sizes import LONG
from titan.errors import NotFound
from titan.ids import Digest
from titan.sdk import ValueRef, pipeline

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

CALLS = 2000 if LONG else 400
DATA = os.urandom(5 * 2**20)


@pytest.fixture
def large(monkeypatch: pytest.MonkeyPatch) -> Any:
    """The module of the tests' functions, imported from a small project of its own."""
    monkeypatch.syspath_prepend(str(Path(__file__).parent / "functions"))
    import large  # type: ignore[import-not-found]

    yield large
    sys.modules.pop("large", None)


async def test_megabytes_and_many_small_calls_outlive_their_leader(
    narrow: Cluster,
    large: Any,
    many: Any,  # noqa: F811
    tmp_path: Path,
) -> None:
    with pipeline("large") as p:
        first = large.turn(DATA, 1)
        held = large.hold(first, str(tmp_path))
        alone = large.turn_alone(held, 2)
        last = large.turn_pickled(alone, 3)
        same = large.turn(DATA, 4)  # its argument is there already
        # Results of this size share their uploads.
        small = {large.turn(DATA[:200_000], n): n for n in range(5, 25)}
    before = narrow.client.bytes_uploaded
    run = await narrow.client.submit_pipeline(p)
    assert narrow.client.bytes_uploaded - before < len(DATA) + 200_000 + 500_000
    await narrow.wait_until(
        lambda: _names(tmp_path), lambda seen: "started-1" in seen, timeout_s=60
    )
    async with many_calls_count_once(narrow, many):
        await narrow.kill_leader()
        (tmp_path / "go-1").touch()
    expected = large.turned(large.turned(large.turned(DATA, 1) + b"1", 2), 3)
    assert await run.result(last, timeout=90) == expected
    assert await run.result(same, timeout=60) == large.turned(DATA, 4)
    for node, n in small.items():
        assert await run.result(node, timeout=60) == large.turned(DATA[:200_000], n)
    assert await narrow.client.jobs.output(run.id, first.id) is not None
    assert await run.wait(30) == "COMPLETED"
    held = {master.name: digests_in(narrow.data / master.name) for master in narrow.masters}
    for digest in [*p.blobs(), *await _blobs(narrow, run.id)]:
        holders = [name for name, digests in held.items() if digest in digests]
        assert len(holders) >= 2, f"{digest} is on {holders}"


async def test_values_of_every_way_on_one_cluster(shared: Cluster, large: Any) -> None:
    client = shared.client
    call = await client.submit(large.turn_pickled, bytearray(DATA), 7)
    assert await call.result(timeout=60) == large.turned(DATA, 7)
    said = await client.submit(large.put_out, 300_000)
    assert await said.result(timeout=30) == "y" * 300_000
    assert await client.jobs.output(said.id, "put_out") == "y" * 300_000
    parent = await client.submit(large.spread, DATA)
    (child,) = await parent.result(timeout=60)
    assert await client.jobs.result(parent.id, child, 60) == large.turned(DATA, 1)
    await _arrays_and_stored_values(client, large)


async def _arrays_and_stored_values(client: Any, large: Any) -> None:
    array = np.zeros(100_000)
    stored, pickled = await client.put(array), await client.put(array, serializer="pickle")
    array[:] = 10
    with pipeline("arrays") as p:
        expected = {large.bump(stored): 1 for _ in range(3)}  # none sees another's change
        expected[large.bump(array)] = 11
        array[0] = 20
        first = large.bump(array, [stored, array])
        expected[large.bump_alone(first)] = 42
        expected[large.bump_pickled(first, [pickled, stored, array])] = 62
        expected[large.bump_by_value(pickled, more=[array])] = 21
    run = await client.submit_pipeline(p)
    for node, value in expected.items():
        result = await run.result(node, timeout=60)
        assert (result[0], len(result), result.flags.writeable) == (value, len(array), True)
    expired = ValueRef(Digest("0" * 64), 5)
    with pytest.raises(NotFound, match=r"client\.put is not in this cluster"):
        await client.submit(large.bump, expired)


async def _names(folder: Path) -> set[str]:
    return {path.name for path in folder.iterdir()}


async def _blobs(cluster: Cluster, run: str) -> list[str]:
    """The blobs that stand for results of the run."""
    found = await cluster.client._session.result_page(
        run, list(await cluster.jobs(run)), stale=False
    )
    return [view.blob.digest for view in found if view.blob is not None]


@pytest.fixture
async def narrow(tmp_path: Path) -> AsyncIterator[Cluster]:
    """Each slot costs the start of a function process."""
    made = Cluster(tmp_path / "cluster", masters=3, workers=2, slots=4 if LONG else 1)
    async with running(made, has_failed=lambda: True) as ready:
        yield ready


@asynccontextmanager
async def many_calls_count_once(
    narrow: Cluster,
    many: Any,  # noqa: F811
) -> AsyncIterator[None]:
    with pipeline("many") as p:
        squares = [many.square(x) for x in range(CALLS)]
        sums = [many.total(squares[at : at + 100]) for at in range(0, CALLS, 100)]
        whole = many.total(sums)
        for _ in range(50):
            many.count("counted")
    run = await narrow.client.submit_pipeline(p)

    async def ended() -> int:
        return (await narrow.run_view(run.id)).jobs.get("COMPLETED", 0)

    before = await narrow.wait_until(ended, lambda found: found > CALLS // 20, timeout_s=60)
    yield
    assert before < len(p.nodes), "the leader died after the end"
    assert await run.result(whole, timeout=120) == sum(x * x for x in range(CALLS))
    assert await run.wait(60) == "COMPLETED"
    found = await run.results(timeout=60)
    assert [found[node.id] for node in squares] == [x * x for x in range(CALLS)]
    assert await narrow.client.store.get("counted") == "50"
    jobs = await narrow.jobs(run.id)
    ends = [sum(record.exit_code == 0 for record in job.history) for job in jobs.values()]
    assert set(ends) == {1}
