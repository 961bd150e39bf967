"""A port that closes leaves nobody waiting."""

import asyncio
import contextlib
import gc
import socket
import ssl
import time

import pytest
import uvloop

from titan.config import split_address
from titan.wire.endpoint import (
    HANDSHAKES_AT_ONCE,
    HANDSHAKES_PER_TURN,
    SEGMENT_BYTES_MAX,
    Door,
    listen,
)


@pytest.mark.parametrize("turns", range(6))
async def test_whoever_has_not_spoken_yet_is_closed_with_the_door(turns, caplog):
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    door = Door(asyncio.Protocol, tls=tls, has_room=lambda _: True)
    port = door.open("127.0.0.1", 0, backlog=1)
    await asyncio.sleep(0)
    with socket.create_connection(("127.0.0.1", port)) as caller:
        caller.setblocking(False)
        for _ in range(turns):
            await asyncio.sleep(0)
        door.close()
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.wait_for(asyncio.get_running_loop().sock_recv(caller, 1), 2) == b""
    gc.collect(1)  # warns of a socket that was only dropped
    assert not caplog.records


async def test_an_accepted_connection_sends_small_writes_without_delay():
    made = asyncio.get_running_loop().create_future()

    class Noting(asyncio.Protocol):
        def connection_made(self, transport):
            made.set_result(transport)

    door = Door(Noting, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), has_room=lambda _: True)
    with socket.create_connection(("127.0.0.1", door.open("127.0.0.1", 0, backlog=1))) as caller:
        caller.send(b"x")
        transport = await asyncio.wait_for(made, 5)
        option = transport.get_extra_info("socket").getsockopt(
            socket.IPPROTO_TCP, socket.TCP_NODELAY
        )
        transport.close()
        door.close()
    assert option


def test_a_crowd_is_accepted_in_a_few_turns_of_the_loop():
    async def count_turns():
        listener, turns = await listen("127.0.0.1:0", None), 0
        with contextlib.ExitStack() as callers:
            for _ in range(100):
                caller = socket.create_connection(split_address(listener.address))
                callers.enter_context(caller).send(b"\0")
            while len(listener.connections) < 100:
                turns += 1
                await asyncio.sleep(0)
            listener.close()
            await listener.wait_closed()
        return turns

    assert uvloop.run(count_turns()) < 25


async def test_a_plain_listener_binds_every_address_of_its_host(monkeypatch):
    hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.1"]
    found = [(socket.AF_INET, socket.SOCK_STREAM, 0, "", (host, 0)) for host in hosts]
    with monkeypatch.context() as patch:
        patch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        listener = await listen("localhost:0", None)
    with contextlib.closing(listener), contextlib.ExitStack() as callers:
        for host in hosts:
            caller = socket.create_connection((host, split_address(listener.address)[1]))
            callers.enter_context(caller).send(b"\0")
        async with asyncio.timeout(30):
            while len(listener.connections) < len(hosts):
                await asyncio.sleep(0)
    await listener.wait_closed()


async def test_the_newest_callers_of_a_crowd_get_their_tls_handshakes_first(monkeypatch):
    served = []

    async def handshake(_factory, came, **_):
        served.append(came.recv(2)[1])
        came.close()

    monkeypatch.setattr(asyncio.get_running_loop(), "connect_accepted_socket", handshake)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    door = Door(asyncio.Protocol, tls=tls, has_room=lambda _: True)
    port = door.open("127.0.0.1", 0, backlog=100)
    with contextlib.closing(door), contextlib.ExitStack() as callers:
        for number in range(60):
            caller = callers.enter_context(socket.create_connection(("127.0.0.1", port)))
            caller.send(bytes([0x16, number]))
        caller.close()  # The last caller gives up, and must cost no handshake.
        while (before := len(served)) < 59:
            await asyncio.sleep(0)
            assert len(served) - before <= HANDSHAKES_PER_TURN
    assert served.index(58) < served.index(10)
    assert 59 not in served


@pytest.mark.parametrize("new_loop", [asyncio.SelectorEventLoop, uvloop.new_event_loop])
def test_a_handshake_that_times_out_during_a_stall_ends_cleanly(new_loop, monkeypatch, caplog):
    monkeypatch.setattr("titan.wire.endpoint.HELLO_TIMEOUT_S", 0.05)

    def stall():
        time.sleep(0.06)
        return asyncio.Protocol()

    async def call():
        door = Door(stall, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), has_room=lambda _: True)
        address = "127.0.0.1", door.open("127.0.0.1", 0, backlog=1)
        with contextlib.closing(door), socket.create_connection(address) as caller:
            caller.send(b"\x16")
            caller.setblocking(False)
            async with asyncio.timeout(30):
                with contextlib.suppress(ConnectionResetError):
                    assert await asyncio.get_running_loop().sock_recv(caller, 1) == b""

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(call())
    gc.collect(1)  # warns of a transport that was only dropped
    assert not caplog.records


@pytest.mark.parametrize(("wait_s", "admitted"), [(3600, HANDSHAKES_AT_ONCE), (0.001, 20)])
async def test_unfinished_handshakes_delay_further_ones_only_briefly(monkeypatch, wait_s, admitted):
    begun = asyncio.Queue()

    async def handshake(_factory, came, **_):
        with came:
            begun.put_nowait(came)
            await asyncio.Event().wait()

    monkeypatch.setattr("titan.wire.endpoint._HANDSHAKE_WAIT_S", wait_s)
    monkeypatch.setattr(asyncio.get_running_loop(), "connect_accepted_socket", handshake)
    door = Door(
        asyncio.Protocol, tls=ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), has_room=lambda _: True
    )
    port = door.open("127.0.0.1", 0, backlog=100)
    with contextlib.closing(door), contextlib.ExitStack() as callers:
        for _ in range(20):
            callers.enter_context(socket.create_connection(("127.0.0.1", port))).send(b"\x16")
        for _ in range(admitted):
            await begun.get()
        for _ in range(50):
            await asyncio.sleep(0)
        assert begun.empty()


async def test_a_loopback_segment_is_smaller_than_any_usual_window():
    door = Door(asyncio.Protocol, tls=None, has_room=lambda _: True)
    address = "127.0.0.1", door.open("127.0.0.1", 0, backlog=1)
    with contextlib.closing(door), socket.create_connection(address) as caller:
        assert caller.getsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG) <= SEGMENT_BYTES_MAX
