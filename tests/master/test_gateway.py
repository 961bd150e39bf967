"""A request meets an election: it waits, asks again at the new leader, and tells doubt as doubt."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from typing import Any

import msgspec
import pytest

from bench.counts import InstantLog
from titan.api.cluster import AdvanceTime, OpenEpoch
from titan.api.commands import decode_client_command, encode_command
from titan.api.coordination import KvGet, KvPut
from titan.api.pipelines import SavePipeline
from titan.consensus.api import RaftStatus, Role
from titan.errors import (
    AccessDenied,
    ConnectionLost,
    NotLeader,
    TitanError,
    Unavailable,
    UnknownOutcome,
    UserError,
)
from titan.master import gateway, leader_forwarding
from titan.master.gateway import Gateway
from titan.master.leader.proposer import Proposer
from titan.master.leader_forwarding import LeaderForwarding
from titan.master.state.replica import Replica
from titan.master.storage.monitor import StorageMonitor
from titan.wire.messages import Message, PutBlob, Read, ReadDone, Write, WriteDone

WRITE = Write(client="c", request=1, floor=1, command=encode_command(KvPut(key="k", value=b"v")))
READ = Read(query=msgspec.msgpack.encode(KvGet(key="k")))


def follower_of(leader: str) -> RaftStatus:
    return RaftStatus(
        role=Role.FOLLOWER,
        term=1,
        leader=leader,
        is_ready=False,
        commit_index=0,
        applied_index=0,
        last_index=0,
        heard_ms_ago=7,
        peers_up=(),
    )


class Raft:
    def __init__(self, *leaders: str) -> None:
        self.leaders = list(leaders)

    def on_status(self, listener: Callable[[RaftStatus], None]) -> None:
        pass

    @property
    def status(self) -> RaftStatus:
        return follower_of(self.leaders[0])


class Elsewhere:
    """The other masters: each address answers or fails as told; a failure moves the leadership on."""

    def __init__(self, raft: Raft, answers: dict[str, Message | TitanError]) -> None:
        self.raft = raft
        self.answers = answers
        self.asked: list[str] = []
        self.told: list[Message] = []

    def connected(self, address: str) -> None:
        return None

    async def connect(self, address: str) -> Elsewhere:
        self.asked.append(address)
        if isinstance(self.answers[address], NotLeader):
            self._elect()
            raise ConnectionLost
        return self

    async def call(self, message: Message, *, timeout_s: float) -> Message:
        self.told.append(message)
        answer = self.answers[self.asked[-1]]
        if isinstance(answer, TitanError):
            self._elect()
            raise answer
        return answer

    def _elect(self) -> None:
        if len(self.raft.leaders) > 1:
            self.raft.leaders.pop(0)


class NoReign:
    leads = False

    def on_open(self, listener: Any) -> None:
        pass


def gateway_of(raft: Raft, elsewhere: Elsewhere, replica: Any = None) -> Gateway:
    proposer: Any = NoReign()
    return Gateway(
        routes=LeaderForwarding(raft=raft, proposer=proposer, peers=elsewhere),  # type: ignore[arg-type]
        ledger=None,  # type: ignore[arg-type]
        raft=raft,  # type: ignore[arg-type]
        replica=replica or Replica(),
        proposer=proposer,
        peers=elsewhere,  # type: ignore[arg-type]
        blobs=None,  # type: ignore[arg-type]
        logs=None,  # type: ignore[arg-type]
        watches=None,  # type: ignore[arg-type]
        own_info=lambda: None,  # type: ignore[arg-type,return-value]
        members=None,  # type: ignore[arg-type]
        why=None,  # type: ignore[arg-type]
        fleet=None,  # type: ignore[arg-type]
        attention=None,  # type: ignore[arg-type]
        execs=None,  # type: ignore[arg-type]
        environments=None,  # type: ignore[arg-type]
        storage=StorageMonitor(Replica(), memory_bytes=1 << 32, free_disk_bytes=lambda: 1 << 40),
        foresee=lambda command: None,
    )


@pytest.fixture(autouse=True)
def short_patience(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gateway, "LEADER_WAIT_S", 0.1)


async def test_a_client_cannot_upload_a_blob_as_a_replica() -> None:
    raft, upload = Raft(""), PutBlob(digest="a" * 64, size=1, replica=True)
    with pytest.raises(AccessDenied):
        await gateway_of(raft, Elsewhere(raft, {})).channel(upload, None, forwarded=False)


async def test_a_write_follows_the_leadership() -> None:
    raft = Raft("dead:1", "stepped-down:1", "", "new:1")
    elsewhere = Elsewhere(
        raft,
        {"dead:1": NotLeader(), "stepped-down:1": ConnectionLost(), "new:1": WriteDone(index=9)},
    )
    asyncio.get_running_loop().call_later(0.03, lambda: raft.leaders.remove(""))
    answer = await gateway_of(raft, elsewhere).write(WRITE, forwarded=False)
    assert answer == WriteDone(index=9)
    assert elsewhere.asked == ["dead:1", "stepped-down:1", "new:1"]


async def test_a_write_that_may_have_happened_is_never_called_refused() -> None:
    raft = Raft("dies:1", "")
    elsewhere = Elsewhere(raft, {"dies:1": ConnectionLost()})
    with pytest.raises(UnknownOutcome):
        await gateway_of(raft, elsewhere).write(WRITE, forwarded=False)


async def test_without_a_leader_the_answer_comes_in_bounded_time() -> None:
    raft = Raft("")
    with pytest.raises(NotLeader, match="no leader is known"):
        await gateway_of(raft, Elsewhere(raft, {})).read(READ, forwarded=False)


async def test_a_dead_leader_that_is_still_named_is_not_asked_for_ever() -> None:
    raft = Raft("dead:1")
    with pytest.raises(NotLeader):
        await gateway_of(raft, Elsewhere(raft, {"dead:1": NotLeader()})).read(READ, forwarded=False)


async def test_a_forwarded_request_is_not_forwarded_again() -> None:
    raft = Raft("other:1")
    elsewhere = Elsewhere(raft, {})
    with pytest.raises(NotLeader) as caught:
        await gateway_of(raft, elsewhere).write(WRITE, forwarded=True)
    assert caught.value.leader == "other:1"
    assert elsewhere.asked == []


async def test_a_stale_read_is_answered_here_with_its_age() -> None:
    raft = Raft("")
    stale = Read(query=READ.query, stale=True)
    answer = await gateway_of(raft, Elsewhere(raft, {})).read(stale, forwarded=False)
    assert answer == ReadDone(index=0, value=msgspec.msgpack.encode(None), age_ms=7)


async def test_a_command_that_an_old_master_could_not_read_stays_out_of_the_log(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(KvPut, "since", 2)
    raft = Raft("new:1")
    with pytest.raises(Unavailable, match="needs version 2"):
        await gateway_of(raft, Elsewhere(raft, {})).write(WRITE, forwarded=False)


async def test_what_an_old_master_can_do_without_is_not_in_what_it_gets() -> None:
    raft = Raft("new:1")
    elsewhere = Elsewhere(raft, {"new:1": WriteDone(index=9)})
    replica = Replica()
    replica.state.version = 2
    saved = SavePipeline(name="p", jobs=(), owner="ann", undeclared=("n",))
    write = msgspec.structs.replace(WRITE, command=encode_command(saved))
    await gateway_of(raft, elsewhere, replica).write(write, forwarded=False)
    (told,) = elsewhere.told
    assert isinstance(told, Write)
    assert decode_client_command(told.command) == msgspec.structs.replace(saved, undeclared=())


@pytest.mark.parametrize("command", [b"", b"\xc1", encode_command(AdvanceTime())])
async def test_what_clients_may_not_command_is_refused(command: bytes) -> None:
    raft = Raft("new:1")
    bad = Write(client="c", request=1, floor=1, command=command)
    with pytest.raises(UserError, match="invalid client command"):
        await gateway_of(raft, Elsewhere(raft, {})).write(bad, forwarded=False)


async def test_a_request_at_the_new_leader_goes_on_as_soon_as_its_epoch_is_open(
    monkeypatch,
) -> None:
    monkeypatch.setattr(leader_forwarding, "LOOK_AGAIN_S", 3600)
    raft = InstantLog(Replica())
    raft.on_status, raft.status = lambda _: None, follower_of("")
    proposer = Proposer(raft, now_ms=lambda: 1)
    routes = LeaderForwarding(raft=raft, proposer=proposer, peers=None)
    waiting = asyncio.create_task(routes.leader(math.inf, forwarded=False))
    await asyncio.sleep(0)
    await proposer.open_epoch(OpenEpoch(epoch=1, leader="me:1"))
    assert await asyncio.wait_for(waiting, 5) == ""
