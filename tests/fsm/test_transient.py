"""Transient results are recomputed on demand, and a run never mixes two versions of one."""

from __future__ import annotations

import hashlib
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from tests.fsm.driver import MachineDriver, gate, job
from tests.fsm.logs import steps_at_most
from titan.api.files import PublishBlob
from titan.api.gates import DecideGate
from titan.api.jobs import FinishAttempt
from titan.api.mutations import MutateRun, RerunFailed
from titan.api.runs import CancelRun
from titan.api.transient import DropResults, RecordStoredResult, ReleaseResults, StoreResult
from titan.api.workers import ExpireWorker
from titan.fsm.archive.segments import family_of
from titan.fsm.state.model import is_ready
from titan.fsm.transient.reasons import why_stored
from titan.limits import LAST_INPUT_BYTES_MIN
from titan.master.dispatch.last_inputs import with_last_inputs
from titan.master.dispatch.orders import run_message
from titan.master.leader.transient import ResultCollector, lost_in_restart, may_stay
from titan.sched.placing.locality import nearest
from titan.spec.manifest import FileEntry, Manifest, charged_size, manifest_of
from titan.spec.model import Call, JobSpec
from titan.spec.worker_policy import WorkerPolicy
from titan.wire.messages.transient import ResultsFound


def call(name: str, *inputs: str, **fields: Any) -> JobSpec:
    function = Call(module="m", name="f", inputs=inputs)
    return job(name, *inputs, argv=(), call=function, **{"transient": True} | fields)


def value(text: str) -> Manifest:
    digest = hashlib.sha256(text.encode()).hexdigest()
    return Manifest(output=digest, output_size=100_000, transient=True)


def files(text: str) -> Manifest:
    entry = FileEntry("f", hashlib.sha256(text.encode()).hexdigest(), 1, 0o644)
    return replace(manifest_of([entry]), transient=True)


class Case:
    def __init__(self, *jobs: JobSpec) -> None:
        self.machine = MachineDriver()
        self.machine.join("w1", slots=8)
        self.machine.join("w2", slots=8)
        self.run = self.machine.submit(jobs)

    def __getitem__(self, name: str) -> Any:
        return self.machine.job(self.run, name)

    def start(self, name: str, worker: str = "w1") -> int:
        """Returns 0 if an input has to be recomputed first."""
        self.settle()
        attempt = self.machine.assign(self.run, name, worker)
        self.settle()
        return attempt

    def settle(self) -> None:
        while self.machine.settle() + self.machine.wait(0):
            pass

    def finish(self, name: str, made: Manifest | None = None, **fields: Any) -> None:
        attempt = self[name].live or self.start(name)
        self.machine.do(FinishAttempt(attempt=attempt, artifacts=made, **{"exit_code": 0} | fields))
        self.settle()

    def drop(self, *names: str) -> None:
        held = self.machine.state.held_results[self.run]
        self.machine.do(DropResults(run=self.run, results={n: held[n].attempt for n in names}))

    def ready(self) -> list[str]:
        return [one.id for one in self.machine.run(self.run).jobs.values() if is_ready(one)]

    def stays(self, name: str) -> bool:
        return may_stay(self.machine.run(self.run), self[name])


def test_only_results_that_a_job_consumes_may_stay() -> None:
    case = Case(
        call("a"),
        call("cached", "a", cache_ms=1000),
        call("stored", "cached", transient=False),
        call("last", "stored"),
        job("ordered", transient=True),
        job("after", "ordered"),
        job("reviewed", transient=True),
        gate("review", "reviewed"),
        job("published", "review", artifacts_in=("reviewed:f",)),
    )
    assert [name for name in case.machine.states(case.run) if case.stays(name)] == ["a"]


def test_a_consumer_is_placed_where_its_argument_is() -> None:
    case = Case(call("a"), call("b", "a"))
    case.start("a", "w2")
    case.finish("a", value("a"))
    assert nearest(case.machine.state, case.machine.run(case.run), case["b"]) == ["w2"]


