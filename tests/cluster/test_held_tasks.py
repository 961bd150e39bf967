"""Tasks that one release has suspended and another resumes: they are held, or repeat no step."""

import asyncio
import contextlib
import json
import os
import sys

import pytest

from tests.cluster import test_upgrade as upgrade
from tests.cluster.cluster import Cluster, kill, running, titan, wait_until
from tests.cluster.test_upgrade import PATIENCE_S
from titan import __version__
from titan.api import old_records
from titan.cli.submit.follow import follow
from titan.cli.submit.interrupts import Gate

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

OLD, LATEST, NEW = "0.6.0", "0.7.0", __version__
HEAD = """
import os
from pathlib import Path
from titan import __version__
from titan.sdk import current, step, task, use_edition

def effect(name, size=0):
    with open("EFFECTS", "a") as effects:
        print(name, __version__, file=effects)
    if size:
        Path("file").write_bytes(os.urandom(size))
    return name

@task
def call(name):
    return effect(name)

def wait(name="go"):
    current().suspend_after(0)
    current().wait_signal(name)
"""
WRITES = 'step("write", effect, "first", 10); wait(); step("then", effect, "then")'
CALLS = 'call.submit("first").result(); wait(); step("then", effect, "then")'
TASK = """
@task
def program():
    effect("began")
    step("write", effect, "first", 10)
    wait()
"""
HELD = {
    "writes": WRITES,
    "restarted": WRITES,
    "cancelled": WRITES,
    "calls": CALLS,
    "large": WRITES.replace("10", "100_000"),  # Its record is a blob.
    "reverse": f"use_edition(1); {WRITES}",
    "function": TASK,
}
RESUMED = {
    "plain": 'step("first", effect, "first"); wait(); step("then", effect, "then")',
    "graph": 'use_edition(3)\nif __name__ == "__main__": '
    + CALLS.replace("call.submit(", "current().client.submit(call, "),
    "lone": f'use_edition(3); step("large", bytes, 100_000); {CALLS}',
}
# It has no records when the upgrade begins. Its error handler and large step look like old ones.
QUEUED = """
call.submit("first").result()
step("large", bytes, 100_000)
try:
    raise KeyError
except KeyError:
    step("handler", effect, "handler")
wait()
step("then", effect, "then")
wait("last")
step("last", effect, "last")
"""


@pytest.fixture
def old():
    yield from upgrade.forked(upgrade.RELEASE_0_6)


@pytest.fixture
def latest():
    yield from upgrade.forked(upgrade.LATEST)


class Site:
    """A cluster of an earlier release with one project for each program."""

    def __init__(self, folder, old):
        self.folder, self.old, self.runs = folder, old, {}
        self.cluster = cluster = Cluster(folder / "c", masters=1, workers=1, slots=4)
        self.client = cluster.client
        self.new_master, self.new_worker = cluster.masters[0], cluster.workers[0]
        self.old_worker = self.new_worker.with_options("--env", "PYTHONPATH", env=old)
        cluster.masters[0] = self.new_master.with_options(env=old)
        cluster.workers[0] = self.old_worker

    async def titan(self, *words, env=None, cwd=None):
        env = {**(env or {}), "TITAN_MASTERS": self.cluster.addresses[0]}
        code, out, err = await titan(*words, env=env, cwd=cwd, timeout_s=PATIENCE_S)
        assert code == 0, out + err
        return out

    async def deploy(self, name, body, *options):
        (project := self.folder / name).mkdir()
        head = HEAD.replace("EFFECTS", str(self.folder / f"{name}.effects"))
        (project / "program.py").write_text(head + body)
        if name == "reverse":
            (project / "pyproject.toml").write_text("[tool.titan]\nedition = 3\n")
        words = ("deploy", "program.py", *options)
        if body == TASK:
            await self.titan("deploy", "program.py:program", env=self.old, cwd=project)
            words = ("run", "program", "--detach")
        await self.titan(*words, env=self.old, cwd=project)
        await self.note_run(name)

    async def note_run(self, name):
        runs = {run["id"] for run in json.loads(await self.titan("runs", "--json", env=self.old))}
        (self.runs[name],) = runs - set(self.runs.values())

    async def job(self, name):
        return await self.client.jobs.get("program", run=self.runs[name])

    async def suspended(self, name, *, times):
        job = await wait_until(
            lambda: self.job(name),
            lambda job: len(job.history) >= times and job.state != "RUNNING",
            timeout_s=2 * PATIENCE_S,
        )
        assert [one.cause for one in job.history] == ["suspended"] * times, (name, job.reason)

    async def signal(self, *names, signal="go"):
        for name in names:
            await self.titan("signal", self.runs[name], signal)

    async def completes(self, name):
        ended = await self.cluster.wait_over(self.runs[name], timeout_s=2 * PATIENCE_S)
        assert ended.state == "COMPLETED", await self.client.jobs.logs(ended.id, "program")
        return self.effects(name)

    def effects(self, name):
        return (self.folder / f"{name}.effects").read_text().splitlines()

    async def replace(self, members, new):
        members[0] = await upgrade.replace(members[0], new)
        await self.cluster.wait_ready(timeout_s=PATIENCE_S)

    @contextlib.asynccontextmanager
    async def running_0_6_0(self):
        """Only that release's command line can reach the cluster until `leave_0_6_0`."""
        self.cluster.processes.start()
        try:
            await self.shows("online", "workers", "list")
            yield
        except AssertionError:
            self.cluster.show_logs()
            raise
        finally:
            await self.cluster.stop()

    async def shows(self, text, *words):
        env = {**self.old, "TITAN_MASTERS": self.cluster.addresses[0]}
        await wait_until(
            lambda: titan(*words, env=env, timeout_s=PATIENCE_S),
            lambda ended: text in ended[1],
            timeout_s=2 * PATIENCE_S,
        )

    async def leave_0_6_0(self):
        masters, workers = self.cluster.masters, self.cluster.workers
        kill(workers[0])
        kill(masters[0])
        masters[0], workers[0] = self.new_master, self.new_worker
        self.cluster.processes.start()
        await self.cluster.wait_ready(timeout_s=PATIENCE_S)

    async def held(self):
        items = (await self.client.get_attention()).items
        runs = {item.run for item in items if item.cause == old_records.CAUSE}
        assert len(runs) == len(items), items
        return {name for name, run in self.runs.items() if run in runs}


