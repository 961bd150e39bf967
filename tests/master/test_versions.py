"""The cluster's version rises when the last voter can read it, not before."""

from __future__ import annotations

from typing import Any

import pytest

from tests.master.one_master import one_master
from tests.master.test_leadership import Log, begin, end
from titan.api import commands
from titan.api.cluster import OpenEpoch, RaiseVersion
from titan.api.runs import SubmitRun
from titan.api.security import Bar
from titan.api.upgrades import hold_of
from titan.errors import Conflict
from titan.master.duties.version_upgrade import VersionUpgrade
from titan.master.leader.leadership import raise_to_floor
from titan.master.state.replica import Replica
from titan.sdk import AsyncClient, TitanJob
from titan.wire.floor import FLOOR
from titan.wire.messages import MasterInfo


class Cluster:
    """A leadershiping master with two peers that say what the test wants."""

    addresses = ("b:1", "c:1")
    voters = ("a:1", "b:1", "c:1")

    def __init__(self, **versions: int) -> None:
        self.versions, self.state = versions, Replica().state
        self.proposed: list[object] = []

    @property
    def status(self) -> Cluster:
        return self

    async def propose(self, command: object) -> None:
        self.proposed.append(command)

    async def info(self, address: str) -> MasterInfo:
        version = self.versions.get(address[0])
        if version is None:
            return MasterInfo(id="", address=address)
        return MasterInfo(id="m", address=address, role="follower", version=version)


async def looked(cluster: Any, *, reads: int = 3) -> list[object]:
    upgrade = VersionUpgrade(cluster, cluster, cluster, reads=lambda: reads)
    await upgrade.tick()
    found: list[object] = cluster.proposed
    return found


async def test_the_newest_version_that_all_read_is_proposed() -> None:
    assert await looked(Cluster(b=2, c=3)) == [RaiseVersion(version=2)]
    assert await looked(Cluster(b=4, c=3)) == [RaiseVersion(version=3)]


async def test_one_old_master_holds_the_version() -> None:
    assert await looked(Cluster(b=1, c=3)) == []


async def test_a_leader_that_holds_the_version_keeps_it() -> None:
    assert await looked(Cluster(b=3, c=3), reads=1) == []


async def test_a_silent_voter_holds_the_version() -> None:
    assert await looked(Cluster(b=3)) == []


async def test_a_held_version_refuses_a_new_feature_at_once_and_names_the_master(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(SubmitRun, "since", FLOOR.version + 1)
    async with (
        one_master(tmp_path, http="", holds_version=True) as master,
        AsyncClient([master.config.listen], deadline=10) as client,
    ):
        with pytest.raises(Conflict) as refused:
            await client.runs.submit("new", [TitanJob("a", command="true")])
    assert refused.value.reason == "not_yet"
    assert f"{master.config.listen} without --hold-version" in refused.value.hint


async def test_a_stored_hold_keeps_a_newer_master_at_the_version(tmp_path, monkeypatch):
    async with (
        one_master(tmp_path, http="") as master,
        AsyncClient([master.config.listen], deadline=10) as client,
    ):
        version = await client._session.transport.cluster_version()
        await client._session.write(Bar(holder=hold_of(version)))
        monkeypatch.setattr(commands, "VERSION", version + 1)
        (own,) = (await client.cluster.status()).masters
    assert (own.version, own.supports, own.holds_version) == (version, version + 1, True)


async def test_a_leader_raises_an_old_state_to_the_floor_with_its_first_entry():
    log = Log()
    _, task = await begin(log, epoch=1)
    assert (log.index, log.replica.state.version, log.submitted) == (1, FLOOR.version, [])
    assert raise_to_floor(log.replica.state) == []
    await end(task)


async def test_the_hold_of_an_old_state_moves_to_the_floor():
    log, old = Log(), FLOOR.version - 1
    log.commit(1, OpenEpoch(epoch=1, leader="m:1"), RaiseVersion(version=old))
    log.commit(1, Bar(holder=hold_of(old)))
    _, task = await begin(log, epoch=2)
    state = log.replica.state
    assert (state.version, list(state.trust.barred)) == (FLOOR.version, [hold_of(FLOOR.version)])
    await end(task)


def test_a_full_disk_does_not_keep_a_leader_below_the_floor():
    assert RaiseVersion(version=FLOOR.version).essential_steps() == 1
