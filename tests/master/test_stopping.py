"""A master that is told to stop does so soon, whoever still listens to it."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import socket
from pathlib import Path

import aiohttp
import pytest

from tests.master.one_master import one_master
from titan.config import split_address
from titan.wire.endpoint import listen


async def test_an_open_page_does_not_keep_a_master_from_stopping(tmp_path: Path) -> None:
    async with aiohttp.ClientSession() as session, one_master(tmp_path / "m") as master:
        page = await session.get(f"http://{master.config.http}/api/v1/stream?runs=true")
        assert (await page.content.readline()).startswith(b"event: ")
        master.stop.set()
        rest = await page.content.read()  # the stream ends by itself, so the page goes elsewhere
        assert not rest or rest.endswith(b"\n\n")


@pytest.mark.parametrize("iterations", range(5))
async def test_a_listener_that_closes_while_it_accepts_leaves_no_socket(iterations):
    loop = asyncio.get_running_loop()
    listener = await listen("127.0.0.1:0", None)
    with socket.create_connection(split_address(listener.address)) as caller:
        caller.setblocking(False)
        for _ in range(iterations):
            await asyncio.sleep(0)
        listener.close()
        with contextlib.suppress(ConnectionResetError):
            assert await asyncio.wait_for(loop.sock_recv(caller, 1), 30) == b""
    await listener.wait_closed()
    gc.collect()  # warns of an open socket, and warnings are errors
