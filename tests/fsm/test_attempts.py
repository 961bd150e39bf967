"""Assignment, results, retries, and everything that is refused because it comes too late."""

from __future__ import annotations

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, chain, job
from titan import limits
from titan.api.cluster import RaiseVersion
from titan.api.commands import VERSION, encode_command
from titan.api.coordination import KvPut
from titan.api.jobs import AssignAttempt, FinishAttempt, ReleaseAttempt
from titan.api.runs import CancelRun, SubmitRun
from titan.api.workers import ExpireWorker, SetWorkerMode
from titan.fsm.kernel.events import AttemptAssigned, AttemptRevoked, JobReady, TimerSet
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.rules.retry_policy import decode_spec
from titan.ids import AttemptId, JobId, RunId, WorkerId
from titan.limits import LOSSES_IN_A_ROW_MAX
from titan.spec.more_memory import MoreMemory
from titan.spec.versions import known_to

W1 = WorkerId("w1")


def assign(run: RunId, job_id: str, worker: str = "w1") -> AssignAttempt:
    return AssignAttempt(run=run, job=JobId(job_id), worker=WorkerId(worker))


# --- assigning ------------------------------------------------------------------------------------


def test_the_fence_is_the_index_that_assigned(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    machine.join()
    attempt = machine.do(assign(run, "a"))
    index = machine.state.index
    assert machine.told(AttemptAssigned) == [AttemptAssigned(attempt, index, run, JobId("a"), W1)]
    assert machine.state.attempts[attempt].fence == index


def test_a_job_is_assigned_once(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    machine.assign(run, "a")
    assert machine.refuse(assign(run, "a")) == "not_ready"


def test_a_job_that_waits_for_its_parent_is_not_assigned(machine: MachineDriver) -> None:
    run = machine.submit(chain("a", "b"))
    machine.join()
    assert machine.refuse(assign(run, "b")) == "not_ready"


def test_assignments_name_what_exists(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    assert machine.refuse(assign(run, "a", "nobody")) == "unknown_worker"
    assert machine.refuse(assign(run, "b")) == "unknown_job"
    assert machine.refuse(assign(RunId("r-none"), "a")) == "unknown_run"


def test_a_worker_that_is_gone_or_closed_gets_nothing(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    machine.join()
    for mode in ("cordoned", "draining"):
        machine.do(SetWorkerMode(worker=W1, mode=mode))
        assert machine.refuse(assign(run, "a")) == "worker_unavailable"
    machine.do(SetWorkerMode(worker=W1, mode="open"))
    machine.do(ExpireWorker(worker=W1, incarnation=1))
    assert machine.refuse(assign(run, "a")) == "worker_unavailable"


def test_a_worker_must_offer_every_tag(machine: MachineDriver) -> None:
    run = machine.submit([job("a", requirement=("GPU", "HIGH_MEM"))])
    machine.join("w1", capabilities=("GENERAL", "GPU"))
    machine.join("w2", capabilities=("HIGH_MEM", "GPU"))
    assert machine.refuse(assign(run, "a", "w1")) == "not_capable"
    machine.do(assign(run, "a", "w2"))


@pytest.mark.parametrize(("version", "most"), [(5, 17), (6, 65)])
def test_a_worker_holds_a_bounded_number_of_attempts(version: int, most: int) -> None:
    machine = MachineDriver(version=version)
    run = machine.submit([job(f"j{i}") for i in range(most + 1)])
    for i in range(most):
        machine.assign(run, f"j{i}")
    assert machine.refuse(assign(run, f"j{most}")) == "worker_busy"


def test_resources_other_than_slots_are_never_overcommitted(machine: MachineDriver) -> None:
    run = machine.submit([job(name, resources={"gpus": 2}) for name in ("a", "b", "c")])
    machine.join(resources={"gpus": 5}, slots=4)
    first = machine.do(assign(run, "a"))
    machine.do(assign(run, "b"))
    assert machine.apply(assign(run, "c")) == Rejected(
        "no_capacity", "worker w1 has 1 of 5 gpus free, 2 are needed"
    )
    machine.do(FinishAttempt(attempt=first, exit_code=0))
    machine.do(assign(run, "c"))


def test_a_job_for_more_slots_than_a_worker_has_is_refused(machine: MachineDriver) -> None:
    run = machine.submit([job("a", resources={"slots": 3})])
    machine.join(slots=2)
    assert machine.refuse(assign(run, "a")) == "no_capacity"


# --- ending ---------------------------------------------------------------------------------------


def test_a_result_is_accepted_once(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    attempt = machine.assign(run, "a")
    machine.do(FinishAttempt(attempt=attempt, exit_code=0, output=b"42"))
    assert machine.refuse(FinishAttempt(attempt=attempt, exit_code=1)) == "attempt_not_live"
    assert machine.states(run) == {"a": "COMPLETED"}
    assert machine.job(run, "a").output == b"42"


def test_a_result_for_a_dead_attempt_is_refused(machine: MachineDriver) -> None:
    run = machine.submit(chain("a", "b"))
    dead = machine.assign(run, "a")
    machine.do(ExpireWorker(worker=W1, incarnation=1))
    assert machine.refuse(FinishAttempt(attempt=dead, exit_code=0)) == "attempt_not_live"
    assert machine.states(run) == {"a": "PENDING", "b": "PENDING"}


def test_a_job_whose_workers_die_again_and_again_is_stopped(machine: MachineDriver) -> None:
    run = machine.submit(chain("killer", "after"))
    for life in range(1, LOSSES_IN_A_ROW_MAX + 1):
        assert machine.states(run)["killer"] == "PENDING"
        machine.join("w1", incarnation=life)
        machine.assign(run, "killer")
        machine.do(ExpireWorker(worker=W1, incarnation=life))
    assert machine.states(run) == {"killer": "FAILED", "after": "SKIPPED"}
    assert "lost 8 times in a row" in machine.view(run, "killer").reason
    assert machine.run_view(run).over


def test_a_loss_counts_only_beside_other_losses(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=100, retry_backoff_ms=0)])
    for life in range(1, 3 * LOSSES_IN_A_ROW_MAX):
        machine.join("w1", incarnation=life)
        attempt = machine.assign(run, "a")
        if life % (LOSSES_IN_A_ROW_MAX - 1) == 0:
            machine.do(FinishAttempt(attempt=attempt, exit_code=1))
        else:
            machine.do(ExpireWorker(worker=W1, incarnation=life))
    assert machine.states(run) == {"a": "PENDING"}


def test_every_effect_of_a_superseded_attempt_is_refused(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    attempt = machine.assign(run, "a")
    put = KvPut(key="k", value=b"v")
    machine.do(put, client="c", request=1, attempt=attempt)
    machine.do(CancelRun(run=run))
    assert machine.refuse(put, client="c", request=2, attempt=attempt) == "attempt_not_live"
    machine.do(put, client="c", request=1, attempt=attempt)  # a repeat still gets its first answer


@pytest.mark.parametrize(("version", "reason"), [(2, ""), (3, "line 2 ended with 1")])
def test_a_completed_job_keeps_what_its_worker_has_remarked(version: int, reason: str) -> None:
    machine = MachineDriver(version=version)
    run = machine.submit([job("a")])
    attempt = machine.assign(run, "a")
    machine.do(FinishAttempt(attempt=attempt, exit_code=0, detail="line 2 ended with 1"))
    assert machine.job(run, "a").reason == reason


def test_an_attempt_that_left_with_its_worker_spends_no_retry() -> None:
    machine = MachineDriver(version=2)
    run = machine.submit([job("a")])
    left = ReleaseAttempt(attempt=machine.assign(run, "a"), cause="left")
    assert machine.refuse(left) == "invalid"
    machine.do(RaiseVersion(version=3))
    machine.do(left)
    assert (machine.job(run, "a").retries_used, machine.job(run, "a").state) == (0, "PENDING")


def test_four_attempts_are_made_then_the_job_is_dead(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retry_backoff_ms=0)])
    for state in ("PENDING", "PENDING", "PENDING", "DEAD"):
        machine.run_job(run, "a", exit_code=7)
        assert machine.states(run) == {"a": state}
    view = machine.view(run, "a")
    assert (view.attempts, view.retries_used, view.reason) == (4, 3, "exit code 7")


def test_without_retries_a_failure_is_failed_not_dead(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=0)])
    machine.run_job(run, "a", exit_code=1)
    assert machine.states(run) == {"a": "FAILED"}


