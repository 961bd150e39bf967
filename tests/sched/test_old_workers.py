"""Workers of an earlier release get only the jobs that they can run."""

import asyncio
import operator
import os

import pytest

from tests.sched.world import World, job
from titan.api.jobs import AssignAttempt, FinishAttempt
from titan.api.workers import DescribeWorker
from titan.fsm.jobs.reasons import Reasons
from titan.master.dispatch.orders import finding_of, result_notes
from titan.sched.why.explain import why
from titan.sdk import task
from titan.sdk.graph.pipeline import call_graph
from titan.spec.call_marks import EMPTY_NOTES, NOT_NOTED
from titan.spec.environments import EnvironmentSpec, SetupSpec
from titan.spec.fast_paths import OLD_WORKER, WORKER_7
from titan.spec.model import Call, JobSpec
from titan.wire.messages import AttemptEnded


def join(world, name, *, reads):
    world.join(name, slots=4)
    describe(world, name, reads=reads)


def describe(world, name, *, reads):
    ports = (31_000, 31_009)
    world.must(DescribeWorker(worker=name, host=name, machine=name, ports=ports, reads=reads))


@pytest.mark.parametrize(
    "fields",
    [
        {"environment": EnvironmentSpec()},
        {"setup": SetupSpec(run="npm ci")},
        {"python": "3.12"},
        {"interactive": True},
        {"artifacts_out": ("a",), "artifacts_optional": (0,)},
    ],
)
def test_a_job_waits_for_a_new_worker_and_blocks_no_other(fields):
    world = World()
    run = world.submit(job("new", **fields), job("plain", lost_after_ms=5, keeps_files=True))
    join(world, "old", reads=6)
    assert world.plan() == [("plain", "old")]
    state, waiting = world.state, world.job(run, "new")
    assert Reasons(state).of(state.runs[run], waiting) == "waiting for a worker of a newer release"
    found = why(state, world.planner, state.runs[run], waiting, now_ms=1000)
    assert (found.code, found.workers[0].text) == ("version", "is too old for this job")
    assert world.apply(AssignAttempt(run=run, job="new", worker="old")).code == "not_capable"
    world.planner = world.rebuilt()
    assert world.plan() == []
    describe(world, "old", reads=7)
    assert world.plan() == [("new", "old")]


def test_a_job_of_version_8_passes_over_a_worker_of_version_7(monkeypatch):
    monkeypatch.setattr(WORKER_7, "allows", lambda spec: spec.id != "new")
    world = World()
    run = world.submit(job("new"), job("older", python="3.12"))
    join(world, "old", reads=7)
    assert world.plan() == [("older", "old")]
    assert world.apply(AssignAttempt(run=run, job="new", worker="old")).code == "not_capable"
    describe(world, "old", reads=8)
    assert world.plan() == [("new", "old")]


def test_a_job_of_edition_3_passes_over_a_worker_of_version_9():
    world = World()
    run = world.submit(job("new", edition=3), job("older", edition=2))
    join(world, "old", reads=9)
    assert world.plan() == [("older", "old")]
    assert world.apply(AssignAttempt(run=run, job="new", worker="old")).code == "not_capable"
    describe(world, "old", reads=10)
    assert world.plan() == [("new", "old")]


@pytest.mark.parametrize("made_by", [7, 8])
def test_a_result_with_notes_is_taken_only_by_a_worker_that_reads_them(made_by):
    world = World()
    taker = JobSpec(id="taker", call=Call("m", "g", inputs=("maker",)), depends_on=("maker",))
    run = world.submit(JobSpec(id="maker", call=Call("m", "f")), taker)
    join(world, "w", reads=made_by)
    assert world.plan() == [("maker", "w")]
    attempt = world.live(run, "maker").id
    ended = AttemptEnded(attempt=attempt, exit_code=0, output=b"{}", output_notes=EMPTY_NOTES)
    notes = result_notes(world.state, ended, reads=made_by)
    assert notes == {7: NOT_NOTED, 8: EMPTY_NOTES}[made_by]
    describe(world, "w", reads=7)
    world.must(FinishAttempt(attempt=attempt, exit_code=0, output=b"{}", output_notes=notes))
    if made_by == 8:
        assert world.plan() == []
        describe(world, "w", reads=8)
    assert world.plan() == [("taker", "w")]


@pytest.mark.parametrize(("reads", "codes"), [(7, ("call_files_unknown",)), (8, ())])
def test_a_caller_is_told_that_an_old_worker_has_dropped_its_files(reads, codes):
    world = World()
    run = world.submit(JobSpec(id="call", call=Call("m", "f", keeps_files=True)))
    join(world, "w", reads=reads)
    assert world.plan() == [("call", "w")]
    ended = AttemptEnded(attempt=world.live(run, "call").id, exit_code=0)
    assert finding_of(world.state, ended, reads=reads)[:1] == codes


def test_no_rank_goes_to_an_old_worker():
    world = World()
    join(world, "a", reads=6)
    join(world, "b", reads=7)
    world.submit(job("train", nodes=2))
    assert world.plan() == []
    join(world, "c", reads=7)
    world.plan()
    assert sorted(one.worker for one in world.state.attempts.values()) == ["b", "c"]


def test_new_values_need_a_new_worker():
    assert OLD_WORKER.allows(JobSpec(id="a", call=Call("m", "f"), python="python3"))
    assert not OLD_WORKER.allows(JobSpec(id="a", call=Call("m", "f", has_new_values=True)))


@pytest.mark.parametrize(
    ("function", "is_new"),
    [(os.path.basename, False), (operator.call, True), (asyncio.sleep, True), (os.fwalk, True)],
)
def test_calls_of_executors_async_tasks_and_generators_need_a_new_worker(function, is_new):
    graph, _ = call_graph(task(serializer="cloudpickle")(function), ("x",), {})
    assert OLD_WORKER.allows(graph.specs()[0]) != is_new
