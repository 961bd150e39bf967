"""Ports and members of a local cluster, with programs that are not Titan's."""

from __future__ import annotations

import fcntl
import json
import os
import signal
import socket
from collections import deque
from pathlib import Path

import pytest

from titan.cli import local, main
from titan.cli.local import LocalCluster, Member, free_ports, quiet_ports
from titan.cli.servers.up import patience_s, remembered_ports
from titan.errors import UserError


@pytest.fixture(autouse=True)
def _release_ports(monkeypatch):
    """Otherwise no `titan up` would get the usual ports until all tests have ended."""
    monkeypatch.setattr("titan.cli.local._claims", claims := deque())
    yield
    for claim in claims:
        os.close(claim)


def test_taken_ports_are_passed_over() -> None:
    wanted = free_ports(1)[0]
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", wanted[1]))
        taken.listen()
        assert free_ports(1)[0] > wanted


def test_no_port_is_given_twice() -> None:
    for pairs in (free_ports(7), quiet_ports(7)):
        numbers = [port for pair in pairs for port in pair]
        assert len(set(numbers)) == 14


def test_every_master_is_told_of_all(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path, masters=3, workers=2, slots=4)
    assert len(cluster.addresses) == 3
    assert [member.name for member in cluster.members] == [
        "master-1",
        "master-2",
        "master-3",
        "worker-1",
        "worker-2",
    ]


def test_data_remembers_its_ports_and_refuses_another_size(tmp_path: Path) -> None:
    first = remembered_ports(tmp_path, 3)
    assert remembered_ports(tmp_path, 3) == first
    with pytest.raises(UserError, match="a cluster of 3 masters"):
        remembered_ports(tmp_path, 1)


def test_data_says_how_many_masters_it_has(tmp_path: Path) -> None:
    first = remembered_ports(tmp_path, 1)
    assert remembered_ports(tmp_path) == first
    assert len(remembered_ports(tmp_path / "new")) == 3


def test_ports_that_a_power_cut_has_emptied_are_those_of_the_masters(tmp_path: Path) -> None:
    first = remembered_ports(tmp_path, 3)
    for number, (port, _) in enumerate(first, 1):
        (tmp_path / f"master-{number}").mkdir()
        identity = json.dumps({"member_id": "m", "address": f"127.0.0.1:{port}"})
        (tmp_path / f"master-{number}" / "identity.json").write_text(identity)
    (tmp_path / "ports.json").write_text("")
    assert remembered_ports(tmp_path) == first


def test_data_whose_port_is_taken_is_refused(tmp_path: Path) -> None:
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        (tmp_path / "ports.json").write_text(json.dumps([[port, port]]))
        with pytest.raises(UserError, match=f"port {port}"):
            remembered_ports(tmp_path, 1)


def test_a_member_that_ends_by_itself_is_found_with_its_last_words(tmp_path: Path) -> None:
    member = Member("odd", ["--nonsense"], log=tmp_path / "odd.log")
    assert member.exit_code is None
    assert not member.is_alive
    member.start()
    assert member.pid
    member._process.wait(20)  # type: ignore[union-attr]
    assert member.exit_code == 2
    assert "error: " in member.last_words()


def test_a_killed_member_is_gone(tmp_path: Path) -> None:
    member = Member("odd", ["completion", "bash"], log=tmp_path / "odd.log")
    member.start()
    member.send(signal.SIGSTOP)
    member.kill()
    assert not member.is_alive


def test_ports_that_are_asked_for_are_taken_or_refused(tmp_path: Path) -> None:
    (port, http), *_ = quiet_ports(1)
    assert remembered_ports(tmp_path, 1, port=port, http_port=http) == [(port, http)]
    with pytest.raises(UserError, match=f"was created with port {port}"):
        remembered_ports(tmp_path, 1, port=port + 1)
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", port))
        taken.listen()
        with pytest.raises(UserError, match=f"port {port} is in use"):
            remembered_ports(tmp_path / "other", 1, port=port, http_port=http)


def test_up_waits_longer_for_masters_that_have_much_to_load(tmp_path: Path) -> None:
    assert patience_s(tmp_path) == 120
    (tmp_path / "master-1/raft").mkdir(parents=True)
    with (tmp_path / "master-1/raft/snapshot-1.titan").open("wb") as snapshot:
        snapshot.truncate(100_000_000)
    assert patience_s(tmp_path) == 320


def test_a_port_is_not_drawn_again_before_its_owner_listens(monkeypatch):
    taken = {port for pair in quiet_ports(1) for port in pair}
    drawn = iter([*taken, *range(*local.QUIET_PORTS)])
    monkeypatch.setattr(local.random, "randrange", lambda *_: next(drawn))
    assert taken.isdisjoint(quiet_ports(1)[0])


def test_ports_that_a_starting_cluster_has_chosen_are_passed_over(tmp_path: Path) -> None:
    assert remembered_ports(tmp_path / "a", 1) != remembered_ports(tmp_path / "b", 1)


def test_a_second_up_chooses_no_ports_for_the_data_of_a_starting_one(
    tmp_path: Path, capsys
) -> None:
    with (tmp_path / "up.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert main.run(["up", "--data", str(tmp_path)]) == 2
    assert "already running" in capsys.readouterr().err
    assert not (tmp_path / "ports.json").exists()