@pytest.mark.parametrize(
    "ending",
    [{"exit_code": 64}, {"exit_code": -1, "cause": "start_failed", "detail": "no such file"}],
)
def test_a_deterministic_failure_is_not_retried(
    machine: MachineDriver, ending: dict[str, object]
) -> None:
    run = machine.submit([job("a", no_retry_exit_codes=(64,))])
    machine.run_job(run, "a", **ending)  # type: ignore[arg-type]
    assert machine.states(run) == {"a": "FAILED"}


@pytest.mark.parametrize(
    ("version", "fields", "attempts"),
    [
        (8, {"edition": 2}, 4),
        (8, {"strict": True}, 4),
        (8, {}, 1),
        (7, {"strict": True}, 1),
    ],
)
def test_edition_2_retries_a_failed_preparation_without_retries(
    version: int, fields: dict[str, object], attempts: int
) -> None:
    machine = MachineDriver(version=version)
    run = machine.submit([job("a", retries=0, retry_backoff_ms=0, **fields)])
    while machine.states(run) == {"a": "PENDING"}:
        machine.run_job(run, "a", exit_code=-1, cause="not_prepared")
    assert (machine.states(run), machine.view(run, "a").attempts) == ({"a": "FAILED"}, attempts)


def test_a_timeout_is_a_failure_that_may_be_retried(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=1, retry_backoff_ms=0)])
    machine.run_job(run, "a", exit_code=143, cause="timeout")
    assert machine.states(run) == {"a": "PENDING"}
    machine.run_job(run, "a", exit_code=0, cause="timeout")
    assert machine.states(run) == {"a": "DEAD"}
    assert machine.view(run, "a").reason == "timed out"


