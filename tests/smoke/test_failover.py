"""Runs and schedules outlive the death of leaders, and of all masters at once."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, titan
from tests.cluster.pipelines import append_job, deploy, held, levels, starts, write_pipeline
from tests.cluster.test_control_flow import states
from tests.cluster.top import top
from tests.sizes import LONG
from tests.smoke.test_commands import as_json, call
from titan.sdk import AsyncClient, TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

REUSED = {"masters": 3, "workers": 2, "slots": 4}


def listed(folder: Path) -> list[str]:
    return [path.name for path in folder.iterdir()]


def finished(folder: Path) -> int:
    return sum(name.endswith(".done") for name in listed(folder))


async def wait_finished(cluster: Cluster, folder: Path, at_least: int) -> None:
    async def look() -> int:
        return finished(folder)

    await cluster.wait_until(look, lambda count: count >= at_least, timeout_s=60)


class Writer:
    """Writes one key after the other; knows how many were acknowledged and the longest pause between."""

    def __init__(self, cluster: Cluster) -> None:
        self._client = AsyncClient(cluster.addresses)
        self._task: asyncio.Task[None] | None = None
        self._moved = asyncio.Event()
        self._stopping = False
        self._last = time.monotonic()
        self.written = 0
        self.longest_gap_s = 0.0

    async def __aenter__(self) -> Writer:
        self._task = asyncio.create_task(self._write(), name="writer")
        await self.next_write()
        return self

    async def __aexit__(self, *_: object) -> None:
        assert self._task is not None
        self._stopping = True
        await self._task
        await self._client.close()

    async def next_write(self) -> None:
        self._moved.clear()
        async with asyncio.timeout(30):
            await self._moved.wait()

    async def _write(self) -> None:
        while not self._stopping:
            await self._client.store.set(f"written/{self.written:06}", str(self.written))
            self.written += 1
            now = time.monotonic()
            self.longest_gap_s = max(
                self.longest_gap_s, now - self._last if self.written > 1 else 0
            )
            self._last = now
            self._moved.set()
            await asyncio.sleep(0.03)  # or it would take a whole CPU


async def test_a_run_outlives_three_leaders_and_no_job_starts_twice(
    reused: Cluster, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    jobs = levels(tmp_path, depth=5, width=6, sleep_s=0.4)
    run = await deploy(reused, write_pipeline(tmp_path / "levels.yaml", jobs))
    async with Writer(reused) as writer:
        for at_least in (3, 9, 15):
            await wait_finished(reused, tmp_path, at_least)
            dead = await reused.kill_leader()
            assert finished(tmp_path) < len(jobs), "the kill came too late to prove anything"
            await reused.leader(unlike=dead.address)
            await writer.next_write()
            dead.start()
        view = await reused.wait_over(run, timeout_s=90)
    record_property("longest_write_gap_ms", round(writer.longest_gap_s * 1000))
    sys.stdout.write(
        f"{writer.written} writes, the longest gap {writer.longest_gap_s * 1000:.0f} ms\n"
    )
    kept = {item.key: item.value for item in await reused.client.store.list("written/")}
    assert kept == {f"written/{number:06}": str(number) for number in range(writer.written)}
    assert view.jobs == {"COMPLETED": 30}
    assert set(starts(tmp_path, jobs).values()) == {1}
    assert {job.attempts for job in (await reused.jobs(run)).values()} == {1}


async def test_all_masters_killed_at_once_lose_nothing_that_was_acknowledged(
    reused: Cluster, tmp_path: Path
) -> None:
    jobs = levels(tmp_path, depth=4, width=3, sleep_s=0.5)
    run = await deploy(reused, write_pipeline(tmp_path / "levels.yaml", jobs))
    written = 0
    while finished(tmp_path) < 4:
        await reused.client.store.set(f"acknowledged/{written}", str(written))
        written += 1
        await asyncio.sleep(0.03)
    over_before = {job.id for job in (await reused.jobs(run)).values() if job.state == "COMPLETED"}
    reused.kill_all_masters()
    for master in reused.masters:
        master.start()
    view = await reused.wait_over(run, timeout_s=90)
    # Each job fails when a parent has not left its file, so COMPLETED also says: no child too early.
    assert view.jobs == {"COMPLETED": 12}
    after = await reused.jobs(run)
    assert all(after[job].attempts == 1 for job in over_before)
    for number in range(written):
        assert await reused.client.store.get(f"acknowledged/{number}") == str(number)


TICK = """
name: tick
project: false
schedule: {cron: "* * * * * *", catchup: all}
jobs:
  - id: note
    command: "echo $TITAN_PARAM_scheduled_time_ms"