def test_the_loss_of_a_worker_recomputes_the_lineage_and_costs_no_retry() -> None:
    case = Case(call("a"), call("b", "a"), call("c", "b"))
    case.finish("a", value("a"))
    case.finish("b", value("b"))
    case.drop("a")
    case.machine.do(ExpireWorker(worker="w1", incarnation=1))
    assert not case.start("c", "w2")
    assert not case.start("b", "w2")
    assert case.machine.view(case.run, "a").reason.startswith("recomputing its transient result")
    for name in "abc":
        assert case.ready() == [name]
        case.start(name, "w2")
        case.finish(name, value(name) if name != "c" else None)
    assert case.machine.run_view(case.run).state == "COMPLETED"
    assert [(case[n].attempts, case[n].retries_used) for n in "abc"] == [(2, 0), (2, 0), (1, 0)]


@pytest.mark.parametrize("steps", [0, 1])
def test_an_equal_recomputation_leaves_other_consumers_alone(steps: int) -> None:
    names = ("done", "failed", "running", "late")
    case = Case(call("a"), *[call(name, "a", retries=0) for name in names])
    with steps_at_most(steps):
        case.finish("a", value("a"))
        case.finish("done", output=b"1")
        case.finish("failed", exit_code=1)
        running = case.start("running")
        case.drop("a")
        assert not case.start("late")
        state = case.machine.state
        again = run_message(state, state.attempts[running], epoch=1)
        assert again.large_results[0].digest == value("a").output
        assert len(again.results) == 1
        case.finish("a", value("a"))
    assert [case[n].state for n in names] == ["COMPLETED", "FAILED", "RUNNING", "PENDING"]
    assert case["running"].live == running
    assert case.ready() == ["late"]


@pytest.mark.parametrize(("again", "state"), [("a", "COMPLETED"), ("other", "FAILED")])
def test_a_recomputation_that_is_stored_is_compared_by_its_fingerprint(
    again: str, state: str
) -> None:
    case = Case(call("a", retries=0), call("done", "a"), call("late", "a"))
    case.finish("a", value("a"))
    case.finish("done", output=b"1")
    case.drop("a")
    assert not case.start("late")
    stored = replace(value("sha"), transient=False, transient_fingerprint=value(again).fingerprint)
    case.machine.do(PublishBlob(digest=stored.output, size=stored.output_size, holders=("m",)))
    case.finish("a", stored)
    assert case["a"].state == state


def test_a_different_recomputation_replaces_all_that_was_made_from_the_old_one() -> None:
    case = Case(
        call("a"), call("b", "a"), call("c", "a"), call("of-b", "b"), call("last", "b", "c")
    )
    case.finish("a", value("first"))
    case.finish("b", value("b of first"))
    case.start("of-b")
    case.drop("a")
    assert not case.start("c")
    case.finish("a", value("second"))
    assert case["of-b"].history[-1].cause == "superseded"
    case.finish("c", value("c of second"))
    assert not case.start("last")
    case.finish("b", value("b of second"))
    state = case.machine.state
    attempt = case.start("last")
    given = run_message(state, state.attempts[attempt], epoch=1).large_results
    assert [one.digest for one in given.values()] == [
        value("b of second").output,
        value("c of second").output,
    ]


def test_a_different_recomputation_fails_if_a_stored_result_came_from_the_old_one() -> None:
    case = Case(call("a"), call("b", "a"), call("stored", "b"), call("late", "a"))
    case.finish("a", value("first"))
    case.finish("b", value("b"))
    case.finish("stored", output=b"1")
    case.drop("a")
    assert not case.start("late")
    case.finish("a", value("second"))
    assert (case["a"].state, case["late"].state) == ("FAILED", "SKIPPED")
    assert "differs from the one that 'stored' used" in case["a"].reason
    case.machine.do(MutateRun(run=case.run, edits=(RerunFailed(),)))
    assert set(case.machine.states(case.run).values()) == {"PENDING"}


@pytest.mark.parametrize(
    ("between", "again"),
    [
        (job("user", "a", when="outputs.a == 2"), {"made": files("f"), "output": b"2"}),
        (gate("user", "a"), {"made": files("other"), "output": b"1"}),
    ],
)
def test_conditions_and_approvals_count_as_uses(between: JobSpec, again: Any) -> None:
    taker = job("late", "user", artifacts_in=("a:f",), trigger="all_done")
    case = Case(job("a"), between, taker)
    case.finish("a", files("f"), output=b"1")
    if between.type == "gate":
        case.machine.do(DecideGate(run=case.run, gate="user", decision="approve", by="ann"))
    case.drop("a")
    assert not case.start("late")
    case.finish("a", **again)
    assert "'user' used" in case["a"].reason
    assert case["late"].state == "FAILED"


