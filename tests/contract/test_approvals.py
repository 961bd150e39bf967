"""`request_approval` in real jobs: each request has a gate, which lives as long as its task's steps."""

import re
from pathlib import Path

import pytest

from tests.cluster.cluster import titan, wait_until
from titan.errors import AccessDenied, Conflict
from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]


def file_of_guide(page: str, name: str) -> str:
    text = (Path(__file__).parents[2] / "docs/agents" / page).read_text()
    return re.findall(rf"(?s)```python\n# {name}\n(.*?)```", text)[0]


async def suspended_at_gate(client, run):
    """Return the gate that the job `a` waits for, once it has no process."""

    async def look():
        job = await client.jobs.get("a", run=run)
        assert job.state in ("PENDING", "RUNNING"), await run.logs("a")
        gates = await client.gates.list(run) if job.state == "PENDING" else []
        return [gate for gate in gates if gate.id in job.reason]

    return (await wait_until(look, bool, timeout_s=200))[0]


async def submit(client, script):
    head = "from titan.sdk import *\n"
    return await client.runs.submit_job(TitanJob("a", script_content=head + script, retries=0))


async def test_a_repeated_approval_does_not_reach_the_next_request(shared, monkeypatch):
    client = shared.client
    run = await submit(client, file_of_guide("approvals.md", "refund.py"))
    small = await suspended_at_gate(client, run)
    await client.gates.approve(small.id, by="ann")
    large = await suspended_at_gate(client, run)
    await client.gates.approve(small.id, by="ann")
    assert [small.message, large.message] == ["refund(amount=5)", "refund(amount=5000)"]
    await client.gates.reject(large, by="bob", comment="too \x1b[2Jmuch")
    assert await run.wait() == "COMPLETED"
    assert (await client.runs.get(run.id)).tolerated == 0
    steps = await client.jobs.steps(run, "a")
    assert [step.input for step in steps if step.name == "refund"] == ['"refunded", 5']
    with pytest.raises(Conflict):
        await client.jobs.retry(run, large.id)

    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    _, out, _ = await titan("steps", run.id)
    labels = [line.split()[0] for line in out.splitlines()]
    assert labels == ["--", "asks", "--", "decision", "step", "asks", "--", "decision"]
    assert out.count("replayed") == 2
    assert "\x1b" not in out

    await client.jobs.retry(run, "a")  # A completed job starts without steps.
    assert (await suspended_at_gate(client, run)).id not in (small.id, large.id)
    await run.cancel()


WITH_FORM = """
import asyncio

async def main():
    async with AsyncClient() as client:
        me = AsyncTaskContext(client)
        late = await me.request_approval("late", timeout=0.01)
        form = {"limit": "int"}
        paid = await me.request_approval("pay", {"to": "${{ x }}"}, approvers={"users": ["ann"]}, form=form)
        await me.set_output([bool(late), bool(paid), paid.by, paid.answers])

asyncio.run(main())
"""


async def test_a_request_has_approvers_a_form_and_a_timeout_and_survives_a_cancellation(shared):
    client = shared.client
    run = await submit(client, WITH_FORM)
    gate = await suspended_at_gate(client, run)
    assert gate.message == 'pay(to="${{ x }}")'
    await run.cancel()
    await client.jobs.retry(run, "a")
    assert (await suspended_at_gate(client, run)).id == gate.id
    with pytest.raises(AccessDenied):
        await client.gates.approve(gate.id, by="bob")
    await client.gates.approve(gate.id, by="ann", answers={"limit": 3})
    assert await run.wait() == "COMPLETED"
    assert await client.jobs.output(run, "a") == [False, True, ["ann"], {"limit": 3}]


DIES_WAITING = """
import os, threading, time

def die():
    while not current().client.gates.list(current().run):
        time.sleep(0.05)
    os._exit(1)

if current().number == 1:
    threading.Thread(target=die).start()
current().request_approval("pay", suspend_after=None if current().number == 1 else 0)
"""


async def test_a_request_ends_with_its_task_and_a_cancelled_one_is_no_answer(shared):
    client = shared.client
    run = await submit(client, DIES_WAITING)
    await shared.wait_over(run.id, timeout_s=120)
    assert [job.state for job in await client.jobs.list(run)] == ["FAILED", "CANCELLED"]
    await client.jobs.retry(run, "a")
    await client.jobs.cancel(run, (await suspended_at_gate(client, run)).id)
    assert await run.wait() == "FAILED"
    assert len(await client.jobs.steps(run, "a")) == 1


RENTER = """
import os
step("rent", print)
try:
    current().request_approval("use", {"key": os.environ["KEY"]}, suspend_after=0)
    step("use", print)
finally:
    step("release", undoes="rent")(print)
"""


async def test_a_request_goes_with_the_steps_of_its_task_and_a_cleanup_needs_no_answer(
    shared, monkeypatch
):
    client = shared.client
    await client.secrets.set("KEY", 'sé"cret-value')
    script = "from titan.sdk import *\n" + RENTER
    jobs = [
        TitanJob("input", command="true"),
        TitanJob("a", script_content=script, depends_on=["input"], secrets=["KEY"]),
    ]
    run = await client.runs.submit("rent", jobs)
    first = await suspended_at_gate(client, run)
    assert first.message == 'use(key="***")'
    await client.jobs.rerun(run, "input", start_over=True)
    await wait_until(
        lambda: client.gates.get(first.id), lambda gate: gate.state == "CANCELLED", timeout_s=120
    )
    assert (await suspended_at_gate(client, run)).id != first.id
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    assert (await titan("cancel", run.id, "--clean-up"))[0] == 0
    assert (await shared.wait_over(run.id, timeout_s=120)).state == "CANCELLED"
    names = [step.name for step in await client.jobs.steps(run, "a")]
    assert names == ["rent", "request approval", "release"]


CONCURRENT_CALLS = """
import asyncio, threading
from titan.sdk import current, step, task
from titan.sdk.open_runs.sender import Sender

# As with several masters, the watch of the first call begins before the second call is accepted.
is_sending = threading.Event()

async def add_slowly(*args, add=Sender._add, **kwargs):
    is_sending.set()
    await asyncio.sleep(0.3)
    await add(*args, **kwargs)

@task
def quote(supplier):
    return supplier

def order():
    step("charge", print, "charged")
    Sender._add = add_slowly
    first = quote.submit("A")
    is_sending.wait()
    second = quote.submit("B")
    first.result(), second.result()
    current().request_approval("finance"), current().request_approval("manager")
"""


async def test_a_task_that_has_replayed_concurrent_calls_is_suspended_again(shared, tmp_path):
    client = shared.client
    (tmp_path / "shop.py").write_text(CONCURRENT_CALLS)
    (tmp_path / "shop.yaml").write_text("jobs: [{id: a, function: 'shop.py:order'}]")
    run = await client.runs.submit_yaml(tmp_path / "shop.yaml")
    for action in "finance", "manager":
        gate = await suspended_at_gate(client, run)
        assert gate.message == action
        await client.gates.approve(gate)
    assert await run.wait() == "COMPLETED"
