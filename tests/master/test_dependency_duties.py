"""The leader supplies archived inputs, and adopts dependencies that wait on workers."""

import pytest

from tests.fsm.driver import MachineDriver
from tests.fsm.test_dependencies import LARGE, call_jobs, detached, finish, finish_large, follow
from tests.master.archives import Archive, _Term
from tests.master.test_history import archive, finished  # noqa: F401
from titan.api.cluster import RaiseVersion
from titan.api.runs import SubmitRun
from titan.api.waits import LendSlot, Wait
from titan.errors import Unavailable
from titan.fsm.state.model import is_ready
from titan.master.duties.dependencies import ArchivedInputs, DependencyAdoption
from titan.spec.version_gates import Since


async def test_archived_inputs_are_read_in_their_namespace(archive: Archive) -> None:  # noqa: F811
    small, large = detached(archive), detached(archive)
    finish(archive, small, output=b"7")
    finish_large(archive, large)
    finished(archive, 6)
    await archive.lead()
    reader, lost = detached(archive, small, large), detached(archive, "unknown")
    archive.do(SubmitRun(run="other", name="n", jobs=call_jobs(small)), namespace="team")
    follow(archive)
    duty = ArchivedInputs(_Term(archive), archive.store)
    await archive.store.catch_up(None)
    files, archive.files = archive.files, {}
    with pytest.raises(Unavailable):
        await duty.tick()
    assert [archive.run(run).state for run in (reader, "other")] == ["PENDING", "FAILED"]
    archive.files = files
    await duty.tick()
    outputs = [archive.job(reader, name).output for name in ("in0", "in1")]
    assert outputs == [b"7", LARGE.output_reference]
    assert is_ready(archive.job(reader, "a"))
    assert archive.run(lost).state == "FAILED"
    assert small not in archive.state.runs
    assert duty.is_dormant()


async def test_the_helper_jobs_of_version_10_leave_their_workers() -> None:
    machine = MachineDriver(version=Since.DEPENDENCIES - 1)
    source = detached(machine)
    reader = detached(machine, source, source)
    machine.do(LendSlot(waits=(Wait(run=source),)), attempt=machine.assign(reader, "in0"))
    duty = DependencyAdoption(_Term(machine))
    await duty.tick()
    assert machine.state.attempts
    machine.do(RaiseVersion(version=Since.DEPENDENCIES))
    await duty.tick()
    assert not machine.state.attempts
    finish(machine, source)
    assert is_ready(machine.job(reader, "a"))