"""


async def fires(cluster: Cluster, *, more: int) -> None:
    """Until the schedule has fired so many times more."""
    before = len((await cluster.client.schedules.get("tick")).firings)
    await cluster.wait_until(
        lambda: cluster.client.schedules.get("tick"),
        lambda view: len(view.firings) >= before + more,
        timeout_s=15,
    )


async def test_every_second_fires_once_while_leaders_are_killed(
    reused: Cluster, tmp_path: Path
) -> None:
    file = tmp_path / "tick.yaml"
    file.write_text(TICK)
    masters = ("--masters", ",".join(reused.addresses))
    code, out, err = await titan("deploy", str(file), *masters)
    assert code == 0, err
    assert "tick version 1 is scheduled" in out
    client = reused.client
    for _ in range(2):
        await fires(reused, more=2)
        killed = await reused.kill_leader()
        killed.start()
        await reused.leader(unlike=killed.address)
    await fires(reused, more=2)
    assert await client.schedules.pause("tick") is True

    view = await client.schedules.get("tick")
    times = [one.nominal_ms for one in view.firings if one.outcome == "started"]
    assert len(times) >= 6
    assert times == list(range(times[0], times[-1] + 1, 1000)), "each second, none twice"
    runs = [run for run in await client.runs.list(limit=100) if run.schedule == "tick"]
    assert {run.id for run in runs} == {one.run for one in view.firings}
    for run in runs:
        assert (await reused.wait_over(run.id, timeout_s=30)).state == "COMPLETED"
    printed = {(await client.jobs.logs(run.id, "note")).strip() for run in runs}
    assert printed == {str(at) for at in times}

    code, out, _ = await titan("schedules", "get", "tick", *masters)
    assert code == 0
    assert "paused" in out
    assert (await titan("schedules", "explain", "--cron", "61 * * * *"))[0] == 2
    now = await client.schedules.run("tick")
    assert await now.wait(timeout=20) == "COMPLETED"
    assert await client.schedules.delete("tick") is True


TOTAL, STEP = (1000, 50) if LONG else (15, 8)


# Each planner adds jobs, the next planner among them, and lets the report wait for them: in one change.
PLANNER = """
import sys
from titan.errors import InvalidSpec
from titan.sdk import RunEdits, TitanClient, TitanJob, current

number, step, total = map(int, sys.argv[1:])
me = current()
first = 3 + number * step
names = [f"w{n}" for n in range(first, min(first + step, total))]
jobs = [TitanJob(name, command="true", depends_on=[me.job]) for name in names[:-1]]
if first + step < total:
    text = open(__file__).read()
    names[-1] = f"plan-{number + 1}"
    args = [number + 1, step, total]
    jobs.append(TitanJob(names[-1], script_content=text, args=args, depends_on=[me.job]))
else:
    me.client.store.wait("killed")  # however slow the test is, the run is not complete before that
    jobs.append(TitanJob(names[-1], command="true", depends_on=[me.job]))
edits = RunEdits().add(jobs).set("report", depends_on=names)
try:
    TitanClient().runs.mutate(me.run, edits, reason=f"step {number}")
except InvalidSpec as error:
    if "duplicate_job" not in str(error):  # else an earlier attempt of this job has done it
        raise
