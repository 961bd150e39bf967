"""Writes take effect once, whatever happens to connections and leaders."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from tests.sdk.fake_cluster import FakeCluster
from titan.cli import ask
from titan.common.polling import Poll
from titan.errors import Conflict, ProtocolError, Unavailable, UnknownOutcome
from titan.sdk import AsyncClient
from titan.sdk.transport import dials, retry
from titan.wire.connection import Connection
from titan.wire.endpoint import dial
from titan.wire.session import ClientSession

Make = Callable[..., Awaitable[FakeCluster]]


@pytest.mark.parametrize("seed", range(4))
async def test_every_increment_counts_once_through_cuts_and_failovers(
    make_cluster: Make, seed: int
) -> None:
    cluster = await make_cluster(masters=3, fault_rate=0.25, seed=seed)
    async with AsyncClient(cluster.addresses) as client:

        async def count(number: int) -> list[int]:
            return [await client.store.incr(f"k{number % 3}") for _ in range(8)]

        answers = await asyncio.gather(*(count(number) for number in range(6)))
    state = cluster.machine.state
    assert [state.kv[f"k{number}"].value for number in range(3)] == [b"16"] * 3
    for key in range(3):  # every answer was given once, in order for each writer
        given = [*answers[key], *answers[key + 3]]
        assert sorted(given) == list(range(1, 17))
        assert answers[key] == sorted(answers[key])
    assert len(cluster.faults) >= 4, f"the faults did not happen: {cluster.faults}"


async def test_a_write_that_was_taken_before_the_cut_is_answered_and_not_repeated(
    make_cluster: Make,
) -> None:
    cluster = await make_cluster()
    planned = ["cut_after", "cut_before", "unknown_after", ""]
    cluster.draw_fault = lambda: planned.pop(0)  # type: ignore[method-assign]
    async with AsyncClient(cluster.addresses) as client:
        assert await client.store.incr("k") == 1
    assert planned == []
    assert cluster.machine.state.kv["k"].value == b"1"


@pytest.fixture
def one_try(monkeypatch: pytest.MonkeyPatch) -> None:
    """The first pause is longer than any deadline, which may then be longer than a busy machine needs."""
    monkeypatch.setattr(retry, "CLIENT_BACKOFF_MS", 3_600_000)
    monkeypatch.setattr(retry, "CLIENT_BACKOFF_CAP_MS", 3_600_000)


@pytest.mark.usefixtures("one_try")
async def test_a_write_whose_fate_is_unknown_at_the_deadline_says_so(make_cluster: Make) -> None:
    cluster = await make_cluster()
    cluster.draw_fault = lambda: "cut_after"  # type: ignore[method-assign]
    async with AsyncClient(cluster.addresses) as client:
        with pytest.raises(UnknownOutcome, match="may have taken effect"):
            await client.store.incr("k")


@pytest.mark.usefixtures("one_try")
async def test_a_write_that_no_master_took_is_unavailable(make_cluster: Make) -> None:
    cluster = await make_cluster()
    cluster.draw_fault = lambda: "unavailable"  # type: ignore[method-assign]
    async with AsyncClient(cluster.addresses) as client:
        with pytest.raises(Unavailable, match="election"):
            await client.store.incr("k")
    await cluster.stop()
    async with AsyncClient(cluster.addresses) as client:
        with pytest.raises(Unavailable, match="no master could be reached"):
            await client.store.incr("k")


async def test_one_master_is_enough_to_learn_all_and_to_survive_its_loss(
    make_cluster: Make,
) -> None:
    cluster = await make_cluster(masters=3)
    cluster.leader = 2
    async with AsyncClient(cluster.masters[0].address) as client:
        assert await client.store.incr("k") == 1
        assert set(client._session.transport.masters) == set(cluster.addresses.split(","))
        await cluster.masters[0].stop()
        await cluster.masters[2].stop()
        cluster.leader = 1
        assert await client.store.incr("k") == 2


async def _address(connection: Connection, _left_s: float) -> str:
    return connection.remote


@pytest.mark.parametrize("cluster_id", ["k", ""], ids=["cut off", "wiped"])
async def test_a_master_without_a_quorum_does_not_hold_up_a_new_client(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch, cluster_id: str
) -> None:
    cluster = await make_cluster(masters=3)
    cluster.leader, (alone, *others) = 2, cluster.addresses.split(",")

    async def greeted(address: str, *rest: Any, **options: Any) -> Connection:
        connection = await dial(address, *rest, **options)
        if address == alone:
            connection.welcome = replace(
                connection.welcome, cluster_id=cluster_id, leader="", unreached=tuple(others)
            )
        return connection

    monkeypatch.setattr(retry, "dial", greeted)
    async with AsyncClient(cluster.addresses) as client:
        assert await client._session.transport.retry(_address) == cluster.masters[2].address


async def test_the_leader_is_dialled_while_a_follower_is_slow_to_answer(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = await make_cluster(masters=3)
    cluster.leader, dialled, all_dialled = 2, [], asyncio.Event()

    async def distant(address: str, *rest: Any, **options: Any) -> Connection:
        dialled.append(address)
        if len(dialled) == 3:
            all_dialled.set()
        await all_dialled.wait()
        return await dial(address, *rest, **options)

    monkeypatch.setattr(retry, "dial", distant)
    async with AsyncClient(cluster.addresses, deadline=10) as client:
        assert await client._session.transport.retry(_address) == cluster.masters[2].address
    assert dialled == cluster.addresses.split(",")


@pytest.mark.parametrize(("delays_s", "chosen"), [((1, 1), 0), ((60, 0), 1)])
async def test_a_master_is_given_up_early_only_if_another_is_much_faster(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch, delays_s: tuple[int, int], chosen: int
) -> None:
    cluster = await make_cluster(masters=2)
    addresses = cluster.addresses.split(",")

    async def distant(address: str, *rest: Any, **options: Any) -> Connection:
        await asyncio.sleep(delays_s[addresses.index(address)])
        return await dial(address, *rest, **options)

    monkeypatch.setattr(retry, "dial", distant)
    monkeypatch.setattr(dials, "PATIENCE_S", 0.1)
    async with AsyncClient(addresses) as client:
        assert await client._session.transport.retry(_address) == addresses[chosen]


async def test_a_command_dials_while_it_knocks_and_outlasts_silence(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = await make_cluster()
    listener = cluster.masters[0]._listener
    assert listener is not None

    async def unanswered(*_: object) -> None:
        await Poll(0.01, timeout_s=10).until(lambda: bool(listener.connections))
        assert listener.connections
        raise TimeoutError

    monkeypatch.setattr(asyncio, "open_connection", unanswered)
    monkeypatch.setattr(ask, "KNOCK_TIMEOUT_S", 30)
    count = ask.with_client(lambda client: client.store.incr("k"), masters=(cluster.addresses,))
    assert await count == 1


async def test_an_upload_that_has_outlived_its_deadline_goes_on_after_a_break(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    cluster = await make_cluster()
    spent_s = []

    def cut_once() -> str:
        spent_s.append(3600)
        return "cut" if len(spent_s) == 1 else ""

    clock = SimpleNamespace(monotonic=lambda: time.monotonic() + sum(spent_s[:1]))
    monkeypatch.setattr(retry, "time", clock)
    cluster.draw_fault = cut_once  # type: ignore[method-assign]
    (tmp_path / "file").write_bytes(b"x")
    async with AsyncClient(cluster.addresses) as client:
        await client._session.blobs.put_file(tmp_path / "file")
    assert (len(spent_s), list(cluster.blobs.values())) == (2, [b"x"])


async def test_a_closed_client_refuses_to_be_used(make_cluster: Make) -> None:
    cluster = await make_cluster()
    client = AsyncClient(cluster.addresses)
    await client.close()
    with pytest.raises(ProtocolError, match="closed"):
        await client.store.incr("k")


async def test_writes_inside_a_task_are_fenced(
    make_cluster: Make, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = await make_cluster()
    monkeypatch.setenv("TITAN_ATTEMPT", "77")
    async with AsyncClient(cluster.addresses) as client:
        with pytest.raises(Conflict) as refused:
            await client.store.set("k", "v")
    assert refused.value.reason == "attempt_not_live"
    assert "replaced" in refused.value.hint


async def test_the_floor_never_passes_a_request_that_is_outstanding() -> None:
    session = ClientSession()
    async with contextlib.AsyncExitStack() as first:
        assert await first.enter_async_context(session.request()) == 1
        async with session.request() as second:
            assert (second, session.floor) == (2, 1)
        assert session.floor == 1
    assert session.floor == 3


async def test_no_more_requests_are_outstanding_than_the_cluster_remembers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("titan.wire.session.SESSION_RESULTS_MAX", 2)
    session = ClientSession()
    drawn: list[int] = []
    release = asyncio.Event()

    async def hold() -> None:
        async with session.request() as number:
            drawn.append(number)
            await release.wait()

    holders = [asyncio.create_task(hold()) for _ in range(4)]
    for _ in range(10):
        await asyncio.sleep(0)
    assert drawn == [1, 2]
    release.set()
    await asyncio.gather(*holders)
    assert sorted(drawn) == [1, 2, 3, 4]


async def test_a_freed_number_goes_to_one_waiter_and_is_not_lost_when_that_is_cancelled(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("titan.wire.session.SESSION_RESULTS_MAX", 1)
    session = ClientSession()

    async def write() -> int:
        async with session.request() as number:
            return number

    async with session.request():
        early, late, *others = [asyncio.create_task(write()) for _ in range(5)]
        await asyncio.sleep(0)
        early.cancel()
    assert len(session._waiting) == len(others)
    late.cancel()
    assert await asyncio.gather(*others) == [3, 4, 5]
    assert session.floor == 6
