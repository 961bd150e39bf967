"""A task whose first attempt ran on release 0.7.0 finds its records, or is stopped before any effect."""

import os
import sys

import pytest

from tests.cluster.cluster import titan
from tests.cluster.test_upgrade import checkout
from titan.cli.operate.upgrade_survey import find_old_work

pytestmark = pytest.mark.cluster

RELEASE = "76f2008b5"
PROGRAM = """
import asyncio, concurrent.futures, dataclasses, os, sys, threading, time
import titan
from titan.sdk import current, step
from work import Client, effect, record

IS_FIRST = titan.__version__ == "0.7.0"

@dataclasses.dataclass
class Order:
    name: str

def stop():
    if current().number < int(os.environ.get("ATTEMPTS", 2)):
        os._exit(1)

def sequential():
    client, order = Client(), Order("order")
    found = [step("loop", lambda: effect(n)) for n in (1, 2, 2)]
    found += [step("method", client.send, "sent") for _ in "ab"]
    found += [step("dict", lambda prices: effect(len(prices) + 1), {"b": 1, "a": client})]
    found += [step("change", lambda: setattr(order, "name", effect("changed")) or order).name]
    found += [step("keyed", key=[1])(effect, "keyed"), record.submit("call").result()]
    try:
        step("fails", lambda: 1 / effect(0))
    except ZeroDivisionError:
        found += [step("refund", undoes="method")(effect, "refund")]
    stop()
    return found + [step("loop", lambda: effect("new"))]

def nested():
    def order():
        paid = step("pay", lambda: effect("paid"))
        stop()
        return paid
    return step("order", order)

def gathered():
    client = Client()
    async def main():
        return await asyncio.gather(*(step("send", client.send_later, n) for n in "ab"))
    found = asyncio.run(main())
    stop()
    return found

def agents():
    "What the adapters do with the inputs of two concurrent runs, and of one with a client."
    key_of = current()._digest_of_inputs if IS_FIRST else current()._key_of_inputs
    async def run(deps):
        return await step("agent", key=key_of("prompt", [], deps))(Client().send_later, deps.name)
    async def main():
        both = [Order("a"), Order("b")][:: 1 if IS_FIRST else -1]
        return sorted(zip([one.name for one in both], await asyncio.gather(*map(run, both))))
    found = [*asyncio.run(main()), step("other", key=key_of("prompt", Client()))(effect, "c")]
    stop()
    return found

def detached():
    mail = record.options(detach=True)
    sent = mail.submit("before a step")
    step("check", int)
    current().suspend_after(100)
    last = mail.submit("before a sleep")
    current().sleep(0.01)
    if IS_FIRST:
        sent.result(), last.result()
    stop()
    return mail.submit("new").result()

def threads():
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        list(pool.map(lambda n: step("send", lambda: effect(n)), (1, 2)))
    stop()

def unfinished_sibling():
    async def main():
        def send(n):
            async def work():
                return effect(n)
            return asyncio.sleep(60) if IS_FIRST and n == 1 else step("send", work)
        both = [asyncio.ensure_future(send(n)) for n in (1, 2)]
        await both[1]
        stop()
    asyncio.run(main())

def standard_wait():
    step("begin", int)
    both = record.submit("a"), record.submit("b")
    first = next(concurrent.futures.as_completed(both)).result()
    step("book", key=1)(effect, "booked")
    concurrent.futures.wait(both)
    stop()

print("result:", globals()[sys.argv[1]]())
"""
WORK = """
import threading
from titan.sdk import task

def effect(value):
    with open(EFFECTS, "a") as file:
        file.write(f"{value}\\n")
    return value

@task
def record(value):
    return effect(value)

class Client:
    def __init__(self):
        self.lock = threading.Lock()

    def send(self, text):
        return effect(text)

    async def send_later(self, text):
        return effect(text)
"""


@pytest.fixture
def start(shared, tmp_path, monkeypatch):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    project, effects = tmp_path / "project", tmp_path / "effects"
    project.mkdir()
    (project / "main.py").write_text(PROGRAM)
    (project / "work.py").write_text(f"EFFECTS = {str(effects)!r}{WORK}")
    released = os.pathsep.join((checkout(RELEASE)["PYTHONPATH"], "."))

    async def run_of(case, *, attempts=2):
        program = f"ATTEMPTS={attempts} {sys.executable} main.py {case}"
        command = f'[ "$TITAN_ATTEMPT_NUMBER" = 1 ] && export PYTHONPATH={released}; {program}'
        options = "--detach", "--retries", str(attempts - 1)
        code, out, err = await titan("run", *options, "--", "sh", "-c", command, cwd=project)
        assert code == 0, out + err
        return out.strip(), lambda: sorted(effects.read_text().splitlines())

    return run_of


async def outcome(shared, run):
    view = await shared.wait_over(run, timeout_s=120)
    job, *_ = await shared.client.jobs.list(run)
    return view.state, await shared.client.jobs.logs(run, job.id)


@pytest.mark.parametrize(
    ("case", "result", "effects"),
    [
        (
            "sequential",
            [1, 2, 2, "sent", "sent", 3, "changed", "keyed", "call", "refund", "new"],
            [*"01223", "call", "changed", "keyed", "new", "refund", "sent", "sent"],
        ),
        ("nested", "paid", ["paid"]),
        ("gathered", ["a", "b"], ["a", "b"]),
        ("agents", [("a", "a"), ("b", "b"), "c"], ["a", "b", "c"]),
        ("detached", "new", ["before a sleep", "before a step", "new"]),
    ],
)
async def test_two_further_attempts_repeat_nothing(shared, start, case, result, effects):
    run, done = await start(case, attempts=3)
    state, log = await outcome(shared, run)
    assert (state, done()) == ("COMPLETED", effects), log
    assert f"result: {result}\n" in log


@pytest.mark.parametrize(
    ("case", "effects"), [("unfinished_sibling", ["2"]), ("standard_wait", ["a", "b", "booked"])]
)
async def test_a_replay_that_could_take_another_path_fails(shared, start, case, effects):
    run, done = await start(case)
    state, log = await outcome(shared, run)
    assert (state, done()) == ("FAILED", effects), log
    assert "release 0.7.0 has recorded" in log


async def test_concurrent_steps_that_differed_only_in_their_closures_are_held(shared, start):
    run, done = await start("threads")

    async def is_held():
        job, *_ = await shared.client.jobs.list(run)
        return job.attempts == 2 and job.state == "PENDING"

    await shared.wait_until(is_held, bool, timeout_s=30)
    assert run in [task["run"] for task in (await find_old_work(shared.client)).tasks]
    assert done() == ["1", "2"]
    await shared.client.runs.cancel(run)
