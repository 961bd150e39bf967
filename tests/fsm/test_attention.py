"""What needs attention: each item appears with its cause, goes with it, and stays in its namespace."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from tests.fsm.driver import MachineDriver, gate, job
from tests.sched.world import World
from titan.api.attention import Attention
from titan.api.budgets import SetBudget
from titan.api.gates import DecideGate
from titan.api.jobs import FinishAttempt
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import CancelRun, RetryJob, SubmitRun
from titan.api.services import SetServiceHealth
from titan.api.workers import SetPool
from titan.fsm.activity.attention import attention
from titan.limits import (
    ATTENTION_FAILURE_MS,
    ATTENTION_ITEMS_MAX,
    ATTENTION_OUTAGE_MS,
    CRASH_LOOP_FAILURES,
    SUMMARY_JOBS_READ_MAX,
)
from titan.master.leader.attention import AttentionWatch
from titan.spec.budgets import BudgetSpec


def look(machine: MachineDriver, *namespaces: str) -> Attention:
    return attention(machine.state, namespaces=namespaces or ("default",), now_ms=machine.now_ms)


def listed(machine: MachineDriver) -> list[tuple[str, str, int]]:
    return [(one.kind, one.subject, one.count) for one in look(machine).items]


def ran(machine: MachineDriver, exit_code: int, **fields: Any) -> Any:
    run = machine.submit([job("load", retries=0)], **fields)
    machine.run_job(run, "load", exit_code)
    return run


def test_a_failure_is_resolved_by_a_rerun_or_a_success_with_its_parameters() -> None:
    machine = MachineDriver()
    first = ran(machine, 3, parameters={"region": "apac"})
    ran(machine, 3, parameters={"region": "us"})
    ran(machine, 0, parameters={"region": "eu"})
    assert listed(machine) == [("failure", "test", 2)]
    ran(machine, 0, parameters={"region": "us"})
    (item,) = look(machine).items
    assert (item.cause, item.command) == ("load: exit code 3", f"titan rerun {first}")
    machine.do(RetryJob(run=first, job="load"))
    assert look(machine) == Attention(items=[], total=0, counts={})


def test_an_old_failure_stays_only_while_its_saved_pipeline_has_not_completed() -> None:
    machine = MachineDriver()
    ran(machine, 1)
    machine.do(SavePipeline(name="weekly", jobs=(job("load", retries=0),)))
    machine.do(SubmitSaved(run="r-weekly", name="weekly"))
    machine.run_job("r-weekly", "load", 1)
    machine.now_ms += ATTENTION_FAILURE_MS + 1
    assert listed(machine) == [("failure", "weekly", 1)]
    ran(machine, 0, name="weekly", parameters={"week": 2})
    assert listed(machine) == []


def test_a_failure_far_into_a_large_run_is_listed_without_its_job() -> None:
    machine = MachineDriver()
    run = machine.submit([job(f"j{n}", retries=0) for n in range(SUMMARY_JOBS_READ_MAX + 1)])
    machine.run_job(run, f"j{SUMMARY_JOBS_READ_MAX}", 1)
    (item,) = look(machine).items
    assert (item.run, item.job, item.cause) == (run, "", "1 of 2001 jobs failed")


def test_a_gate_and_a_budget_go_when_they_are_dealt_with() -> None:
    machine = MachineDriver()
    run = machine.submit([gate("ship", hitl_message="Ship\nit?")])
    machine.do(SetBudget(budget="agent:a b", limit=BudgetSpec(jobs=1, on_limit="queue")))
    machine.submit([job("a"), job("b"), job("c")], agent_run_id="a b")
    machine.wait(1)
    approval, budget = look(machine).items
    assert (approval.cause, approval.command) == ("Ship it?", f"titan approve {run}/ship")
    assert budget.command == "titan budgets set 'agent:a b' --jobs 3"
    machine.do(DecideGate(run=run, gate="ship", decision="approve", by="ann"))
    machine.do(SetBudget(budget="agent:a b", limit=BudgetSpec(jobs=3, on_limit="queue")))
    machine.wait(1)
    assert listed(machine) == []


def test_a_crash_loop_is_listed_although_its_run_has_no_failed_job() -> None:
    machine = MachineDriver()
    machine.host()
    run = machine.submit([job("web", type="service", port=80)])
    for failures in range(CRASH_LOOP_FAILURES):
        assert listed(machine) == [("service", "web", 1)] * bool(failures)
        machine.do(FinishAttempt(attempt=machine.assign(run, "web"), exit_code=1))
        machine.wait(120_000)
    assert listed(machine) == [("crash_loop", "web", 1)]
    machine.do(CancelRun(run=run))
    assert listed(machine) == []


def test_a_service_that_was_healthy_is_listed_while_it_has_no_healthy_replica() -> None:
    machine = MachineDriver()
    machine.host()
    run = machine.submit([job("web", type="service", port=80)])
    for outage in ([], [("service", "web", 1)]):
        assert listed(machine) == []
        machine.wait(ATTENTION_OUTAGE_MS)
        assert listed(machine) == outage
        attempt = machine.assign(run, "web")
        machine.do(SetServiceHealth(attempt=attempt, health="healthy"))
        machine.wait(ATTENTION_OUTAGE_MS)
        assert listed(machine) == []
        machine.do(FinishAttempt(attempt=attempt, exit_code=1))


def test_an_outage_lasts_through_starts_that_fail_slowly() -> None:
    machine = MachineDriver()
    machine.host()
    run = machine.submit([job("web", type="service", port=80)])
    attempt = machine.assign(run, "web")
    machine.do(SetServiceHealth(attempt=attempt, health="healthy"))
    for _ in range(2):
        machine.do(FinishAttempt(attempt=attempt, exit_code=1))
        machine.wait(2000)
        attempt = machine.assign(run, "web")
        machine.wait(ATTENTION_OUTAGE_MS - 4000)
    assert listed(machine) == [("service", "web", 1)]


def test_the_list_is_bounded_and_a_noisy_namespace_hides_no_other() -> None:
    machine = MachineDriver()
    machine.submit([gate(f"g{n}") for n in range(ATTENTION_ITEMS_MAX + 5)])
    machine.wait(1)
    machine.now_ms += 1
    for name in ("quiet", "hidden"):
        machine.do(SubmitRun(run=f"r-{name}", name=name, jobs=(gate("g"),)), namespace=name)
    machine.wait(1)
    found = look(machine, "default", "quiet")
    assert found.counts == {"default": {"approval": 35}, "quiet": {"approval": 1}}
    assert (len(found.items), found.total) == (ATTENTION_ITEMS_MAX, 36)
    assert found.items[0].command.endswith(" --namespace default")
    assert found.items[-1].link == "/runs/r-quiet?job=g&namespace=quiet"
    assert "hidden" not in repr(found)


@pytest.mark.parametrize("remedy", ["worker", "pool"])
def test_jobs_that_nothing_can_run_are_listed_in_their_own_namespace(remedy: str) -> None:
    world, watch = World(), AttentionWatch(lambda: 0)

    def causes(*namespaces: str) -> list[tuple[str, str]]:
        world.plan()
        found = asyncio.run(watch.look(world.state, lambda: world.planner, namespaces=namespaces))
        return [(one.subject, one.cause) for one in found.items]

    worker = world.join("cpu")
    world.submit(job("busy"), job("queued"))
    for team in ("a", "b"):
        needy = [job(name, requirement=("GPU",)) for name in "xy"]
        world.submit(*needy, name=team, team=team)
    assert causes("default") == []
    world.disconnect(worker)  # as after a failover
    assert causes("default") == []
    for team in ("a", "b"):
        assert causes("default", team) == [(f"{team}/x", "no worker offers GPU")]
    if remedy == "worker":
        world.join("gpu", tags=("GPU",))
    else:
        world.must(SetPool(name="gpus", provider="local", capabilities=("GPU",), workers_max=1))
    assert causes("a", "b") == []
