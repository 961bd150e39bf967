"""Which reads of a call's result need a Raft round."""

from types import SimpleNamespace
from unittest import mock

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.calls import CallView, GetCall
from titan.api.jobs import FinishAttempt
from titan.master.access.gateway import LOCAL
from titan.master.history.store import SegmentStore
from titan.master.requests.reads import Reads
from titan.master.state.replica import Replica
from titan.master.watch.runs import RunWatches
from titan.spec.model import Call
from titan.wire.messages import Read


@pytest.mark.parametrize(
    ("takes_success", "leads", "exit_code", "rounds"),
    [(True, True, 0, 0), (False, True, 0, 1), (True, False, 0, 1), (True, True, 1, 1)],
)
async def test_only_a_leader_tells_an_accepted_success_at_once(
    tmp_path, takes_success, leads, exit_code, rounds
):
    machine, replica = MachineDriver(), Replica()
    run = machine.submit([job("a", argv=(), call=Call(module="m", name="f"), retries=0)])
    machine.apply(FinishAttempt(attempt=machine.assign(run, "a"), exit_code=exit_code))
    replica.state = machine.state

    async def at_leader(message, serve, *, forwarded):
        return await serve(message)

    unused = dict.fromkeys(("leadership", "files", "storage", "pulse", "now_ms"))
    reads = Reads(
        raft=mock.AsyncMock(),
        replica=replica,
        proposer=SimpleNamespace(leads=leads),
        forwarding=SimpleNamespace(at_leader=at_leader, age_ms=0),
        watches=RunWatches(replica, heard_ms_ago=int),
        history=SegmentStore(tmp_path, replica, None),
        **unused,
    )
    query = msgspec.msgpack.encode(GetCall(run=run, takes_success=takes_success))
    done = await reads.read(Read(query=query), LOCAL)
    view = msgspec.msgpack.decode(done.value, type=CallView).result
    assert (view.over, view.state == "COMPLETED") == (True, not exit_code)
    assert reads.raft.read_index.await_count == rounds
