"""The simulated network behaves like TCP where it matters, under the product's own wire."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Coroutine
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.sim.loop import Life, SimLoop
from tests.sim.network import Network
from tests.sim.tls import SimDoor
from titan.errors import ConnectionLost, TimedOut
from titan.exec.config import WorkerConfig
from titan.exec.leader.session import LeaderSession
from titan.master.requests.worker_relay import WorkerRelay
from titan.sdk.transport.retry import Transport
from titan.wire.connection import Connection
from titan.wire.endpoint import Listener, dial, listen
from titan.wire.handler import Refusing
from titan.wire.leader_watch import LeaderWatch
from titan.wire.messages import (
    ROLE_CLIENT,
    ROLE_WORKER,
    Heartbeat,
    Hello,
    MasterInfo,
    Message,
    NextHeartbeat,
    Ok,
    Register,
    Registered,
    Welcome,
)


class Server(Refusing):
    """Writes down the notes it gets and answers every call."""

    def __init__(self) -> None:
        self.raw: list[bytes] = []
        self.closed = 0

    def on_raw(self, connection: Connection, payload: bytes) -> None:
        self.raw.append(payload)

    def on_call(self, connection: Connection, message: Message) -> Message:
        return Ok()

    def on_closed(self, connection: Connection) -> None:
        self.closed += 1


class Two:
    """A server on host "s", a client on host "c"."""

    def __init__(self) -> None:
        self.errors: list[Any] = []
        self.loop = SimLoop(on_error=lambda life, context: self.errors.append(context))
        self.network = Network(self.loop, random.Random(1), on_delivery=lambda *_: None)
        self.loop.network = self.network
        self.server, self.client = Life("s", 1), Life("c", 1)
        self.handler = Server()
        self.listener: Listener | None = None

    async def serve(self) -> None:
        welcome = Welcome(cluster_id="", id="s")
        self.listener = await listen("s:1", lambda connection, hello: (welcome, self.handler))

    def run(self, life: Life, work: Coroutine[Any, Any, Any], *, seconds: float = 5.0) -> Any:
        answers: list[Any] = []

        async def capture() -> None:
            try:
                answers.append(await work)
            except Exception as error:
                answers.append(error)

        self.loop.spawn(life, capture(), name="test")
        self.loop.run(self.loop.now + seconds)
        assert not self.errors
        return answers[0] if answers else None

    def connected(self) -> Connection:
        self.run(self.server, self.serve())
        connection = self.run(self.client, self.dial())
        assert isinstance(connection, Connection)
        return connection

    async def dial(self, *, timeout_s: float = 2.0) -> Connection:
        return await dial("s:1", Hello(role=ROLE_CLIENT), Refusing(), timeout_s=timeout_s)


@pytest.fixture
def two(monkeypatch: pytest.MonkeyPatch) -> Two:
    monkeypatch.setattr("titan.wire.endpoint.Door", SimDoor)
    return Two()


async def tell(connection: Connection, *payloads: bytes) -> None:
    for payload in payloads:
        connection.raw(payload)


def test_a_call_is_answered(two: Two) -> None:
    connection = two.connected()
    assert two.run(two.client, connection.call(Ok(), timeout_s=1.0)) == Ok()


def test_nobody_listening_is_told_at_once(two: Two) -> None:
    error = two.run(two.client, two.dial())
    assert isinstance(error, ConnectionLost)
    assert "refused" in str(error)


def test_a_blocked_link_keeps_what_is_sent_and_delivers_it_in_order(two: Two) -> None:
    connection = two.connected()
    two.network.block("c", "s")
    two.run(two.client, tell(connection, *(b"%d" % n for n in range(20))), seconds=0.5)
    assert two.handler.raw == []
    two.network.unblock("c", "s")
    two.loop.run(two.loop.now + 1)
    assert two.handler.raw == [b"%d" % n for n in range(20)]


def test_a_silent_peer_is_given_up_and_a_healed_link_resets_the_rest(two: Two) -> None:
    connection = two.connected()
    two.network.block("s", "c")
    two.loop.run(two.loop.now + 6)
    assert connection.is_closed
    two.network.unblock("s", "c")
    two.loop.run(two.loop.now + 6)
    assert two.handler.closed == 1
    assert not two.network.open


def test_a_connection_attempt_waits_for_a_blocked_link(two: Two) -> None:
    two.run(two.server, two.serve())
    two.network.block("c", "s")
    assert isinstance(two.run(two.client, two.dial(timeout_s=1.0)), TimedOut)
    two.loop.later(0.5, two.network.unblock, "c", "s")
    assert isinstance(two.run(two.client, two.dial(timeout_s=3.0)), Connection)


def test_a_killed_process_is_noticed_and_does_nothing_more(two: Two) -> None:
    connection = two.connected()
    two.loop.kill(two.server)
    two.network.life_ended(two.server, power=False)
    two.loop.run(two.loop.now + 0.1)
    assert connection.is_closed
    assert two.handler.closed == 0


def test_a_machine_without_power_says_nothing(two: Two) -> None:
    connection = two.connected()
    two.loop.kill(two.server)
    two.network.life_ended(two.server, power=True)
    two.network.dark.add("s")
    two.loop.run(two.loop.now + 0.5)
    assert not connection.is_closed
    two.loop.run(two.loop.now + 6)
    assert connection.is_closed


def test_a_paused_process_reads_everything_when_it_goes_on(two: Two) -> None:
    connection = two.connected()
    two.server.is_paused = True
    two.run(two.client, tell(connection, b"a", b"b"), seconds=1.0)
    assert two.handler.raw == []
    two.server.is_paused = False
    two.loop.wake(two.server)
    two.loop.run(two.loop.now + 0.1)
    assert two.handler.raw == [b"a", b"b"]


def test_a_process_that_waits_for_its_disk_is_late_for_everything(two: Two) -> None:
    connection = two.connected()
    answers: list[Message] = []

    async def ask() -> None:
        answers.append(await connection.call(Ok(), timeout_s=None))

    two.loop.busy(two.server, 1.0)
    two.run(two.client, ask(), seconds=0.9)
    assert not answers
    two.loop.run(two.loop.now + 0.2)
    assert answers == [Ok()]


def test_a_stalled_process_does_not_give_up_a_peer_that_has_waited_for_it(two: Two) -> None:
    connection = two.connected()
    connection.patience_s = 60
    two.network.block("c", "s")  # so that the server's watchdog runs before it reads
    two.loop.busy(two.server, 5.0)
    two.loop.later(5.2, two.network.unblock, "c", "s")
    two.loop.run(two.loop.now + 10)
    assert not connection.is_closed


def worker_session() -> tuple[LeaderSession, SimpleNamespace]:
    config = WorkerConfig(masters=("s:1",), data_dir=Path(), advertise="c")
    session = LeaderSession(config, hello=Hello(role=ROLE_WORKER, id="w"))
    owner = SimpleNamespace(
        registration=lambda: Register(
            worker="w",
            incarnation=1,
            name="w",
            slots=1,
            capabilities=(),
            resources={},
            holds=(),
            epoch_seen=0,
            version="",
        ),
        heartbeat=Heartbeat,
        on_registered=lambda _: None,
        on_message=lambda _: None,
    )
    return session, owner


def test_an_idle_worker_is_silent_as_told_until_it_gets_an_order(two: Two) -> None:
    beats, is_idle = [], True

    def on_note(connection: Connection, _message: Message) -> None:
        beats.append(connection)
        if is_idle:
            connection.note(NextHeartbeat(after_ms=5000))
            connection.expect_quiet(5)

    two.handler.on_call = lambda *_: Registered(epoch=1, live=(), heartbeat_ms=1000, masters=())
    two.handler.on_note = on_note
    two.run(two.server, two.serve())
    session, owner = worker_session()
    two.run(two.client, session.run(owner), seconds=0.5)
    segments = two.network.segments
    two.loop.run(two.loop.now + 20)
    assert (len(beats), two.network.segments - segments) == (5, 8)
    is_idle = False
    two.loop.post(two.server, beats[0].note, Ok())
    two.loop.run(two.loop.now + 3)
    assert (len(beats), two.handler.closed) == (8, 0)
    two.loop.post(two.client, session.close)
    two.loop.run(two.loop.now + 2)


@pytest.mark.parametrize("is_frozen", [True, False])
def test_a_suspected_peer_is_given_up_only_if_it_does_not_answer(two: Two, is_frozen: bool) -> None:
    connection = two.connected()
    two.server.is_paused = is_frozen
    two.loop.post(two.client, lambda: connection.close_unless_heard(within_s=0.8))
    two.loop.run(two.loop.now + 1)
    assert connection.is_closed == is_frozen


def test_a_worker_registers_with_a_master_whose_every_turn_takes_seconds(two: Two) -> None:
    two.handler.on_call = lambda *_: Registered(epoch=1, live=(), heartbeat_ms=1000, masters=())
    two.handler.on_note = lambda *_: None
    two.run(two.server, two.serve())
    for turn in range(20):
        two.loop.later(turn * 3.5, two.loop.busy, two.server, 3.4999)
    session, owner = worker_session()
    owner.on_registered = lambda _: session.close()
    assert two.run(two.client, session.run(owner), seconds=60) is None
    assert session.presence.registrations == 1


@pytest.mark.parametrize(
    ("stall_s", "is_replaced", "wanted"),
    [(1, False, (1, False)), (0, False, (0, True)), (1, True, (0, True))],
)
def test_a_follower_waits_for_a_stalling_leader_on_behalf_of_a_worker(
    two: Two, stall_s: float, is_replaced: bool, wanted: tuple[int, bool]
) -> None:
    leader, greetings = Life("t", 1), []
    welcome = Welcome(cluster_id="", id="s", address="s:1", leader="t:1")

    def has_successor() -> bool:
        return is_replaced and two.loop.now > began_s + 2

    def relay(_connection: Connection, hello: Hello) -> tuple[Welcome, WorkerRelay]:
        greetings.append(hello)
        return welcome, WorkerRelay(
            "t:1", hello=hello, blobs=None, stall_s=stall_s, is_replaced=has_successor
        )

    registered = Registered(epoch=1, live=(), heartbeat_ms=1000, masters=())
    two.handler.on_call = lambda *_: asyncio.sleep(9, registered)
    two.handler.on_note = lambda *_: None
    two.run(leader, listen("t:1", lambda *_: (welcome, two.handler)))
    two.run(two.server, listen("s:1", relay))
    began_s = two.loop.now
    two.loop.busy(leader, 9)
    session, owner = worker_session()
    two.run(two.client, session.run(owner), seconds=20)
    assert (session.presence.registrations, len(greetings) > 1) == wanted
    two.loop.post(two.client, session.close)
    two.loop.run(two.loop.now + 5)


@pytest.mark.parametrize("first_leader", ["s:1", ""])  # It may connect during an election.
@pytest.mark.parametrize("successor", ["t:1", "s:1", ""])
def test_a_client_leaves_a_frozen_leader_once_another_master_names_a_successor(
    two: Two, successor: str, first_leader: str
) -> None:
    leader, masters = (
        first_leader,
        tuple(MasterInfo(id="", address=name) for name in ("s:1", "t:1")),
    )

    async def serve(address: str) -> Listener:
        about = {"cluster_id": "c", "id": address, "address": address, "masters": masters}
        return await listen(address, lambda *_: (Welcome(leader=leader, **about), two.handler))

    two.run(two.server, serve("s:1"))
    two.run(Life("t", 1), serve("t:1"))
    transport = Transport(["s:1"], client_id="c")
    assert two.run(two.client, transport.call(Ok()), seconds=0.05) == Ok()
    two.server.is_paused, leader = True, successor
    answer = two.run(two.client, transport.call(Ok()), seconds=1.5)
    assert answer == (Ok() if successor == "t:1" else None)
    two.server.is_paused = False
    two.loop.wake(two.server)
    two.loop.run(two.loop.now + 1)
    two.run(two.client, transport.close())


def test_a_quiet_worker_bears_a_short_stall_before_it_asks_the_followers(two: Two) -> None:
    masters, asked = (MasterInfo(id="", address="t:1"),), []
    welcome = Welcome(cluster_id="", id="s", address="s:1", masters=masters)
    two.run(Life("t", 1), listen("t:1", lambda *_: asked.append(1) or (welcome, Server())))
    connection = two.connected()
    connection.welcome, two.server.is_paused = welcome, True

    async def watch() -> LeaderWatch:
        connection.expect_quiet(5)
        return LeaderWatch(connection, tls=None, on_replaced=lambda _: None)

    watching = two.run(two.client, watch(), seconds=6)
    assert not asked
    two.loop.run(two.loop.now + 0.5)
    assert asked
    two.run(two.client, watching.aclose())


def test_a_spinning_callback_is_an_error(two: Two) -> None:
    async def spin() -> None:
        while True:
            await asyncio.sleep(0)

    two.loop.spawn(two.client, spin(), name="spin")
    with pytest.raises(RuntimeError, match="at one instant"):
        two.loop.run(two.loop.now + 1)
