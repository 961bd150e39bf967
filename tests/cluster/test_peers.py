"""`titan node --peers a,b,c` is the same line for each master, and needs no other option."""

from __future__ import annotations

import asyncio
import os
import sys
from pathlib import Path

import pytest

from tests.cluster.cluster import quiet_ports, wait_until
from titan.cli.servers import founders
from titan.errors import UserError
from titan.sdk import AsyncClient


@pytest.mark.cluster
@pytest.mark.timeout(180)
async def test_the_same_line_starts_three_masters_and_restarts_them(tmp_path: Path) -> None:
    peers = [f"127.0.0.1:{port}" for port, _ in quiet_ports(3)]
    # Without HTTP, because its default ports are fixed.
    line = [sys.executable, "-m", "titan", "node", "--peers", ",".join(peers), "--http", ""]
    env = {**os.environ, "XDG_DATA_HOME": str(tmp_path)}
    for count in (1, 2):
        masters = [await asyncio.create_subprocess_exec(*line, env=env) for _ in peers]
        try:
            async with AsyncClient(peers, deadline=60) as client:
                assert await client.store.incr("starts") == count
                info = await wait_until(
                    client.cluster.status,
                    lambda info: all(one.role != "down" for one in info.masters),
                    timeout_s=60,
                )
                assert sorted(one.address for one in info.masters) == sorted(peers)
        finally:
            for master in masters:
                if master.returncode is None:
                    master.terminate()
                await master.wait()


@pytest.fixture
def machine_b(monkeypatch: pytest.MonkeyPatch) -> dict[str, list[str]]:
    own = {"b": ["10.0.0.2"], "127.0.0.1": ["127.0.0.1"]}
    monkeypatch.setattr(founders, "_own_ips", lambda host: own.get(host, []))
    return own


def test_each_machine_takes_its_own_entry(machine_b: dict[str, list[str]]) -> None:
    peers = ("a:9090", "b:9090", "c:7")
    assert founders.own_address(peers, has_data=True, say=print) == "b:9090"
    assert founders.http_port_of("b:9090", peers=peers) == 9080
    with pytest.raises(UserError, match="none of --peers"):
        founders.own_address(("a:1", "c:1"), has_data=False, say=print)


def test_a_name_that_is_loopback_here_needs_a_bind_address(machine_b: dict[str, list[str]]) -> None:
    founders.check_reachable("b:1")
    machine_b["b"] = ["127.0.1.1"]
    with pytest.raises(UserError, match="cannot connect"):
        founders.check_reachable("b:1")


@pytest.mark.usefixtures("machine_b")
def test_masters_of_one_machine_get_other_http_ports_and_no_foreign_data() -> None:
    peers = ("127.0.0.1:9081", "127.0.0.1:7002", "127.0.0.1:7003")
    assert [founders.http_port_of(one, peers=peers) for one in peers] == [9080, 9082, 9083]
    with pytest.raises(UserError, match="several of --peers"):
        founders.own_address(peers, has_data=True, say=print)
