"""Attempts wait for a disconnected worker, and are adopted if it returns before they start elsewhere."""

from __future__ import annotations

import pytest

from tests.fsm.driver import MachineDriver, job
from tests.fsm.invariants import validate
from titan.api.coordination import KvPut
from titan.api.jobs import FinishAttempt
from titan.api.runs import CancelRun, RetryJob
from titan.api.workers import DisconnectWorker, ExpireWorker, ListWorkers, SetWorkerMode
from titan.fsm.queries.views import read
from titan.spec.worker_policy import WorkerPolicy

HOUR = 3_600_000


def disconnect(machine, **fields):
    fields.setdefault("running", tuple(machine.state.workers["w1"].live))
    machine.do(DisconnectWorker(worker="w1", incarnation=1, **fields))
    return read(machine.state, ListWorkers())[0]


def running(*, worker=None, **fields):
    machine = MachineDriver()
    machine.host(**worker or {})
    run = machine.submit([job("a", **fields)])
    return machine, run, machine.assign(run, "a")


@pytest.mark.parametrize(
    ("ran_ms", "fields", "wait_ms"),
    [
        (29_000, {}, 0),
        (60_000, {}, 30_000),
        (20 * HOUR, {}, 600_000),
        (HOUR, {"type": "service"}, 0),
        (HOUR, {"lost_after_ms": 0, "worker": {"lost_after_ms": 9000}}, 0),
        (0, {"worker": {"lost_after_ms": 9000}}, 9000),
        (0, {"type": "service", "lost_after_ms": 48 * HOUR}, 48 * HOUR),
    ],
)
def test_the_job_then_the_worker_then_the_run_time_decides_the_wait(ran_ms, fields, wait_ms):
    machine, run, attempt = running(**fields)
    machine.wait(ran_ms)
    if wait_ms:
        assert disconnect(machine).lost_at_ms == machine.now_ms + wait_ms
        machine.wait(wait_ms - 1)
        assert disconnect(machine).state == "disconnected"
        assert machine.job(run, "a").live == attempt
        machine.wait(1)
    assert disconnect(machine).state == "lost"
    assert machine.states(run) == {"a": "PENDING"}


def test_a_restart_keeps_services_and_a_drain_and_reassigns_what_had_not_started():
    machine, run, service = running(type="service")
    other = machine.submit([job("long"), job("queued")])
    holds = (service, machine.assign(other, "long"))
    machine.assign(other, "queued")
    machine.do(SetWorkerMode(worker="w1", mode="draining"))
    assert disconnect(machine, running=holds, restart_ms=5000).state == "restarting"
    machine.host(incarnation=2, holds=holds)
    assert machine.job(run, "a").live == service
    assert machine.states(other) == {"long": "RUNNING", "queued": "PENDING"}
    assert machine.state.workers["w1"].mode == "draining"


def test_shutting_down_a_disconnected_worker_ends_the_wait():
    machine, run, _ = running(lost_after_ms=HOUR)
    disconnect(machine)
    machine.do(SetWorkerMode(worker="w1", mode="draining", timeout_ms=0))
    assert machine.states(run) == {"a": "PENDING"}
    assert disconnect(machine).state == "lost"


@pytest.mark.parametrize("kind", ["run", "service"])
def test_a_lost_attempt_is_adopted_with_its_fence_any_number_of_times(kind):
    machine, run, attempt = running(type=kind)
    later = machine.assign(machine.submit([job("b", lost_after_ms=HOUR)]), "b")
    fence = machine.state.attempts[attempt].fence
    for _ in range(10):
        disconnect(machine)
        assert machine.states(run) == {"a": "PENDING"}
        machine.machine.restore(list(machine.machine.freeze()))
        machine.host(holds=(attempt, later))
        machine.machine.restore(list(machine.machine.freeze()))
        validate(machine.state)
    assert machine.state.attempts[attempt].fence == fence
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    assert [(one.attempt, one.cause) for one in machine.job(run, "a").history] == [(attempt, "")]


@pytest.mark.parametrize("meanwhile", ["elsewhere", "lost elsewhere", "refused write", "rerun"])
def test_an_attempt_stays_fenced_once_anything_has_depended_on_its_loss(meanwhile):
    machine, run, attempt = running()
    disconnect(machine)
    if meanwhile == "refused write":
        assert machine.refuse(KvPut(key="k", value=b"v"), attempt=attempt) == "attempt_not_live"
    elif meanwhile == "rerun":
        machine.do(CancelRun(run=run))
        machine.do(RetryJob(run=run, job="a"))
    else:
        machine.assign(run, "a", machine.join("w2"))
    if meanwhile == "lost elsewhere":
        machine.do(ExpireWorker(worker="w2", incarnation=1))
    machine.host(holds=(attempt,))
    assert machine.refuse(FinishAttempt(attempt=attempt, exit_code=0)) == "attempt_not_live"


@pytest.mark.parametrize(
    ("version", "apart_ms", "state"),
    [(7, 2 * HOUR, "PENDING"), (7, 60_000, "FAILED"), (6, 2 * HOUR, "FAILED")],
)
def test_losses_hours_apart_are_not_in_a_row(version, apart_ms, state):
    machine = MachineDriver(version=version)
    run = machine.submit([job("a")])
    for _ in range(8):
        machine.assign(run, "a", machine.join())
        machine.wait(apart_ms)
        machine.do(ExpireWorker(worker="w1", incarnation=1))
    assert machine.states(run) == {"a": state}


@pytest.mark.parametrize("was_lost", [False, True])
def test_a_worker_that_restarts_with_a_stricter_policy_gives_up_what_it_excludes(was_lost):
    machine, run, attempt = running()
    if was_lost:
        disconnect(machine)
    machine.host(holds=(attempt,), incarnation=2, policy=WorkerPolicy(requires_isolation=True))
    assert machine.states(run) == {"a": "PENDING"}
    assert machine.refuse(FinishAttempt(attempt=attempt, exit_code=0)) == "attempt_not_live"
