"""Real tasks that wait, on a worker with one slot."""

import pytest

from tests.cluster import forks
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

LENDS = """
import asyncio, subprocess, sys
from titan.sdk import AsyncClient, TitanJob, current
me = current()
client = me.client
assert client.runs.submit_job(TitanJob("run", command="true")).wait() == "COMPLETED"
subprocess.run([sys.argv[1], "run", "--", "true"], check=True)

async def several():
    async with AsyncClient() as other:
        runs = [await other.runs.submit_job(TitanJob("one", command="true")) for _ in range(3)]
        return await asyncio.gather(*(run.wait() for run in runs))

assert asyncio.run(several()) == ["COMPLETED"] * 3
me.wait_signal("go")
client.store.set("went on", "yes")
"""
KEEPS = "from titan.sdk import current; current().client.store.wait('enough')"
LEAVES = """
from titan.errors import TimedOut
from titan.sdk import TitanJob, current
me = current()
me.suspend_after(0)
print("attempt", me.number)
told = [me.step("pay", me.client.store.incr, "paid")]
try:
    me.wait_signal("go", timeout=0.2)
except TimedOut:
    told.append("nobody")
me.sleep(2.5)
me.submit(TitanJob("child", command="false", retries=0))
told.append(me.client.jobs.wait("child"))
told.append(me.client.store.wait("key"))
told += [me.wait_signal("go").payload, me.wait_signal("go").payload]
me.set_output(told)
"""


REUSED = {"masters": 1, "workers": 1, "slots": 1}


async def until(cluster, run, name, reason):
    return await cluster.wait_until(
        lambda: cluster.client.jobs.get(name, run=run),
        lambda job: job.reason == reason,
        timeout_s=90,
    )


async def test_a_task_lends_its_slot_and_has_it_back_before_it_goes_on(reused):
    client = reused.client
    task = TitanJob("task", script_content=LENDS, args=[forks.program()], retries=0)
    run = await client.runs.submit_job(task)
    await until(reused, run, "task", "waiting for signal 'go'; its slot is lent")
    other = await client.runs.submit_job(
        TitanJob("other", script_content=KEEPS, env={"TITAN_LEND": "0"})
    )
    await reused.wait_until(other.status, lambda state: state == "RUNNING", timeout_s=30)
    await run.signal("go")
    await until(reused, run, "task", "waiting to get its slot back")
    (await reused.kill_leader()).start()
    (worker,) = await client.workers.list()
    assert (worker.running, worker.waiting, await client.store.get("went on")) == (1, 1, None)
    await client.store.set("enough", "1")
    assert await run.wait(60) == "COMPLETED"
    assert (await client.jobs.get("task", run=run)).attempts == 1


async def test_a_suspended_task_finds_each_earlier_wait_as_it_left_it(reused):
    client = reused.client
    run = await client.runs.submit_job(TitanJob("task", script_content=LEAVES, retries=0))
    await until(reused, run, "task", "suspended: waiting for key 'key'")
    (await reused.kill_leader()).start()
    await run.signal("go", "first")
    await client.store.set("key", "then")
    left = await until(reused, run, "task", "suspended: waiting for signal 'go'")
    await client.store.set("key", "now")
    await run.signal("go", "second")
    assert await client.jobs.wait(run, "task", 60) == "COMPLETED"
    assert await run.get_output("task") == [1, "nobody", "FAILED", "then", "first", "second"]
    assert {one.cause for one in left.history} == {"suspended"}
    assert (await client.jobs.get("child", run=run)).attempts == 1


async def test_a_recorded_signal_survives_a_rerun_but_not_a_rerun_from_above(reused):
    script = (
        "from titan.sdk import current; me = current(); me.suspend_after(60)\n"
        "me.client.store.set('heard', me.wait_signal('go').payload); raise SystemExit(1)"
    )
    task = TitanJob("task", script_content=script, depends_on=["above"], retries=0)
    client = reused.client
    run = await client.runs.submit("p", [TitanJob("above", command="true"), task])
    await run.signal("go", "first")
    await client.jobs.wait(run, "task", 60)
    await client.store.delete("heard")
    await client.runs.rerun(run)
    await client.jobs.wait(run, "task", 60)
    assert await client.store.get("heard") == "first"
    await client.jobs.rerun(run, "above")
    await run.signal("go", "second")
    await client.jobs.wait(run, "task", 60)
    assert await client.store.get("heard") == "second"
