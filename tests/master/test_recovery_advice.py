"""What Titan advises after a loss or on a full disk can be followed."""

import shutil
from types import SimpleNamespace

import msgspec

from tests.fsm.driver import MachineDriver
from tests.master.one_master import one_master
from tests.master.problems import HEALTHY, problems_of
from tests.master.test_restored_copy import titan
from titan.api.masters import QUORUM_HINT
from titan.cli.checkup import doctor, masters
from titan.cli.checkup.findings import WRONG, Finding
from titan.cli.checkup.processes import MASTER, Process
from titan.master.peers.forwarding import LeaderForwarding
from titan.sdk import AsyncClient
from titan.wire.own_troubles import OwnTroubles


def full_disk(folder, monkeypatch):
    usage = SimpleNamespace(total=40 << 20, free=3 << 20)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    return OwnTroubles(folder, certificates=tuple).look()


def test_a_small_disk_of_a_worker_has_readable_sizes_and_advice_for_workers(tmp_path, monkeypatch):
    machine = MachineDriver()
    health = {
        machine.join(): SimpleNamespace(troubles=full_disk(tmp_path, monkeypatch), resting="")
    }
    (problem,) = problems_of(machine, workers=lambda: health).look()
    assert "3.0 MiB of 40.0 MiB free" in problem.cause
    assert problem.command[0] == "workers"


def test_doctor_lists_a_full_disk_once(tmp_path, monkeypatch):
    (trouble,) = full_disk(tmp_path, monkeypatch)
    listed = Finding(f"disk {trouble.about}", WRONG, trouble.what, "titan cluster storage")

    async def look(*_, **__):
        return masters.Report([listed], [], [Process(MASTER, tmp_path)])

    monkeypatch.setattr(masters, "look", look)
    monkeypatch.setattr("titan.cli.checkup.processes.running", tuple)
    monkeypatch.setattr("titan.cli.ask.given_masters", lambda: ("127.0.0.1:1",))
    assert [one for one in doctor._look((), "none") if " free" in one.found] == [listed]


def test_a_master_without_a_leader_names_the_recovery_though_its_peers_are_connected():
    status = msgspec.structs.replace(HEALTHY, leader="")
    raft = SimpleNamespace(status=status, on_status=lambda _: None)
    proposer, peers = SimpleNamespace(on_open=lambda _: None), SimpleNamespace(addresses=("m2",))
    forwarding = LeaderForwarding(raft=raft, replica=None, proposer=proposer, peers=peers)
    assert QUORUM_HINT in forwarding._no_leader("no leader is known").hint


async def test_a_restore_without_its_keys_can_be_repeated_with_them(tmp_path):
    key, place = tmp_path / "key", tmp_path / "backups"
    async with one_master(tmp_path / "old") as master, AsyncClient(master.config.listen) as client:
        await client.secrets.set("A", "value")
        await client.cluster.recovery_key.create(key)
        assert (
            await titan("cluster", "backups", "create", "--to", place, at=master.config.listen) == 0
        )
    restore = ("cluster", "restore", place, "--data", tmp_path / "new")
    assert await titan(*restore) == 69
    assert await titan(*restore, "--recovery-key", key) == 0
