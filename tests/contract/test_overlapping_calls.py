"""`calls_per_process`, through the public API. The calls meet at barriers, so they must overlap."""

import pytest

from tests.contract.programs import PYPROJECT, run_main
from titan.errors import UserError
from titan.sdk import pipeline, task

TASKS = """
import asyncio, decimal, os, threading
from concurrent.futures import ThreadPoolExecutor
from titan.sdk import TitanClient, current, step, task

CLIENT = TitanClient()
decimal.getcontext().prec = 9
together, in_threads, before_crash = asyncio.Barrier(6), threading.Barrier(4), asyncio.Barrier(3)

def load():
    return asyncio.run(asyncio.sleep(0, os.urandom(4).hex()))

async def number():
    return current().number

@task
def double(n):
    if n == 3:
        raise KeyError(n)
    return 2 * n

@task(calls_per_process=6, setup=load, retries=1, retry_backoff="10ms")
async def stepping(n):
    recorded = await step("number", number)
    if current().number == 1:
        await together.wait()
    print("printed by", n)
    await asyncio.to_thread(CLIENT.store.set, f"key{n}", current().job)
    if n % 2 and current().number == 1:
        raise ValueError(n)
    return stepping.setup_result(), recorded, current().number, current().job

@task(calls_per_process=4)
def nesting(n):
    child = double.submit(n)
    in_threads.wait()
    return child.result() if n < 2 else "unread"

@task(calls_per_process=4)
def in_a_bare_thread():
    with ThreadPoolExecutor() as pool:
        return pool.submit(step, "lost", int).result()

@task(calls_per_process=4)
async def counting(n):
    for item in range(n):
        yield await asyncio.sleep(0, item)

class Problems(Exception):
    def __len__(self):
        return 0

@task(calls_per_process=4)
async def raising():
    raise Problems

@task(calls_per_process=4)
async def raising_later():
    yield 1
    raise Problems

@task(calls_per_process=6)
async def third(digits):
    if digits:
        decimal.getcontext().prec = digits
    await asyncio.wait_for(together.wait(), 20)
    return str(decimal.Decimal(1) / 3).count("3")

@task(calls_per_process=3)
async def crashing(n):
    if current().number == 1:
        await before_crash.wait()
    if n == 0:
        os._exit(7)
    await asyncio.sleep(60 if current().number == 1 else 0)
    return current().number
"""
MAIN = """
import json
from tasks import *

def outcome(future):
    return type(error).__name__ if (error := future.exception()) else future.result()

"""


async def run(cluster, folder, code):
    return await run_main(cluster, folder, {**PYPROJECT, "tasks.py": TASKS, "main.py": MAIN + code})


async def test_each_call_has_its_own_identity_steps_log_and_retries(shared, tmp_path):
    code = """
futures = [stepping.submit(n) for n in range(6)]
rows = [(*f.result(), f.job_id, CLIENT.jobs.logs(f.run_id, f.job_id)) for f in futures]
print(json.dumps(rows))
"""
    outcome = await run(shared, tmp_path, code)
    assert len({row[0] for row in outcome.value}) == 1
    for n, (_, recorded, number, seen_job, job, log) in enumerate(outcome.value):
        assert (recorded, number, seen_job, log) == (1, 1 + n % 2, job, f"printed by {n}\n")
    assert outcome.warnings == []


async def test_threads_have_their_own_nested_calls_and_generators_stream(shared, tmp_path):
    code = """
nested = [outcome(future) for future in [nesting.submit(n) for n in range(4)]]
streams = [list(future.stream()) for future in [counting.submit(n) for n in (2, 3)]]
print(json.dumps([nested, streams, outcome(in_a_bare_thread.submit())]))
"""
    outcome = await run(shared, tmp_path, code)
    assert outcome.value == [[0, 2, "unread", "KeyError"], [[0, 1], [0, 1, 2]], "UserError"]


