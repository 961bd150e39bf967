"""Cancelling, suspending and fixing tasks with steps, from the command line of a secure cluster."""

from __future__ import annotations

import json

import pytest

from tests.cluster.cluster import wait_until

pytestmark = pytest.mark.cluster

RENTAL = """
import signal, sys, time
from titan.errors import Conflict
from titan.sdk import TitanClient, current, step
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
current().suspend_after(0)

def say(text):
    print("effect", text, flush=True)

def release():
    if "busy" in sys.argv:
        time.sleep(1.2)  # Other cancelled jobs lose their connections after a second.
        try:
            TitanClient().store.set("late", "write")
        except Conflict as error:
            say(error.reason)
    say("released")

step("rent", say, "rented")
try:
    if "busy" in sys.argv:
        step("work", lambda: (say("working"), time.sleep(100)))
    current().wait_signal("go")
    step("use", say, "used")
finally:
    say("finally")
    step("release", undoes="rent")(release)
"""


class Operator:
    def __init__(self, cluster, client, folder):
        self.cluster, self.client, self.folder = cluster, client, folder

    async def titan(self, *words):
        code, out, err = await self.cluster.titan("ann", *words, cwd=self.folder)
        assert code == 0, err
        return out, err

    def write(self, source):
        (self.folder / "rental.py").write_text(source)

    async def deploy(self, *args):
        self.write(RENTAL)
        self.run = (await self.titan("deploy", "rental.py", *args))[0].strip()

    async def until(self, state, *, attempts):
        return await wait_until(
            lambda: self.client.jobs.get("rental", run=self.run),
            lambda job: (job.state, len(job.history)) == (state, attempts),
            timeout_s=60,
        )

    async def effects(self, attempt):
        log = await self.client.jobs.logs(self.run, "rental", attempt=attempt)
        return [line.split()[1] for line in log.splitlines() if line.startswith("effect")]

    async def steps(self):
        return [step.name for step in await self.client.jobs.steps(self.run, "rental")]


@pytest.fixture
async def ann(secure_run_as, tmp_path):
    async with secure_run_as.client("ann") as client:
        yield Operator(secure_run_as, client, tmp_path)


@pytest.mark.parametrize("options", [[], ["--clean-up"]])
async def test_a_cancelled_job_records_its_compensation_and_nothing_else(ann, options):
    await ann.deploy("busy")
    await ann.until("RUNNING", attempts=0)
    await wait_until(lambda: ann.effects(1), lambda seen: "working" in seen, timeout_s=60)
    _, err = await ann.titan("cancel", ann.run, *options)
    assert ("SIGTERM" in err) == bool(options)
    await wait_until(ann.steps, ["rent", "release"].__eq__, timeout_s=60)
    assert await ann.effects(1) == ["rented", "working", "finally", "attempt_not_live", "released"]
    await ann.titan("rerun", ann.run)
    await ann.until("FAILED", attempts=2)
    assert await ann.effects(2) == ["finally"]


async def test_a_suspended_job_cleans_up_only_when_it_is_cancelled(ann):
    await ann.deploy()
    await ann.until("PENDING", attempts=1)
    assert "SIGTERM" not in (await ann.titan("cancel", ann.run, "--clean-up"))[1]
    await ann.until("CANCELLED", attempts=2)
    assert [await ann.effects(1), await ann.effects(2)] == [["rented"], ["finally", "released"]]
    assert await ann.steps() == ["rent", "release"]
    ann.write("print('effect other')")
    await ann.titan("rerun", ann.run, "--code", ".", "--start-over")
    await ann.until("COMPLETED", attempts=3)
    assert (await ann.effects(3), await ann.steps()) == (["other"], [])


async def test_a_repair_cancels_with_compensations_and_says_when_it_would_skip_them(ann):
    await ann.deploy()
    await ann.until("PENDING", attempts=1)
    assert (
        "--clean-up" in (await ann.titan("repair", ann.run, "--action", "cancel", "--dry-run"))[0]
    )
    await ann.titan("repair", ann.run, "--action", "cancel", "--clean-up")
    await ann.until("CANCELLED", attempts=2)
    assert await ann.steps() == ["rent", "release"]
    await ann.titan("rerun", ann.run)
    await ann.until("FAILED", attempts=3)
    assert f"titan why {ann.run}" in (await ann.titan("status"))[0]
    assert "--start-over" in (await ann.titan("why", ann.run))[0]


async def test_a_suspended_job_takes_new_code_or_goes_back(ann):
    await ann.deploy()
    await ann.until("PENDING", attempts=1)
    ann.write(RENTAL.replace('"rented"', '"rented-again"'))
    await ann.titan("rerun", ann.run, "--code", ".")
    await ann.until("FAILED", attempts=2)
    assert "--old-code" in (await ann.titan("why", ann.run))[0]
    await ann.titan("rerun", ann.run, "--old-code")
    await ann.until("PENDING", attempts=3)
    ann.write(RENTAL.replace("text, flush", "text.upper(), flush"))
    out, err = await ann.titan("rerun", ann.run, "--code", ".", "--keep-steps", "--json")
    assert (json.loads(out)["jobs"], err) == (["rental"], "")
    await ann.until("PENDING", attempts=4)
    await ann.titan("signal", ann.run, "go")
    await ann.until("COMPLETED", attempts=5)
    effects = [await ann.effects(attempt) for attempt in range(1, 6)]
    assert effects == [["rented"], [], [], [], ["USED", "FINALLY", "RELEASED"]]