async def test_only_tasks_with_old_records_are_held_and_none_repeats_a_step(tmp_path, old):
    site = Site(tmp_path, old)
    cluster, runs = site.cluster, site.runs
    async with site.running_0_6_0():
        for name, body in (HELD | RESUMED).items():
            await site.deploy(name, body)
        for run in runs.values():
            await site.shows("suspended: waiting for signal", "why", run, "program")
        await site.titan("pause", "--all", env=old)
        await site.deploy("queued", QUEUED)
        await site.titan("pause", runs["queued"], env=old)
        await site.titan("resume", "--all", env=old)
        before = {name: site.effects(name) for name in HELD}

        await site.leave_0_6_0()
        assert await site.held() == set(HELD) - {"large"}
        await site.signal(*HELD, *RESUMED)
        for name in RESUMED:
            assert await site.completes(name) == [f"first {OLD}", f"then {NEW}"]
        await site.suspended("large", times=2)
        assert await site.held() == set(HELD)
        why = await site.titan("why", runs["writes"])
        assert "edition 1 or 2" in why
        assert f"titan cancel {runs['writes']}" in why
        assert "write" in await site.titan("steps", runs["writes"])
        await site.titan("steps", runs["calls"])  # The task stands for its calls.
        assert old_records.CAUSE in await site.titan("status", runs["writes"])

        for name in "cancelled", "restarted", "function":
            await site.titan("cancel", runs[name])
            assert (await cluster.wait_over(runs[name], timeout_s=PATIENCE_S)).state == "CANCELLED"
        for name, options in ("cancelled", []), ("restarted", ["--start-over"]):
            (tmp_path / name / "changed").touch()
            await site.titan("rerun", runs[name], "--code", str(tmp_path / name), *options)
        await site.signal("restarted", "cancelled")
        assert await site.completes("restarted") == [f"first {OLD}", f"first {NEW}", f"then {NEW}"]

        await site.titan("resume", runs["queued"])
        await site.suspended("queued", times=1)
        await site.signal("queued")
        await site.suspended("queued", times=2)

        waiting = ["writes", "cancelled", "calls", "large", "reverse"]
        assert await site.held() == set(waiting)
        for name in HELD.keys() - {"restarted"}:
            assert site.effects(name) == before[name]
        for name in set(waiting) - {"large"}:
            await site.suspended(name, times=1)
        await site.signal("queued", signal="last")
        effects = [f"{name} {NEW}" for name in ("first", "handler", "then", "last")]
        assert await site.completes("queued") == effects


DETACHED = """
@task(detach=True)
def program():
    step("write", effect, "first", 10)
    wait()
    step("then", effect, "then")

program.submit()
"""


