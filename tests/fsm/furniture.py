"""One of everything that a namespace can hold. All of it is called `x`; `word` stands in what it holds."""

from __future__ import annotations

from typing import Any

from tests.fsm.driver import call, gate, job
from titan.api.budgets import SetBudget
from titan.api.channels import SetChannel
from titan.api.coordination import AcquireLock, KvPut, SendSignal
from titan.api.notes import AddNote
from titan.api.pauses import PauseStarts
from titan.api.pipelines import SavePipeline
from titan.api.runs import SubmitRun
from titan.api.schedules import SetSchedule
from titan.api.services import DeployServices
from titan.api.triggers import SetTriggers
from titan.spec.model import BudgetSpec, Concurrency, ScheduleSpec, TriggerSpec


def furniture(word: str) -> list[Any]:
    """Commands of a client. The run is `r-<word>`."""
    run, budget = f"r-{word}", BudgetSpec(jobs=99)
    jobs = (job("x"), job("dies", retries=1), gate("ok", hitl_message=word), call("sub", "x"))
    return [
        KvPut(key="x", value=word.encode()),
        AcquireLock(name="x", claim="x", ttl_ms=9_000_000, data=word),
        SetChannel(name="x", address=f"http://127.0.0.1:1/{word}", on={}),
        SavePipeline(name="x", jobs=(job(word),), owner=word),
        SetSchedule(name="x", pipeline="x", spec=ScheduleSpec(cron="0 0 29 2 *"), owner=word),
        SetTriggers(pipeline="x", triggers={"x": TriggerSpec(on="key", what="*")}, owner=word),
        SetBudget(budget="agent:x", limit=budget),
        SubmitRun(
            run=run,
            name=word,
            jobs=jobs,
            agent_run_id="x",
            budget=budget,
            concurrency=(Concurrency(key=word, limit=1),),
        ),
        AddNote(run=run, text=word),
        SendSignal(run=run, name="x", payload=f'"{word}"'.encode()),
        DeployServices(
            run=f"{run}-2", name=word, jobs=(job("x", type="service", port=80),), wait_ms=600_000
        ),
        PauseStarts(pipeline="x", reason=word),
    ]
