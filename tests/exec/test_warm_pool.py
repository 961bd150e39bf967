"""Which of the warden's children are warm Pythons and their blanks, told by a server played by the test."""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Mapping
from types import SimpleNamespace

import pytest

from titan.exec.warden import warm_pool
from titan.exec.warden.main import Warden
from titan.exec.warden.process_table import ProcessTable
from titan.exec.warden.spawn import SpawnOrder
from titan.exec.warden.warm_pool import WarmPool

SERVER, BLANK, STRAY = 4_000_001, 4_000_002, 4_000_003


def test_a_blank_whose_announcement_was_not_read_yet_is_no_stray(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    ends: list[socket.socket] = []

    def spawn(_key: object, fd: int, *, null_fd: int, marks: Mapping[bytes, bytes]) -> int:
        ends.append(socket.socket(fileno=os.dup(fd)))
        return SERVER

    monkeypatch.setattr(warm_pool, "_spawn", spawn)
    pool = WarmPool(select.poll(), null_fd=0)
    order = SpawnOrder(
        1, [b"/usr/bin/python3", b"x.py"], b"/", {}, b"/dev/null", how={"is_script": True}
    )
    assert pool.server_for(order) is None  # it is started, and not waited for
    (server,) = pool._servers.values()
    ends[0].send(b"ready")
    assert server.receive()
    server.refill()
    ends[0].send(b"%d" % BLANK)  # made and announced; the warden has not looked
    served: list[object] = []
    warden = SimpleNamespace(
        _warm=pool,
        _children=SimpleNamespace(read=lambda: [SERVER, BLANK, STRAY]),
        _jobs=ProcessTable(),
        _serve_waiting=served.append,
    )
    assert Warden._strays(warden) == [STRAY]  # type: ignore[arg-type]
    assert served == [server]  # whoever waits for a blank hears of it, since nothing else will tell
    server.close()
    ends[0].close()


def test_no_variable_of_another_user_leads_a_server_to_a_file():
    def key(**env):
        variables = {name.encode(): value.encode() for name, value in env.items()}
        return warm_pool._for_other_users(warm_pool.key_of([b"python"], variables, (b"program",)))

    assert key(HOME="/home/a") == key(HOME="/home/b") != key(TZ="Europe/Paris") is not None
    assert [key(OPENSSL_CONF="own"), key(TZ=":/own"), key(LC_ALL="../own")] == [None] * 3