async def test_a_detached_task_that_was_sent_by_value_can_start_over(tmp_path, old):
    site = Site(tmp_path, old)
    cluster = site.cluster
    head = HEAD.replace("EFFECTS", str(tmp_path / "sent.effects"))
    (project := tmp_path / "sent").mkdir()
    async with site.running_0_6_0():
        env = {**os.environ, **old, "TITAN_MASTERS": cluster.addresses[0]}
        words = sys.executable, "-c", head + DETACHED
        sender = await asyncio.create_subprocess_exec(*words, env=env, cwd=project)
        assert await sender.wait() == 0
        await site.note_run("sent")
        await site.shows("suspended: waiting for signal", "why", run := site.runs["sent"])
        await site.leave_0_6_0()
        await wait_until(site.held, lambda held: held == {"sent"}, timeout_s=PATIENCE_S)
        for options, told in (["--clean-up"], "until its hold ends"), ([], "no compensations"):
            code, _, err = await titan("cancel", run, *options, "--masters", cluster.addresses[0])
            assert (code, told in err, "rerun" in err) == (0, True, False), err
        assert (await cluster.wait_over(run, timeout_s=PATIENCE_S)).state == "CANCELLED"
        await site.titan("rerun", run, "--start-over")
        await site.signal("sent")
        # Its pickle holds the sender's `__version__`.
        assert await site.completes("sent") == [f"first {OLD}", f"first {OLD}", f"then {OLD}"]


# These steps differ only in their closures, which the previous release has compared.
REFUSES = f"""
from concurrent.futures import ThreadPoolExecutor
with ThreadPoolExecutor(2) as pool:
    assert list(pool.map(lambda n: step("square", lambda: n * n), (2, 3))) == [4, 9]
{RESUMED["plain"]}
"""


async def test_the_previous_release_finishes_a_task_that_this_one_refuses(tmp_path, latest):
    site = Site(tmp_path, latest)
    cluster = site.cluster
    async with running(cluster):
        await site.deploy("refused", REFUSES)
        await site.suspended("refused", times=1)
        await site.replace(cluster.masters, site.new_master)
        await site.replace(cluster.workers, site.new_worker)
        await site.signal("refused")
        await site.suspended("refused", times=2)
        assert await site.held() == {"refused"}

        await site.titan("pause", "--all")
        await site.replace(cluster.workers, site.old_worker)
        assert await site.held() == set()
        listed = json.loads(await site.titan("cluster", "upgrade", "--json"))
        assert [one["run"] for one in listed["old_tasks"]] == [site.runs["refused"]]
        assert not listed["is_held"]
        assert f"keep one worker of {LATEST}" in listed["next"]["text"]
        await site.titan("resume", "--all")
        assert await site.completes("refused") == [f"first {LATEST}", f"then {LATEST}"]


WITH_PLAIN_KEYS = """
step("first", effect, "first")
wait()
step("then", effect, "then")
wait("last")
step("last", effect, "last")
"""


async def test_a_rollback_repeats_no_step_of_this_release(tmp_path, latest):
    site = Site(tmp_path, latest)
    cluster = site.cluster
    cluster.workers[0] = site.new_worker
    async with running(cluster):
        await site.deploy("plain", WITH_PLAIN_KEYS)
        await site.suspended("plain", times=1)
        await site.signal("plain")  # A leader of the previous release starts it again.
        await site.suspended("plain", times=2)

        await site.replace(cluster.workers, site.old_worker)
        await site.signal("plain", signal="last")
        await site.suspended("plain", times=3)
        await site.replace(cluster.masters, site.new_master)
        assert (await site.client.jobs.why(site.runs["plain"], "program")).code == "version"

        await site.replace(cluster.workers, site.new_worker)
        assert await site.completes("plain") == [f"{it} {NEW}" for it in ("first", "then", "last")]


# The leader does not look for old calls below a job of edition 3.
UNNOTICED = """
from titan.api.runs import AddJobs
from titan.sdk import current, step
from titan.spec.model import JobSpec

me = current()
if me.number == 1:
    old = JobSpec(id="a.f.0123456789ab", argv=(b"true",), edition=1)
    me._call(me._there()._write(AddJobs(run=me.run, jobs=(old,))))
    raise SystemExit(1)
step("next", bool)
"""


async def test_an_attempt_that_finds_old_records_suspends_itself(shared, tmp_path, capsys):
    (tmp_path / "old.py").write_text(UNNOTICED)
    (tmp_path / "old.yaml").write_text("jobs: [{id: a, command: python old.py, retries: 1}]")
    client = shared.client
    run = await client.runs.submit_yaml(tmp_path / "old.yaml")
    why = await wait_until(
        lambda: client.jobs.why(run, "a"),
        lambda found: found.code in ("held", "over"),
        timeout_s=PATIENCE_S,
    )
    assert (why.code, await client.jobs.steps(run, "a")) == ("held", [])
    await client.runs.cancel(run)
    await shared.wait_over(run.id, timeout_s=PATIENCE_S)

    await client.runs.rerun(run)
    following = asyncio.create_task(follow(client, run.id, Gate(), quiet=False))

    async def printed():
        return capsys.readouterr().out

    told = f"a is {old_records.CAUSE}; see `titan why {run.id}"
    await wait_until(printed, lambda out: told in out, timeout_s=PATIENCE_S)
    await client.runs.cancel(run)
    await following