def test_output_beyond_the_limit_fails_the_attempt(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=0)])
    machine.run_job(run, "a", output=b"x" * (limits.OUTPUT_BYTES_MAX + 1))
    assert machine.states(run) == {"a": "FAILED"}
    assert machine.job(run, "a").output == b""


def test_after_running_out_of_memory_the_retry_asks_for_more(machine: MachineDriver) -> None:
    more = MoreMemory(percent=150, max_mb=2000)
    run = machine.submit([job("a", resources={"memory_mb": 1000}, on_oom=more, retry_backoff_ms=0)])
    machine.join("w1", resources={"memory_mb": 4000})
    asked = []
    for cause in ("out_of_memory", "", "out_of_memory"):
        machine.run_job(run, "a", exit_code=137, cause=cause)
        asked.append(dict(machine.job(run, "a").demand.resources)["memory_mb"])
        assert decode_spec(machine.job(run, "a")).resources == {"memory_mb": asked[-1]}
        machine.wait(1)
    assert asked == [1500, 1500, 2000]
    assert machine.job(run, "a").reason == "ran out of memory; the next attempt requests 2000 MiB"
    assert not machine.state.workers[WorkerId("w1")].used
    alone = SubmitRun(run=RunId("r-x"), name="x", jobs=(job("a", on_oom=more),))
    assert machine.refuse(alone) == "invalid_job"


def test_only_who_says_so_gives_way_and_spends_no_retry(machine: MachineDriver) -> None:
    run = machine.submit([job("a", preemptible=True, retries=0), job("b")])
    machine.join("w1", slots=2)
    first, other = machine.assign(run, "a"), machine.assign(run, "b")
    machine.do(ReleaseAttempt(attempt=first, cause="preempted"))
    assert machine.refuse(ReleaseAttempt(attempt=other, cause="preempted")) == "invalid"
    (revoked,) = [machine.job(run, "a").history[0].cause]
    assert revoked == "preempted"
    machine.run_job(run, "a")
    assert machine.states(run)["a"] == "COMPLETED"


def test_retries_back_off_and_double_up_to_the_cap(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=4, retry_backoff_ms=1000, retry_backoff_cap_ms=3000)])
    for delay_ms in (1000, 2000, 3000, 3000):
        machine.run_job(run, "a", exit_code=1)
        assert machine.told(JobReady) == []
        assert machine.wait(delay_ms - 1) == 0
        assert machine.wait(1) == 1
        assert machine.told(JobReady) == [JobReady(run, JobId("a"))]


def test_only_the_last_attempts_are_remembered(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=100, retry_backoff_ms=0)])
    for _ in range(limits.ATTEMPT_HISTORY_MAX + 5):
        machine.run_job(run, "a", exit_code=1)
    history = machine.view(run, "a").history
    assert len(history) == limits.ATTEMPT_HISTORY_MAX
    assert history[-1].attempt == limits.ATTEMPT_HISTORY_MAX + 5


def test_a_long_detail_is_cut(machine: MachineDriver) -> None:
    run = machine.submit([job("a", retries=0)])
    machine.run_job(run, "a", exit_code=1, detail="é" * limits.ERROR_TEXT_BYTES_MAX)
    detail = machine.view(run, "a").history[0].detail
    assert len(detail.encode()) <= limits.ERROR_TEXT_BYTES_MAX