def test_a_consumer_does_not_run_without_an_instance_that_cannot_be_recomputed() -> None:
    each = job("each", foreach_items=b"[1,2]", transient=True, retries=0)
    case = Case(each, job("all", "each", artifacts_in=("each:f",)))
    case.settle()
    assert case.stays("each.0")
    case.finish("each.0", files("0"))
    case.finish("each.1", files("1"))
    case.drop("each.1")
    assert not case.start("all")
    assert case.ready() == ["each.1"]
    case.finish("each.1", exit_code=1)
    assert case["all"].state == "FAILED"
    assert "'each.1' is lost and cannot be recomputed" in case["all"].reason


def test_a_late_report_does_not_drop_the_recomputed_result() -> None:
    case = Case(call("a"), call("b", "a"))
    case.finish("a", value("a"))
    late = DropResults(run=case.run, results={"a": case["a"].history[-1].attempt})
    case.machine.do(late)
    assert not case.start("b")
    case.finish("a", value("a"))
    case.machine.do(late)
    assert case.start("b")


def test_a_result_that_keeps_getting_lost_is_stored() -> None:
    case = Case(call("a"), call("b", "a"))
    stays = []
    for _ in range(6):
        case.start("a")
        stays.append(case.stays("a"))
        case.finish("a", value("a"))
        case.drop("a")
        assert not case.start("b")
    assert stays == [True] * 5 + [False]


def test_a_limited_worker_cannot_claim_a_blob_as_its_transient_result() -> None:
    case = Case(call("a", retries=0), call("b", "a"))
    case.machine.join("limited", policy=WorkerPolicy(namespaces=("default",)))
    case.start("a", "limited")
    case.finish("a", value("of another namespace"))
    assert case["a"].state == "FAILED"
    assert not case.machine.state.blob_refs


@pytest.mark.parametrize(
    ("first_ms", "last_ms", "hint"), [(6000, 0, "75%"), (1900, 0, ""), (0, 60_000, "")]
)
def test_a_run_that_mostly_stored_intermediates_names_the_option(
    first_ms: int, last_ms: int, hint: str
) -> None:
    case = Case(call("a", transient=False), call("b", "a"))
    case.finish("a", duration_us=1_000_000, store_ms=first_ms)
    case.finish("b", duration_us=1_000_000, store_ms=last_ms)
    said = case.machine.run_view(case.run).hint
    assert hint in said
    assert ("`transient`" in said) == bool(hint)


def test_results_that_a_restarted_worker_lacks_are_recomputed_together() -> None:
    case = Case(*map(call, "abcd"), call("all", *"abcd"))
    case.start("d", "w2")
    for name in "abcd":
        case.finish(name, value(name))
    found = ResultsFound(attempts=(case["a"].history[-1].attempt,))
    for lost in lost_in_restart(case.machine.state, found, worker="w1"):
        case.machine.do(lost)
    assert not case.start("all")
    assert case.ready() == ["b", "c"]


@pytest.mark.parametrize("cache_ms", [0, 1000])
def test_only_the_last_consumer_may_take_a_large_input(cache_ms: int) -> None:
    case = Case(call("a", cache_ms=cache_ms, transient=False), call("b", "a"), call("c", "a"))
    large = replace(value("a"), output_size=LAST_INPUT_BYTES_MIN, transient=False)
    case.machine.do(PublishBlob(digest=large.output, size=large.output_size, holders=("m",)))
    case.finish("a", large)

    def last_inputs(name: str) -> tuple[str, ...]:
        attempt, state = case[name].live or case.start(name), case.machine.state
        order = run_message(state, state.attempts[attempt], epoch=1)
        return with_last_inputs(state, order).last_inputs

    assert last_inputs("b") == last_inputs("c") == ()
    case.finish("b")
    assert last_inputs("c") == (() if cache_ms else (large.output,))