async def test_detached_calls_share_a_process_although_each_has_its_own_run(shared, tmp_path):
    code = """
tickets = [stepping.options(detach=True).submit(n).id for n in range(6)]
print(json.dumps([CLIENT.future(ticket).result()[0] for ticket in tickets]))
"""
    assert len(set((await run(shared, tmp_path, code)).value)) == 1


async def test_a_crash_fails_only_its_culprit(shared, tmp_path):
    code = "print(json.dumps([outcome(f) for f in [crashing.submit(n) for n in range(3)]]))"
    assert (await run(shared, tmp_path, code)).value == ["CallFailed", 2, 2]


async def test_an_exception_that_is_false_fails_its_call(shared, tmp_path):
    code = """
futures = [raising.submit(), raising_later.submit(), raising.options(detach=True).submit()]
print(json.dumps([[type(f.exception()).__name__, f.state()] for f in futures]))
"""
    assert (await run(shared, tmp_path, code)).value == [["Problems", "FAILED"]] * 3


async def test_each_call_of_a_map_has_its_own_decimal_context(shared, tmp_path):
    code = """
digits = task(lambda: list(range(6))).submit()
print(json.dumps(third.map(digits).result()))
"""
    assert (await run(shared, tmp_path, code)).value == [9, 1, 2, 3, 4, 5]


SCRIPT = """
import asyncio, dataclasses, json, logging, os
from titan.sdk import TitanClient, current, task

@dataclasses.dataclass
class Reply:
    process: int
    left: int

@task(calls_per_process=4)
async def spend(name: str, amount: int) -> Reply:
    await asyncio.to_thread(current().client.store.set, name, "began")
    await asyncio.to_thread(current().wait_signal, "go") if amount else await asyncio.sleep(600)
    return Reply(os.getpid(), await asyncio.to_thread(current().spend, "tokens", amount))

@task(calls_per_process=4, stop_timeout=1)
def suspended():
    current().client.store.set("process", str(os.getpid()))
    current().suspend_after(0)
    current().wait_signal("go")
    open("report.txt", "w").close()
    return current().number

if __name__ == "__main__":
    import psutil, time
    from titan.sdk import pipeline

    client, runs = TitanClient(), []
    for amount in range(3):
        with pipeline("spending") as graph:
            node = spend(f"call{amount}", amount)
        runs.append((client.submit_pipeline(graph, budget={"units": {"tokens": 10}}), node))
        while client.store.get(f"call{amount}") is None:
            time.sleep(0.05)
    runs[0][0].cancel()
    for run, _ in runs[1:]:
        client.runs.signal(run.id, "go")
    replies = [run.result(node) for run, node in runs[1:]]
    future = suspended.submit()
    while not (future.run_id and client.jobs.get(future.job_id, run=future.run_id).history):
        time.sleep(0.05)
    # Beside its suspended attempt, the next one would not be the last call, which reports files.
    while psutil.pid_exists(int(client.store.get("process"))):
        time.sleep(0.05)
    client.runs.signal(future.run_id, "go")
    processes = {reply.process for reply in replies}
    print(json.dumps([len(processes), [reply.left for reply in replies], future.result()]))
"""


async def test_budgets_cancellation_and_suspension_apply_to_single_calls(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "main.py": SCRIPT})
    assert outcome.value == [1, [9, 8], 2]
    assert "report.txt" in outcome.stderr


def nothing():
    pass


@pytest.mark.parametrize("options", [{"calls_per_process": "2"}, {"isolated": True}])
def test_invalid_options_are_refused_before_anything_is_sent(options, monkeypatch):
    with pytest.raises(UserError), pipeline("refused"):
        task(**{"calls_per_process": 2} | options)(nothing)()


RATED = """
import json, time
from titan.sdk import task

def load():
    time.sleep(3)
    return time.monotonic()

@task(calls_per_process=8, setup=load, rate={"api": "1/s"})
async def ask(n):
    return time.monotonic() - ask.setup_result()

if __name__ == "__main__":
    print(json.dumps(ask.map(range(4)).result()))
"""


async def test_calls_that_waited_for_their_setup_keep_their_rate(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "main.py": RATED})
    assert max(outcome.value) > 1  # A slow machine can only make it larger.