# --- taken back -----------------------------------------------------------------------------------


@pytest.mark.parametrize("cause", ["retracted", "lost"])
def test_a_released_attempt_spends_no_retry(machine: MachineDriver, cause: str) -> None:
    run = machine.submit([job("a", retries=0)])
    for _ in range(3):
        attempt = machine.assign(run, "a")
        machine.do(ReleaseAttempt(attempt=attempt, cause=cause))
        assert machine.told(AttemptRevoked) == [AttemptRevoked(attempt, run, JobId("a"), W1, cause)]
        assert machine.told(JobReady) == [JobReady(run, JobId("a"))]
    view = machine.view(run, "a")
    assert (view.attempts, view.retries_used) == (3, 0)


def test_an_attempt_is_released_for_a_known_cause_and_only_while_it_lives(
    machine: MachineDriver,
) -> None:
    run = machine.submit([job("a")])
    attempt = machine.assign(run, "a")
    assert machine.refuse(ReleaseAttempt(attempt=attempt, cause="boredom")) == "invalid"
    assert machine.refuse(ReleaseAttempt(attempt=AttemptId(99), cause="lost")) == "attempt_not_live"


def test_cancelling_a_run_revokes_its_live_attempts_at_once(machine: MachineDriver) -> None:
    run = machine.submit([job("a"), job("b")])
    attempt = machine.assign(run, "a")
    assert machine.do(CancelRun(run=run)) == 2
    assert machine.told(AttemptRevoked) == [
        AttemptRevoked(attempt, run, JobId("a"), W1, "cancelled")
    ]
    assert not machine.state.attempts
    assert machine.view(run, "a").history[-1].cause == "cancelled"
    assert machine.do(CancelRun(run=run)) == 0


def test_a_cancelled_job_is_not_retried_by_its_late_result(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    attempt = machine.assign(run, "a")
    machine.do(CancelRun(run=run))
    assert machine.refuse(FinishAttempt(attempt=attempt, exit_code=0)) == "attempt_not_live"
    assert machine.states(run) == {"a": "CANCELLED"}


# --- waiting --------------------------------------------------------------------------------------


def test_a_delay_counts_from_the_moment_the_job_is_unblocked(machine: MachineDriver) -> None:
    run = machine.submit([job("a"), job("b", "a", delay_ms=500)])
    machine.wait(10_000)
    machine.run_job(run, "a")
    assert machine.told(TimerSet) == [TimerSet(machine.now_ms + 500)]
    assert machine.wait(499) == 0
    machine.wait(1)
    assert machine.told(JobReady) == [JobReady(run, JobId("b"))]


def test_a_job_that_no_worker_took_in_time_fails(machine: MachineDriver) -> None:
    run = machine.submit([job("a", queue_timeout_ms=100), job("b", "a")])
    assert machine.wait(99) == 0
    machine.wait(1)
    assert machine.states(run) == {"a": "FAILED", "b": "SKIPPED"}
    assert machine.view(run, "a").reason == "no worker accepted it within 100 ms"


def test_a_job_that_was_assigned_in_time_does_not_time_out(machine: MachineDriver) -> None:
    run = machine.submit([job("a", queue_timeout_ms=100)])
    attempt = machine.assign(run, "a")
    assert machine.wait(100) == 0
    machine.do(ReleaseAttempt(attempt=attempt, cause="lost"))
    assert machine.wait(99) == 0
    assert machine.wait(1) == 1
    assert machine.states(run) == {"a": "FAILED"}


def test_a_job_says_what_its_attempts_used_beside_what_it_asked_for() -> None:
    for version, kept in ((VERSION, (1_234, 900)), (4, (0, 0))):  # older masters could not read it
        machine = MachineDriver(version=version)
        machine.join(resources={"memory_mb": 8_000})
        run = machine.submit([job("a", resources={"memory_mb": 8_000})])
        finish = FinishAttempt(
            attempt=machine.assign(run, "a"), exit_code=0, cpu_us=1_234_567, memory_mb=900
        )
        machine.do(known_to(finish, version=version))
        view = machine.view(run, "a")
        assert (view.history[-1].cpu_ms, view.history[-1].memory_mb) == kept
        assert view.memory_mb == 8_000


def test_what_a_short_job_used_adds_a_few_bytes_to_the_log() -> None:
    plain = FinishAttempt(attempt=AttemptId(1), exit_code=0, cpu_us=800)
    told = msgspec.structs.replace(plain, memory_mb=12)
    assert len(encode_command(told)) - len(encode_command(plain)) == 4
