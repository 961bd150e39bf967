"""`--json` has the keys of HTTP, and those that programs have always found."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from titan.api.coordination import ClaimView, KvView, LockView
from titan.api.gates import DecisionView, GateView
from titan.api.jobs import JobView
from titan.api.masters import masters_of
from titan.api.mutations import Fields, VertexView
from titan.api.pipelines import PipelineView
from titan.api.printed import as_printed
from titan.api.runs import RunView
from titan.api.schedules import ScheduleView
from titan.api.services import ServiceView
from titan.api.states import AttemptRecord
from titan.api.upcoming import scheduled
from titan.api.workers import WorkerView
from titan.ids import AttemptId, Digest, JobId, RunId, WorkerId
from titan.spec.model import Input, JobSpec, ScheduleSpec
from titan.wire.messages import ClusterInfo, MasterInfo

RUN, JOB = RunId("r-1"), JobId("a")
ENDED = AttemptRecord(AttemptId(3), WorkerId("w-1"), 1, 2, 1, "")
VIEWS: dict[str, tuple[Any, dict[str, Any]]] = {
    "run": (
        RunView(id=RUN, name="n", state="RUNNING", over=False, created_ms=1, ended_ms=0, jobs={}),
        {"id": "r-1", "name": "n", "state": "RUNNING", "created_ms": 1, "jobs": {}},
    ),
    "job": (
        JobView(
            run=RUN, id=JOB, state="PENDING", reason="", worker=WorkerId(""), attempts=1,
            retries_used=0, exit_code=None, parents=(), started_ms=0, ended_ms=0,
            live=AttemptId(0), history=(ENDED,),
        ),
        {"worker": None, "subrun": None, "decisions": (), "history": [msgspec.structs.asdict(ENDED)]},
    ),
    "retracted job": (
        JobView(
            run=RUN, id=JOB, state="PENDING", reason="", worker=WorkerId(""), attempts=2,
            retries_used=0, exit_code=None, parents=(), started_ms=0, ended_ms=0,
            live=AttemptId(0), history=(msgspec.structs.replace(ENDED, cause="retracted"), ENDED),
        ),
        {"attempts": 2, "attempts_started": 1},
    ),
    "worker": (
        WorkerView(
            id=WorkerId("w-1"), name="", state="online", capabilities=(), slots=1, resources={},
            running=0, jobs=[],
        ),
        {"id": "w-1", "pool": None, "used": {}, "ephemeral": False},
    ),
    "service": (
        ServiceView(
            name="web", run=RUN, run_name="n", state="PENDING", health="starting", address="",
            worker=WorkerId(""), reason="", restarts=0, since_ms=0, version="", attempt=AttemptId(0),
        ),
        {"address": None, "worker": None, "version": None},
    ),
    "gate": (
        GateView(
            run=RUN, run_name="n", id=JOB, after=JobId(""), state="WAITING", reason="", message="",
            opened_ms=0, due_ms=0, wanted=1, users=(), roles=(), form={"why": Input()},
            decisions=(
                DecisionView(
                    decision="approve", by="ann", role="", at_ms=1, comment="", answers={}, round=1
                ),
            ),
        ),
        {"name": "n", "after": None, "form": {"why": msgspec.structs.asdict(Input())}},
    ),
    "key": (
        KvView(key="k", value=b"\xff", members=None, version=3, expires_ms=0),
        {"key": "k", "value": "/w==", "encoding": "base64"},
    ),
    "lock": (
        LockView(
            name="l", slots=1, waiting=0,
            holders=[ClaimView(token=7, due_ms=1, position=0, owner="", data="")],
        ),
        {"name": "l", "slots": 1, "waiting": 0},
    ),
    "pipeline": (
        PipelineView(
            name="n", version=2, versions=(1, 2), count=1, saved_ms=1, owner="", bundle=Digest("b"),
            digests=(Digest("b"),), inputs={"day": Input()}, jobs=(JobSpec(id=JOB),),
        ),
        {"jobs": 1, "blobs": ("b",), "parameters": {"day": msgspec.structs.asdict(Input())}},
    ),
    "vertex": (
        VertexView(
            id=JOB, state="PENDING", reason="", trigger="all_success",
            fields=Fields(depends_on=("b",), args=(b"\xff",)),
        ),
        {"id": "a", "state": "PENDING", "reason": "", "parents": ["b"], "args": ["�"]},
    ),
}  # fmt: skip


@pytest.mark.parametrize("noun", VIEWS)
def test_what_a_command_prints_has_the_keys_of_http_and_its_own(noun: str) -> None:
    view, own = VIEWS[noun]
    printed = as_printed(view)
    answered = msgspec.json.decode(msgspec.json.encode(view))
    assert not set(answered) - set(printed)
    assert {name: printed[name] for name in own} == own
    msgspec.json.encode(printed)


def test_a_schedule_is_printed_with_its_times_and_its_own_fields_beside_them() -> None:
    view = ScheduleView(
        name="nightly", spec=ScheduleSpec(cron="0 2 * * *"), pipeline="etl", version=0,
        parameters={}, owner="", is_paused=False, last_nominal_ms=0, queued=(), live=(),
        backfill_until_ms=0, backfill_done_ms=0,
    )  # fmt: skip
    printed = as_printed(scheduled(view, count=1, now_ms=0))
    assert printed["next_ms"] == 2 * 3_600_000 == printed["upcoming"][0]["at_ms"]
    assert (printed["cron"], printed["overlap"], printed["version"]) == ("0 2 * * *", "allow", None)
    assert printed["schedule"]["name"] == printed["name"] == "nightly"


def test_masters_are_printed_as_members() -> None:
    info = ClusterInfo(
        cluster_id="c", leader="x:1", masters=[MasterInfo(id="m-1", address="x:1", is_learner=True)]
    )
    printed = as_printed(masters_of(info))
    assert (printed["version"], printed["holds_version"]) == (0, False), "nobody says it"
    (master,) = printed["masters"]
    assert (master["member"], master["is_learner"], master["lag"]) == ("learner", True, 0)