async def test_a_recomputed_input_is_kept_until_its_lost_consumers_are_recomputed() -> None:
    case = Case(call("a"), call("b", "a"), call("c", "a"), call("d", "b", "c"), call("e", "c", "d"))
    for name in "abcd":
        case.finish(name, value(name))
    case.drop("a", "b", "c", "d")
    for name in "ec":
        assert not case.start(name)
    for name in "ac":
        case.finish(name, value(name))
    collector = ResultCollector(SimpleNamespace(state=case.machine.state))
    assert not (await collector._unneeded(case.machine.run(case.run))).results
    assert not case.start("d")
    case.finish("b", value("b"))
    assert list((await collector._unneeded(case.machine.run(case.run))).results) == ["a"]


@pytest.mark.parametrize("exit_code", [0, 1])
def test_a_failed_or_differing_recomputation_is_not_tolerated(exit_code: int) -> None:
    takers = [job(name, "a", artifacts_in=("a:f",)) for name in "bc"]
    case = Case(job("a", transient=True, allow_failure="true", retries=0), *takers)
    case.finish("a", files("old"), output=b"1")
    case.finish("b")
    case.drop("a")
    assert not case.start("c")
    case.finish("a", files("new"), exit_code=exit_code)
    assert (case["a"].state, case.machine.run(case.run).tolerated) == ("FAILED", {})


def future_call(name: str, *inputs: str) -> JobSpec:
    spec = call(name, *inputs, has_future=True)
    return replace(spec, call=replace(spec.call, keeps_files=True))


def store(case: Case, name: str, *, attempt: int) -> None:
    digest = value("its SHA-256").output
    case.machine.do(PublishBlob(digest=digest, size=100_000, holders=("m1",)))
    case.machine.do(RecordStoredResult(run=case.run, job=name, attempt=attempt, digest=digest))


def test_only_a_client_that_can_read_it_leaves_a_result_on_the_worker() -> None:
    case = Case(future_call("new"), replace(future_call("old"), has_future=False), call("b", "old"))
    assert [name for name in case.machine.states(case.run) if case.stays(name)] == ["new"]


async def test_a_result_is_freed_only_after_its_future_and_is_stored_without_a_consumer() -> None:
    case = Case(future_call("a"), call("b", "a"), future_call("final"))
    for name, made in (("a", value("a")), ("b", None), ("final", value("final"))):
        case.finish(name, made)
    state, run = case.machine.state, case.machine.run(case.run)
    collector = ResultCollector(SimpleNamespace(state=state))
    assert not (await collector._unneeded(run)).results
    case.machine.do(ReleaseResults(run=case.run, jobs=("a", "final")))
    assert list((await collector._unneeded(run)).results) == ["a"]
    assert family_of(state, case.run) is None
    store(case, "final", attempt=state.held_results[case.run]["final"].attempt)
    assert why_stored(state, run, case["final"]) == "no job of its run consumed the result"
    assert family_of(state, case.run) is not None


def test_storing_a_result_changes_no_input_and_ignores_an_earlier_attempt() -> None:
    case = Case(future_call("a"), call("b", "a"))
    case.finish("a", value("a"))
    state, output = case.machine.state, case["a"].output
    attempt = state.held_results[case.run]["a"].attempt
    store(case, "a", attempt=attempt - 1)
    assert state.artifacts[case.run]["a"].transient
    store(case, "a", attempt=attempt)
    stored = state.artifacts[case.run]["a"]
    assert (stored.transient, stored.output) == (False, value("its SHA-256").output)
    assert (case["a"].output, stored.output_reference) == (output, output)
    assert stored.fingerprint == value("a").fingerprint


def test_a_reader_never_gets_another_value_than_a_finished_consumer() -> None:
    case = Case(future_call("a"), call("b", "a", transient=False))
    case.finish("a", value("a"))
    case.finish("b", output=b"1")
    case.drop("a")
    case.machine.do(StoreResult(run=case.run, job="a"))
    case.finish("a", value("other"))
    assert (case["a"].state.value, case["a"].history[-1].cause) == ("FAILED", "result_changed")


def test_a_cancelled_run_recomputes_nothing_for_a_reader() -> None:
    case = Case(future_call("a"), call("b", "a"))
    case.finish("a", value("a"))
    case.machine.do(CancelRun(run=case.run))
    case.drop("a")
    assert case.machine.apply(StoreResult(run=case.run, job="a")).code == "result_gone"


def test_a_manifest_is_charged_as_masters_of_version_10_charge_it() -> None:
    assert charged_size(value("a")) == 82
