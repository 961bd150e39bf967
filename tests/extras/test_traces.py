"""Runs as traces: which spans there are, what they are below, and what becomes of them on their way."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from tests.cluster.trace_receiver import receiving_traces
from tests.fsm.driver import MachineDriver, job
from titan.api.commands import encode_command
from titan.api.jobs import FinishAttempt, ReleaseAttempt
from titan.api.runs import CancelRun, RetryJob, SubmitRun
from titan.errors import UserError
from titan.fsm.kernel.events import SpansSent
from titan.fsm.machine import Machine
from titan.ids import JobId, RunId
from titan.master.traces import exporter, settings
from titan.master.traces.exporter import Traces
from titan.master.traces.spans import Span, context_of_attempt, ended
from titan.spec import traceparent

GIVEN = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
ENDPOINT = "OTEL_EXPORTER_OTLP_ENDPOINT"


class Recorder(MachineDriver):
    """Makes spans of every entry."""

    def __init__(self) -> None:
        self.spans: list[Span] = []
        super().__init__()

    def propose(self, *proposals: Any, epoch: int | None = None) -> Any:
        outcomes = super().propose(*proposals, epoch=epoch)
        self.spans += ended(self.state, self.events, pages="https://titan.example/")
        return outcomes

    def take(self) -> dict[str, Span]:
        """By name; each is there once."""
        found, self.spans = {one.name: one for one in self.spans}, []
        assert len({one.context for one in found.values()}) == len(found)
        return found


@pytest.fixture
def machine() -> Recorder:
    return Recorder()


@pytest.mark.parametrize(
    "text",
    ["", "x", GIVEN[:-3], GIVEN.upper(), GIVEN + "-00", "ff" + GIVEN[2:], "00-" + "0" * 32 + GIVEN[35:],
     GIVEN[:36] + "0" * 16 + "-01"],
)  # fmt: skip
def test_what_is_no_traceparent_begins_a_trace(text: str) -> None:
    assert traceparent.read(text) is None


def test_a_traceparent_is_written_as_it_was_read() -> None:
    found = traceparent.read(GIVEN)
    assert str(found) == GIVEN
    later = traceparent.read("cc" + GIVEN[2:-2] + "02-what-will-be")
    assert later is not None
    assert not later.is_sampled


def test_a_run_is_one_trace_of_run_jobs_and_attempts(machine: Recorder) -> None:
    run = machine.submit([job("a"), job("b", "a", retries=1)], owner="ann", labels={"team": "x"})
    machine.now_ms += 100
    attempt = machine.assign(run, "a")
    header = context_of_attempt(machine.state, machine.state.attempts[attempt])
    machine.now_ms += 1000
    machine.do(finish(attempt, duration_us=900_000))
    first = machine.take()
    assert first["attempt 1"].context == header
    about = dict(first["attempt 1"].attributes)
    assert about["titan.attempt.queue_ms"] == 100
    assert about["titan.attempt.run_ms"] == 900
    assert about["cicd.worker.id"] == "w1"
    assert about["process.exit.code"] == 0
    assert first["a"].start_ms + 1100 == first["a"].end_ms

    machine.run_job(run, "b", exit_code=3, detail="no rows")
    lost = machine.take()
    assert lost.keys() == {"attempt 1"}  # the job goes on
    assert lost["attempt 1"].error == "no rows"
    assert dict(lost["attempt 1"].attributes)["error.type"] == "exit_3"
    machine.wait(60_000)
    machine.run_job(run, "b", exit_code=3)
    last = machine.take()
    assert last.keys() == {"attempt 2", "b", "RUN test"}
    top = last["RUN test"]
    assert (top.parent, top.error) == ("", "")
    assert {one.parent for one in (first["a"], last["b"])} == {top.context.span}
    assert first["attempt 1"].parent == first["a"].context.span
    assert lost["attempt 1"].parent == last["attempt 2"].parent == last["b"].context.span
    everything = (*first.values(), *lost.values(), *last.values())
    assert {one.context.trace for one in everything} == {header.trace}
    about = dict(top.attributes)
    assert about["cicd.pipeline.result"] == "failure"
    assert about["titan.run.label.team"] == "x"
    assert about["cicd.pipeline.run.url.full"] == f"https://titan.example/runs/{run}"


def finish(attempt: Any, **fields: Any) -> Any:
    return FinishAttempt(attempt=attempt, exit_code=0, **fields)


def test_every_master_makes_the_same_spans(machine: Recorder) -> None:
    run = machine.submit([job("a"), job("b", "a")])
    machine.run_job(run, "a")
    machine.run_job(run, "b")
    other = Machine()
    again = [
        span
        for index, payload in enumerate(machine.log, 1)
        for span in ended(
            other.state, other.apply(index, payload).events, pages="https://titan.example/"
        )
    ]
    assert again == machine.spans


def test_what_runs_again_after_its_end_is_another_span(machine: Recorder) -> None:
    run = machine.submit([job("a"), job("b", "a", retries=0)])
    machine.run_job(run, "a")
    machine.run_job(run, "b", exit_code=1)
    before = machine.take()
    machine.now_ms += 5000
    machine.do(RetryJob(run=run, job=JobId("b")))
    machine.now_ms += 10
    machine.run_job(run, "b")
    after = machine.take()
    assert after.keys() == {"attempt 2", "b", "RUN test"}
    for name in ("b", "RUN test"):
        assert after[name].context.trace == before[name].context.trace
        assert after[name].context.span != before[name].context.span
        assert after[name].start_ms == before[name].end_ms + 5000
    assert after["attempt 2"].parent == after["b"].context.span
    assert dict(after["attempt 2"].attributes)["titan.attempt.queue_ms"] == 10


def test_a_run_continues_the_trace_of_who_submits_it(machine: Recorder) -> None:
    command = SubmitRun(run=RunId("r-1"), name="test", jobs=(job("a"),))
    machine.do(command, client="c", request=1, trace=GIVEN)
    machine.run_job(RunId("r-1"), "a")
    top = machine.take()["RUN test"]
    assert (top.context.trace, top.parent) == (GIVEN[3:35], GIVEN[36:52])
    quiet = SubmitRun(run=RunId("r-2"), name="test", jobs=(job("a"),))
    machine.do(quiet, client="c", request=2, trace=GIVEN[:-1] + "0")
    attempt = machine.state.attempts[machine.assign(RunId("r-2"), "a")]
    assert str(context_of_attempt(machine.state, attempt)).endswith("-00")
    machine.do(finish(attempt.id))
    assert not machine.spans  # who began it does not record it


def test_what_never_began_has_no_span(machine: Recorder) -> None:
    run = machine.submit([job("a"), job("b", "a")])
    machine.assign(run, "a")
    machine.do(CancelRun(run=run))
    found = machine.take()
    assert found.keys() == {"attempt 1", "a", "RUN test"}
    assert found["a"].error is None
    assert dict(found["a"].attributes)["cicd.pipeline.task.run.result"] == "cancellation"


@pytest.mark.parametrize(
    ("cause", "result", "error"), [("lost", "error", "lost"), ("left", "cancellation", None)]
)
def test_an_attempt_that_is_taken_back_says_why(
    machine: Recorder, cause: str, result: str, error: str | None
) -> None:
    run = machine.submit([job("a")])
    machine.do(ReleaseAttempt(attempt=machine.assign(run, "a"), cause=cause))
    (taken,) = machine.take().values()
    assert dict(taken.attributes)["cicd.pipeline.task.run.result"] == result
    assert taken.error == error


# --- on their way ---------------------------------------------------------------------------------


def test_the_usual_variables_say_where_traces_go() -> None:
    assert settings.read({}) is None
    assert settings.read({ENDPOINT: "http://x:1", "OTEL_TRACES_EXPORTER": "none"}) is None
    found = settings.read(
        {
            ENDPOINT: "http://x:4318/",
            "OTEL_EXPORTER_OTLP_HEADERS": "authorization=Bearer%20abc, a=b",
            "OTEL_RESOURCE_ATTRIBUTES": "deployment.environment=live",
            "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
            "OTEL_TRACES_SAMPLER_ARG": "0.25",
        }
    )
    assert found is not None
    assert found.url == "http://x:4318/v1/traces"
    assert found.headers == {"authorization": "Bearer abc", "a": "b"}
    assert found.resource == {"service.name": "titan", "deployment.environment": "live"}
    assert [found.samples("0" * 16 + digit + "f" * 15) for digit in "0348"] == [
        True, True, False, False,
    ]  # fmt: skip


@pytest.mark.parametrize(
    "wrong",
    [
        {ENDPOINT: "collector:4318"},
        {ENDPOINT: "http://x", "OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"},
        {ENDPOINT: "http://x", "OTEL_TRACES_SAMPLER": "some"},
        {ENDPOINT: "http://x", "OTEL_EXPORTER_OTLP_CERTIFICATE": "/no/such/file"},
    ],
)
def test_variables_that_cannot_work_are_told_and_stop_no_master(wrong: dict[str, str]) -> None:
    with pytest.raises(UserError):
        settings.read(wrong)
    traces = Traces(FakeReplica(), now_ms=lambda: 0)  # type: ignore[arg-type]
    assert not traces.set_up(wrong)
    assert traces.problem


class FakeReplica:
    """A machine with listeners."""

    def __init__(self) -> None:
        self.machine = MachineDriver()
        self.listener: Any = None

    @property
    def state(self) -> Any:
        return self.machine.state

    def listen(self, listener: Any, *, is_observer: bool) -> None:
        self.listener = listener

    def run(self) -> None:
        run = self.machine.submit([job("a")])
        for step in (self.machine.assign, self.machine.run_job):
            if step == self.machine.run_job:
                attempt = self.machine.job(run, "a").live
                self.machine.do(finish(attempt))
            else:
                step(run, "a")
            self.listener(self.state.index, self.machine.events)


class Leader:
    """Commits by itself."""

    is_on = True

    def __init__(self, replica: FakeReplica) -> None:
        self.replica = replica
        self.notes: list[int] = []

    async def propose(self, command: Any) -> None:
        encode_command(command)
        self.notes.append(command.until)
        self.replica.machine.do(command)
        self.replica.listener(self.replica.state.index, self.replica.machine.events)


async def until(found: Any) -> None:
    async with asyncio.timeout(10):
        while not found():
            await asyncio.sleep(0.005)


async def test_the_next_leader_sends_what_was_not_noted_and_a_receiver_that_is_away_costs_no_span(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(exporter, "PERIOD_S", 0.01)
    monkeypatch.setattr(exporter, "PAUSE_LAST_S", 0.05)
    replica = FakeReplica()
    async with receiving_traces() as receiver:
        traces = Traces(replica, now_ms=lambda: replica.machine.now_ms)  # type: ignore[arg-type]
        assert traces.set_up({ENDPOINT: receiver.url, "OTEL_EXPORTER_OTLP_COMPRESSION": "gzip"})
        replica.run()
        index = replica.state.index
        replica.listener(index, (SpansSent(index),))  # the leader of then has sent that
        replica.run()
        receiver.status = 503
        leader: Any = Leader(replica)
        sending = asyncio.create_task(exporter.TraceExporter(leader, traces).run())
        await until(lambda: len(receiver.headers) > 2)
        assert traces.problem == "503 Service Unavailable"
        receiver.status = 200
        await until(lambda: leader.notes)
        assert [one.name for one in receiver.spans] == ["attempt 1", "a", "RUN test"]
        assert receiver.resources[0] == {"service.name": "titan", "titan.cluster.id": "test"}
        assert (traces.problem, traces.dropped, leader.notes) == ("", 0, [index + 3])

        receiver.status = 401
        replica.run()
        await until(lambda: traces.dropped == 3)
        assert traces.problem == "401 Unauthorized"
        receiver.status, receiver.refuses = 200, 1
        replica.run()
        await until(lambda: traces.dropped == 4)
        receiver.status = 308
        replica.run()
        await until(lambda: traces.dropped == 7)
        assert "redirect" in traces.problem
        sending.cancel()
        await asyncio.gather(sending, return_exceptions=True)


def test_the_queue_has_a_bound_and_drops_the_oldest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(exporter, "SPANS_WAITING_MAX", 4)
    replica = FakeReplica()
    traces = Traces(replica, now_ms=lambda: replica.machine.now_ms)  # type: ignore[arg-type]
    assert traces.set_up({ENDPOINT: "http://127.0.0.1:9"})
    traces._term = Leader(replica)
    for _ in range(3):
        replica.run()
    assert traces.dropped == 5
    assert [span.name for _, span in traces._waiting][-1] == "RUN test"


def test_a_missing_library_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    def missing() -> Any:
        raise UserError("traces need the library opentelemetry-proto", hint="pip install …")

    monkeypatch.setattr(exporter, "require_otlp", missing)
    traces = Traces(FakeReplica(), now_ms=lambda: 0)  # type: ignore[arg-type]
    assert not traces.set_up({ENDPOINT: "http://127.0.0.1:9"})
    assert "pip install" in traces.problem


@pytest.mark.parametrize("exporters", ["", "otlp,console", "console, OTLP"])
def test_empty_variables_are_unset_and_exporters_are_a_list(exporters: str) -> None:
    given = {"OTEL_TRACES_EXPORTER": exporters, "OTEL_TRACES_SAMPLER": ""}
    assert settings.read({ENDPOINT: "http://127.0.0.1:9", **given}).ratio == 1
