"""After any limits, an answer that lacks a run says so, and every deleted run is counted."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from tests.fsm.driver import call, job
from tests.master.archives import Archive
from tests.sizes import LONG
from titan import limits
from titan.api.activity import GetPipelineHistory, SearchRuns
from titan.api.base import Command
from titan.api.cluster import SetRetention
from titan.api.files import PublishBlob
from titan.api.pipelines import SavePipeline
from titan.api.repairs import PlanRepair, Repair
from titan.api.retention import SetNamespaceRetention, SetPipelineRetention
from titan.api.runs import ListRuns, RetryJob
from titan.api.storage import PruneRuns
from titan.api.usage import GetUsage
from titan.errors import NotFound
from titan.fsm.archive.segments import family_of
from titan.ids import Digest, JobId
from titan.master.history.usage import usage_report

HOUR_MS = 3_600_000
NAMES = ("top", "middle", "leaf", "alone")


def finish(archive: Archive, rng: random.Random) -> None:
    """Of the pipelines, only `leaf` and `alone` have a job for a worker."""
    for _ in range(4):
        archive.wait(1000)
        for run in [one for one in archive.state.runs.values() if not one.ended_ms]:
            if "a" in run.jobs:
                archive.run_job(run.id, "a", rng.randrange(2))


async def work(archive: Archive, rng: random.Random) -> None:
    digest = Digest(f"{archive.state.index:064x}")
    archive.do(PublishBlob(digest=digest, size=100, holders=("m1",)))
    name, below = rng.choice([("top", "middle"), ("top", "leaf"), ("alone", "")])
    jobs = [call("x", below, retries=0) if below else job("a", retries=0)]
    archive.submit(jobs, name=name, bundle=digest)
    finish(archive, rng)
    archive.wait(HOUR_MS)
    failed = [one for one in archive.state.runs.values() if one.root and one.state == "FAILED"]
    if failed and rng.random() < 0.5:  # it then ends after its top-level run
        run = rng.choice(failed)
        archive.apply(RetryJob(run=run.id, job=JobId(next(iter(run.jobs)))))
        finish(archive, rng)
    if rng.random() < 0.2:
        await archive.writer.archive([r for r in archive.state.over if family_of(archive.state, r)])


def limit(rng: random.Random) -> Command:
    count = rng.randrange(1, 6)
    one: dict[str, Any] = rng.choice(
        [{"runs_max": count}, {"keep_ms": count * HOUR_MS}, {"bytes_max": count * 100}]
    )
    return rng.choice(
        [
            *[SetPipelineRetention(name=name, **one) for name in ("top", "top", "top", "alone")],
            SetNamespaceRetention(name="default", **one),
            SetRetention(**rng.choice([one, {"jobs_max": count}])),
            PruneRuns(older_than_ms=count * HOUR_MS),
        ]
    )


async def answers(archive: Archive, times: list[int]) -> dict[Any, tuple[Any, bool]]:
    """What each query finds, and whether it has the note."""
    found: dict[Any, tuple[Any, bool]] = {}
    for name in ("", *NAMES):
        queries = [
            *(ListRuns(name=name, limit=most) for most in (1, 3, 100)),
            *(GetPipelineHistory(name=name, limit=most) for most in (2, 50) if name),
            *(SearchRuns(name=name, since_ms=at_ms) for at_ms in times),
            *(PlanRepair(repair=Repair(pipeline=name, since_ms=at_ms)) for at_ms in times if name),
        ]
        for query in queries:
            reading = archive.reading()
            try:
                rows = await (
                    reading.answer(query) if reading.covers(query) else archive.ask(query)
                )
            except NotFound as error:
                found[query] = set(), "incomplete" in error.hint
                continue
            if isinstance(query, PlanRepair):
                seen = {one.run for one in (*rows.runs, *rows.refused, *rows.left_out)}
            else:
                seen = {one.id for one in getattr(rows, "runs", getattr(rows, "items", rows))}
            found[query] = seen, bool(reading.deleted)
    for at_ms in times:
        usage = GetUsage(namespaces=("default",), since_ms=at_ms)
        report = await usage_report(archive.store, usage, now_ms=archive.now_ms)
        found[usage] = report.total, bool(report.incomplete)
    return found


@pytest.mark.parametrize("seed", range(200 if LONG else 8))
async def test_an_answer_that_lacks_a_deleted_run_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr(limits, "HISTORY_WAIT_S", 60)
    rng = random.Random(seed)
    async with Archive(tmp_path).serving() as archive:
        archive.join()
        archive.do(SavePipeline(name="leaf", jobs=(job("a", retries=0),)))
        archive.do(SavePipeline(name="middle", jobs=(call("x", "leaf", retries=0),)))
        for _ in range(8):
            await work(archive, rng)
        runs = await archive.listed()
        times = [1, *(rng.choice(runs).ended_ms - 1000 for _ in range(4))]
        before = await answers(archive, times)
        assert not any(has_note for _, has_note in before.values())
        for _ in range(2):
            archive.do(limit(rng))
            archive.wait(1)
            await archive.enforce()
            await archive.lead()
            for query, (seen, has_note) in (await answers(archive, times)).items():
                assert has_note or seen == before[query][0], query
            counted = sum(one.runs for one in archive.state.history_cuts.get("default", ()))
            assert counted == len(runs) - len(await archive.listed())