"""


async def test_a_run_grows_by_its_own_tasks_while_leaders_are_killed(
    reused: Cluster, record_property: Callable[[str, object], None]
) -> None:
    began = time.monotonic()
    run = await reused.client.runs.submit(
        "grows",
        [
            TitanJob("seed", command="true"),
            TitanJob("plan-0", script_content=PLANNER, args=[0, STEP, TOTAL], depends_on=["seed"]),
            TitanJob("report", command="true", depends_on=["plan-0"]),
        ],
    )

    async def size() -> int:
        return sum((await reused.run_view(run.id)).jobs.values())

    for at_least in (0.15 * TOTAL, 0.35 * TOTAL, 0.65 * TOTAL) if LONG else (STEP,):
        await reused.wait_until(size, lambda now, n=at_least: now >= n, timeout_s=60)  # type: ignore[misc]
        dead = await reused.kill_leader()
        await reused.leader(unlike=dead.address)
        assert await size() < TOTAL, "the kill came too late to prove anything"
        dead.start()
    await reused.client.store.set("killed", "yes")
    view = await reused.wait_over(run.id, timeout_s=60)
    took_s = time.monotonic() - began
    jobs = await reused.jobs(run.id)
    assert view.jobs == {"COMPLETED": TOTAL}
    planners = [name for name in jobs if name.startswith("plan-")]
    history = await reused.client.runs.revisions(run.id)
    assert [one.note for one in history[::-1]] == [f"step {n}" for n in range(len(planners))]
    assert {one.by.partition(",")[0] for one in history} == {f"job '{name}'" for name in planners}
    last = jobs["report"]
    assert len(last.parents) == (TOTAL - 3) % STEP
    assert last.started_ms >= max(job.ended_ms for name, job in jobs.items() if name != last.id)
    again = Counter(each.cause for job in jobs.values() for each in job.history[:-1])
    record_property("seconds", round(took_s, 1))
    sys.stdout.write(
        f"3 jobs grew to {len(jobs)} by {len(history)} changes in {took_s:.1f} s while leaders "
        f"were killed; jobs that ran again: {dict(again)}\n"
    )


async def test_all_that_is_under_way_outlives_one_leader(reused: Cluster, tmp_path: Path) -> None:
    """Each part starts something before the kill, and checks it afterwards."""
    async with AsyncExitStack() as parts:
        with held(tmp_path / "lock") as wait:
            for part in (a_fan_out, a_sub_run, a_pause):
                await parts.enter_async_context(part(reused, tmp_path, wait))
            await parts.enter_async_context(limits(reused, tmp_path))
            async with the_status(reused), the_picture(reused):
                await reused.kill_leader()


@asynccontextmanager
async def a_fan_out(cluster: Cluster, folder: Path, wait: str) -> AsyncIterator[None]:
    started = folder / "started"
    started.mkdir()
    jobs = [
        {"id": "split", "command": "echo '{\"items\": [0, 1, 2, 3]}' > $TITAN_OUTPUT"},
        {
            "id": "each",
            "depends_on": "split",
            "foreach": "outputs.split.items",
            "when": "item != 2",
            "command": f"echo x >> {started}/$TITAN_ITEM_INDEX; [ $TITAN_ITEM = 0 ] || {wait}; "
            "echo $((TITAN_ITEM * 10)) > $TITAN_OUTPUT",
        },
        {"id": "yes", "depends_on": "each", "when": "outputs.each[3] == 30", "command": "true"},
        {"id": "no", "depends_on": "each", "when": "outputs.each[3] != 30", "command": "true"},
        {
            "id": "end",
            "depends_on": ["yes", "no"],
            "trigger_rule": "none_failed",
            "command": "true",
        },
    ]
    run = str(await cluster.client.runs.submit_yaml(write_pipeline(folder / "fan.yaml", jobs)))
    found = await cluster.wait_until(
        lambda: states(cluster, run), lambda seen: seen.get("each.0") == "COMPLETED", timeout_s=20
    )
    assert found["each"] == "PENDING"
    yield
    assert (await cluster.wait_over(run, timeout_s=40)).state == "COMPLETED"
    found = await states(cluster, run)
    assert (found["yes"], found["no"], found["end"]) == ("COMPLETED", "SKIPPED", "COMPLETED")
    assert found["each.2"] == "SKIPPED"
    assert await cluster.client.jobs.output(run, "each") == [0, 10, None, 30]
    assert {file.name: file.read_text() for file in started.iterdir()} == dict.fromkeys(
        "013", "x\n"
    )


@asynccontextmanager
async def a_sub_run(cluster: Cluster, folder: Path, wait: str) -> AsyncIterator[None]:
    inner = [
        append_job(folder, "one", parents=[], sleep_s=0),
        append_job(folder, "two", parents=["one"], sleep_s=0),
    ]
    inner[0]["command"] += f" && {{ {wait}; }}"
    assert (
        await cluster.client.pipelines.set("inner", write_pipeline(folder / "p.yaml", inner)) == 1
    )
    jobs = [
        TitanJob("sub", type="pipeline", pipeline="inner"),
        TitanJob("after", command=f"echo after >> {folder}/after", depends_on=["sub"]),
    ]
    run = str(await cluster.client.runs.submit("outer", jobs))
    seen = await cluster.wait_until(
        lambda: cluster.jobs(run), lambda jobs: jobs["sub"].subrun, timeout_s=20
    )
    child = seen["sub"].subrun
    await cluster.wait_until(
        lambda: states(cluster, child), lambda found: found["one"] == "RUNNING", timeout_s=20
    )
    yield
    assert (await cluster.wait_over(run, timeout_s=40)).state == "COMPLETED"
    view = await cluster.run_view(child)
    assert (view.state, view.parent_run, view.parent_job) == ("COMPLETED", run, "sub")
    assert starts(folder, inner) == {"one": 1, "two": 1}
    assert (folder / "after").read_text() == "after\n"


@asynccontextmanager
async def a_pause(cluster: Cluster, _: Path, wait: str) -> AsyncIterator[None]:
    client = cluster.client
    jobs = [TitanJob("a", command=wait), TitanJob("b", command="true", depends_on=["a"])]
    run = await client.runs.submit("etl", jobs)
    await cluster.wait_until(
        lambda: client.jobs.get("a", run=run), lambda job: job.state == "RUNNING", timeout_s=20
    )
    said = await call(cluster, "pause", run.id, "--reason", "the disk is moved")
    assert f"titan resume {run.id}" in said
    yield
    assert await client.jobs.wait(run, "a", 30) == "COMPLETED"
    why = await client.jobs.why(run, "b")
    assert why.code == "paused"
    assert "the disk is moved" in why.text
    assert (await client.jobs.get("b", run=run)).attempts == 0
    assert "has paused" in await call(cluster, "status", run.id)
    assert [one["run"] for one in await as_json(cluster, "pause")] == [run.id]
    assert await call(cluster, "resume", run.id) == f"run {run.id} is resumed\n"
    assert (await cluster.wait_over(run.id, timeout_s=30)).state == "COMPLETED"


SPENDS = "import titan.sdk; titan.sdk.current().spend('tokens', 150)"


@asynccontextmanager
async def limits(cluster: Cluster, folder: Path) -> AsyncIterator[None]:
    """Quotas, keys and rates, which stay in their namespace."""
    team = await as_json(cluster, "namespaces", "set", "ml", "--quota", "slots=1")
    assert team["quota"] == {"slots": 1}
    rate = {"tokens": "100/h"}
    spends, asks = (
        TitanJob("a", script_content=SPENDS, rate=rate),
        TitanJob("a", command="true", rate=rate),
    )
    async with AsyncClient(cluster.addresses, namespace="ml") as ml:
        assert await (await ml.runs.submit("ask", [spends])).wait(60) == "COMPLETED"
        with held(folder / "team-lock") as wait:
            waits = TitanJob("a", command=wait)
            runs = [await ml.runs.submit("sync", [waits], concurrency=key) for key in "xxy"]
            await cluster.wait_until(
                lambda: ml.jobs.get("a", run=runs[0]), lambda job: job.live, timeout_s=20
            )
            yield
            outside = await cluster.client.runs.submit("ask", [asks], concurrency="x")
            assert await outside.wait(60) == "COMPLETED"
            reasons = [(await ml.jobs.why(run, "a")).code for run in runs]
            assert reasons == ["running", "concurrency", "quota"]
            assert (await cluster.client.namespaces.limits()).keys == ()
            found = await ml.namespaces.limits()
            assert [(one.key, one.waiting) for one in found.keys] == [("x", 1), ("y", 0)]
            assert [(one.name, one.spent) for one in found.rates] == [("tokens", 150)]
        assert [await run.wait(60) for run in runs] == ["COMPLETED"] * 3
        late = await ml.runs.submit("ask", [asks])
        assert (await ml.jobs.why(late, "a")).code == "rate"
        await late.cancel()


@asynccontextmanager
async def the_status(cluster: Cluster) -> AsyncIterator[None]:
    status, leader = await as_json(cluster, "cluster", "status"), await cluster.leader()
    assert set(status) >= {"cluster_id", "masters", "workers"}
    assert sorted(m["role"] for m in status["masters"]) == ["follower", "follower", "leader"]
    assert {m["address"] for m in status["masters"]} == set(cluster.addresses)
    for master in status["masters"]:
        assert set(master) >= {"id", "address", "http", "role", "member", "term", "applied_index"}
    for worker in status["workers"]:
        assert set(worker) >= {"id", "state", "capabilities", "slots", "running"}
        assert (worker["state"], worker["slots"]) == ("online", 4)
    yield
    status = await as_json(cluster, "cluster", "status")
    roles = {m["address"]: m["role"] for m in status["masters"]}
    assert roles[leader.address] == "down"
    assert sorted(roles.values()) == ["down", "follower", "leader"]


@asynccontextmanager
async def the_picture(cluster: Cluster) -> AsyncIterator[None]:
    """Of `titan top`, in a terminal and through a pipe."""
    async with top(cluster) as (terminal, process):
        first = await terminal.until(lambda page: "2 workers" in page)
        old = await cluster.leader()
        assert f"leader {old.address}" in first
        yield
        new = await cluster.leader(unlike=old.address)
        await terminal.until(lambda page: f"leader {new.address}" in page)
        os.write(terminal.fd, b"q")
        assert await asyncio.wait_for(process.wait(), 20) == 0
        await terminal.until(lambda _: terminal.seen.endswith(b"\x1b[?1049l"))  # the shell's page
    assert (await call(cluster, "top")).count("online") == 2
    assert (await as_json(cluster, "top"))["overview"]["workers_online"] == 2
