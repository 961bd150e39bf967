"""Detached calls outlive their caller, and any process finds them by their ID."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.cluster import Cluster, wait_until
from tests.contract.programs import PYPROJECT, run_main, write_files
from titan.sdk import AsyncClient

pytestmark = pytest.mark.cluster

TASKS = """
import dataclasses, os, time
from titan.sdk import current, task

@dataclasses.dataclass
class Reply:
    text: str

class Refused(Exception):
    pass

@task(detach=True)
def answer(text, times=1):
    if not text:
        raise Refused(7)
    return Reply(text * times)

@task(detach=True)
def same(value):
    return value

@task(detach=True)
def words():
    yield Reply("first")
    while not current().client.store.get("read"):
        time.sleep(0.05)
    yield Reply("second")

@task(detach=True)
def broken_off():
    yield Reply("first")
    raise Refused(7)

@task(detach=True)
def hand_on():
    follower = answer.submit("later")
    return follower.id, follower.result()

@task(detach=True, retries=1, retry_backoff=0.01, cache="1h")
def second_try():
    assert current().number == 2
    return current().run

@task(detach=True, lost_after=0)
def held(number, gate):
    while number >= 10 and not os.path.exists(gate):
        time.sleep(0.05)
    return [number, current().attempt]
"""
HEAD = """
import asyncio, concurrent.futures, json, os, sys
from pathlib import Path
from tasks import *
from titan.sdk import AsyncClient, TitanClient
client = TitanClient()

def error_of(action, *args):
    try:
        action(*args)
    except Exception as error:
        return type(error).__name__
"""


async def run(cluster: Cluster, folder: Path, main: str, *arguments: str) -> Any:
    files = {"tasks.py": TASKS, "main.py": HEAD + main} | PYPROJECT
    outcome = await run_main(cluster, folder / "project", files, *arguments)
    assert outcome.stderr == ""
    return outcome.value


async def test_another_process_gets_the_whole_future(shared: Cluster, tmp_path: Path) -> None:
    submitting = """
attached = answer.options(detach=False).submit("a", 70_000)
attached.result()
good = answer.submit("a", 70_000)
calls = [attached, good, answer.submit(""), words.submit(), same.options(delay="1h").submit(1)]
calls += [same.submit([good]), task(lambda: (1, b"x"), detach=True).submit()]
print(json.dumps([call.id for call in calls]), flush=True)
os._exit(0)
"""
    reading = """
attached, good, bad, streamed, delayed, chained, by_value = sys.argv[1:]
future, large = client.future, Reply("a" * 70_000)
items = future(streamed).stream()
assert next(items) == Reply("first") and future(streamed).state() == "RUNNING"
client.store.set("read", "1")
assert list(items) == [Reply("second")] == list(future(streamed).stream())[1:]
assert future(good).result() == future(attached).result() == future(chained)[0].result() == large
assert client.jobs.output(*attached.split("/")) == client.jobs.result(good, "answer") == large
assert future(by_value).result() == (1, b"x")
assert list(client.jobs.output(by_value, "lambda")) == [1, b"x"]
assert not concurrent.futures.wait([future(good), future(bad)]).not_done
error = future(bad).exception()
assert (type(error), error.args) == (Refused, (7,))
assert error_of(future(delayed).result, 0.01) == "TimeoutError" and not future(delayed).done()
assert future(delayed).cancel() and future(delayed).cancelled() and not future(good).cancel()

async def handler():
    async with AsyncClient() as own:
        assert await own.future((await answer.submit_async("b")).id) == Reply("b")
        assert await own.future(delayed).state_async() == "CANCELLED"
        assert (await asyncio.wait([own.future(good)]))[0].pop().result() == large
        assert len([item async for item in own.future(streamed).stream()]) == 2
        for reading in (own.future(delayed), anext(aiter(own.future(delayed).stream()))):
            (error,) = await asyncio.gather(reading, return_exceptions=True)
            assert type(error) is concurrent.futures.CancelledError, error
asyncio.run(handler())

for unknown in ("r-" + "0" * 20, good + "/other", "../x"):
    assert error_of(lambda: future(unknown).done()) == "NotFound"
os.environ["LOGNAME"] = "somebody-else"
assert error_of(future(good).result) == error_of(client.jobs.result, good, "answer") == "UserError"
assert error_of(client.jobs.output, good, "answer") == "UserError"
assert error_of(list, future(streamed).stream()) == "UserError"
assert error_of(same.submit, future(good)) and future(by_value).result() == (1, b"x")
print(json.dumps([client.runs.get(run).state for run in (good, bad, delayed)]))
"""
    tickets = await run(shared, tmp_path, submitting)
    states = await run(shared, tmp_path, reading, *tickets)
    assert states == ["COMPLETED", "FAILED", "CANCELLED"]


async def test_keys_forks_maps_and_nested_calls(shared: Cluster, tmp_path: Path) -> None:
    main = """
keyed = same.options(idempotency_key="order-1")
first = keyed.submit({"a", "b"})
assert keyed.options(delay=5).submit(value={"b", "a"}).id == first.id
assert client.future(first.id).result() == {"a", "b"} and client.runs.get(first.id).id == first.run_id
assert error_of(keyed.submit, {"c"}) == "Conflict"
assert error_of(client.submit, same, 1) == error_of(same.map, first) == "UserError"
assert second_try.submit().result() == second_try.submit().result()
ticket, seen = hand_on.submit().result()
assert client.future(ticket).result() == seen == Reply("later")

import warnings
warnings.simplefilter("ignore", DeprecationWarning)  # about forking with threads
inherited = same.submit("parent")
if not (child := os.fork()):
    with concurrent.futures.ThreadPoolExecutor(8) as threads:
        found = list(threads.map(lambda n: client.future(same.submit(n).id).result(), range(8)))
    os._exit(found != list(range(8)) or inherited.result() != "parent")
calls = same.map(range(3))
print(json.dumps([os.waitpid(child, 0)[1], calls.result(), len({call.run_id for call in calls})]))
"""
    assert await run(shared, tmp_path, main) == [0, [0, 1, 2], 3]


async def test_a_late_submission_makes_no_call_and_its_upload_continues(
    shared: Cluster, tmp_path: Path
) -> None:
    main = """
import asyncio, os, socket, threading
from titan.errors import Unavailable
from titan.sdk.futures import detached

def gives_up():
    try:
        same.options(submit_timeout=0.2).submit("late")
    except Unavailable:
        return True

async def upload_slowly(*args):
    await asyncio.to_thread(may_upload.wait, 60)
    found = await upload(*args)
    has_uploaded.set()
    return found

same.submit("connects").result()
may_upload, has_uploaded = threading.Event(), threading.Event()
upload, detached.upload_project = detached.upload_project, upload_slowly
seen = [gives_up()]
may_upload.set()
seen += [has_uploaded.wait(60), same.options(submit_timeout="30s").submit("next").result()]
with socket.socket() as closed:
    closed.bind(("127.0.0.1", 0))
    os.environ["TITAN_MASTERS"] = f"127.0.0.1:{closed.getsockname()[1]}"
    print(json.dumps([*seen, gives_up(), len(client.runs.list(origin="detached"))]))
"""
    assert await run(shared, tmp_path, main) == [True, True, "next", True, 2]


async def test_the_author_is_checked_when_a_failed_calls_items_are_read(
    shared: Cluster, tmp_path: Path
) -> None:
    main = """
future = client.future(broken_off.submit().id)
assert future.exception() and next(iter(future)).result() == Reply("first")
os.environ["LOGNAME"] = "somebody-else"  # The call is no longer its own, as after another's repair.
print(json.dumps(error_of(lambda: next(iter(future)).result())))
"""
    assert await run(shared, tmp_path, main) == "UserError"


APPLICATION = """
for number in range(40):
    call = held.options(idempotency_key=f"request-{number}").submit(number, sys.argv[1])
    print(call.id, flush=True)
sys.stdin.read()
"""


async def test_every_acknowledged_call_has_one_result_through_kills(
    cluster: Cluster, tmp_path: Path
) -> None:
    folder, gate = tmp_path / "project", tmp_path / "gate"
    write_files(folder, PYPROJECT | {"tasks.py": TASKS, "main.py": HEAD + APPLICATION})

    async def serve(count: int, *, kills_leader_at: int = -1) -> list[str]:
        """Start the application, and kill it once it has acknowledged so many requests."""
        env = {**os.environ, "TITAN_MASTERS": ",".join(cluster.addresses)}
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        tickets = []
        with subprocess.Popen(  # noqa: ASYNC220
            [sys.executable, "main.py", gate], cwd=folder, env=env, **pipes
        ) as app:
            try:
                for number in range(count):
                    tickets.append((await asyncio.to_thread(app.stdout.readline)).decode().strip())
                    if number == kills_leader_at:
                        assert not (await cluster.kill_leader()).is_alive
            finally:
                app.kill()
        assert app.returncode == -signal.SIGKILL
        return tickets

    async with AsyncClient(cluster.addresses) as client:
        before = await serve(25)
        awaited = asyncio.gather(*map(client.future, before))
        held = [client.future(ticket).run_id for ticket in before[10:]]  # The others can end.
        await wait_until(
            lambda: asyncio.gather(*(client.jobs.get("held", run=run) for run in held)),
            lambda jobs: len({job.worker for job in jobs if job.live}) == len(cluster.workers),
            timeout_s=60,
        )
        assert not (await cluster.kill_worker()).is_alive
        tickets = await serve(40, kills_leader_at=20)
        gate.touch()
        results = await asyncio.gather(*map(client.future, tickets))
        assert (tickets[:25], results[:25]) == (before, await awaited)
        assert len(await client.runs.list(origin="detached")) == len(set(tickets)) == 40
        jobs = [await client.jobs.get("held", run=client.future(it).run_id) for it in tickets]
    successes = [[it.attempt for it in job.history if it.exit_code == 0] for job in jobs]
    assert results == [[number, *attempts] for number, attempts in enumerate(successes)]
    assert any(len(job.history) > 1 for job in jobs)


async def test_a_key_ignores_the_order_of_a_dict(shared: Cluster, tmp_path: Path) -> None:
    main = """
submit = same.options(idempotency_key="form").submit
forms = [{"a": 1, 2: 3}, {2: 3, "a": 1}, {"a": 3, 2: 1}]
print(json.dumps([error_of(submit, [Reply(form)]) for form in forms]))
"""
    assert await run(shared, tmp_path, main) == [None, None, "Conflict"]


async def test_an_id_or_an_outcome_is_a_use_of_a_map(shared: Cluster, tmp_path: Path) -> None:
    main = """
tickets = [call.id for call in same.map([1, 2])]
print(json.dumps([call.exception() for call in answer.map(["a", "b"])]))
"""
    assert await run(shared, tmp_path, main) == [None, None]


async def test_an_old_id_never_names_a_later_call_of_its_key(
    shared: Cluster, tmp_path: Path
) -> None:
    main = """
run, created_ms = same.options(idempotency_key="again").submit(1).id.split(".")
old = f"{run}.{int(created_ms) - 1}"
print(json.dumps([error_of(client.runs.get, old), error_of(client.jobs.output, old, "same")]))
"""
    assert await run(shared, tmp_path, main) == ["Expired"] * 2


BUDGETS = """
from titan.errors import Conflict, UserError
from titan.sdk import current, task

@task(budget={"units": {"tokens": 300}}, calls_per_process=4)
def spend():
    for turn in range(10):
        try:
            current().spend("tokens", 100)
        except Conflict:
            return turn

if __name__ == "__main__":
    calls = [spend.options(detach=True).submit() for _ in range(2)]
    try:
        spend.submit()
    except UserError:
        print([call.result() for call in calls])
"""


async def test_each_detached_call_has_a_budget_of_its_own(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, PYPROJECT | {"main.py": BUDGETS})
    assert outcome.value == [3, 3]


async def test_chords_and_handlers_need_no_process_to_wait(shared: Cluster, tmp_path: Path) -> None:
    main = """
from titan.sdk.open_runs import edges
edges.JOB_SPEC_BYTES_MAX = 2000
chord = same.submit(same.options(delay=1).map(range(80)))
large = same.submit(same.submit(answer.submit("x", 100_000)))
failed = answer.submit("")
cleanup = same.options(after=[failed], trigger_rule="all_done").submit("cleaned")
print(json.dumps([
    chord.result(), sum(job.attempts for job in client.jobs.list(chord.run_id)),
    len(large.result().text), "Refused" in str(same.submit(same.submit(failed)).exception()),
    cleanup.result(), client.runs.get(cleanup.run_id).state,
]))
"""
    expected = [list(range(80)), 1, 100_000, True, "cleaned", "COMPLETED"]
    assert await run(shared, tmp_path, main) == expected


async def test_labels_and_qualified_names_select_calls(shared: Cluster, tmp_path: Path) -> None:
    main = """
own = same.options(labels={"customer": "17"}, qualified_name=True)
calls = [own.submit(1), own.options(idempotency_key="k").submit(2), same.submit(3)]
views = [client.runs.get(call.run_id) for call in calls if call.result()]
refusals = [error_of(it.submit, 1) for it in (own.options(labels={" ": ""}), own.options(detach=False))]
keys = ("customer", "titan/module")
print(json.dumps([[view.name, *map(view.labels.get, keys)] for view in views] + refusals))
"""
    expected = [["tasks.same", "17", None]] * 2 + [
        ["same", None, "tasks"],
        "InvalidSpec",
        "UserError",
    ]
    assert await run(shared, tmp_path, main) == expected


@pytest.mark.usefixtures("stat_indexes")
async def test_lost_files_a_cancelled_key_and_env_are_reported(
    shared: Cluster, tmp_path: Path
) -> None:
    tasks = """
@task(detach=True)
def save(text):
    print(text, end="")
    assert open(".env").read() == "A=1"
    os.symlink(".env", f"upload{text}.txt")
"""
    main = """
logs = []
for one, text in ((save, ""), (save, "2"), (same, "")):
    (call := one.submit(text)).result()
    logs.append(client.jobs.get(call.job_id, run=call.run_id).reason.count("upload"))
reminder = same.options(idempotency_key="k", delay="1h")
reminder.submit(1).cancel()
assert reminder.submit(2).state() == "PENDING"
items = client.get_attention().items
print(json.dumps([logs, [one.kind for one in items if one.subject == "save"]]))
"""
    files = {"tasks.py": TASKS + tasks, "main.py": HEAD + main, ".env": "A=1"} | PYPROJECT
    outcome = await run_main(shared, tmp_path / "project", files)
    assert outcome.value == [[1, 1, 0], ["lost_files"]]
    assert outcome.stderr.count("[reused_run]") == 0


async def test_a_script_is_a_module_of_its_own_and_a_cancelled_process_keeps_its_key(
    shared: Cluster, tmp_path: Path
) -> None:
    main = f"""
import os, signal, time

@task(detach=True, concurrency=1)
def same(log, stays):
    def leave(*_):
        time.sleep(1)
        print("first ends", file=open(log, "a"), flush=True)
        os._exit(0)
    if stays:
        signal.signal(signal.SIGTERM, leave)
    print("starts", file=open(log, "a"), flush=True)
    time.sleep(600 * stays)

log = {str(tmp_path / "log")!r}
sys.modules["tasks"].same.submit(1).result()
same.options(delay="1h").submit(log, False)
first, second = same.submit(log, True), same.submit(log, False)
while not os.path.exists(log):
    time.sleep(0.05)
client.runs.cancel(first.run_id)
second.result()
names = [one.name for one in client.tasks.list()]
print(json.dumps([open(log).read().splitlines(), names, error_of(client.tasks.pause, "same")]))
"""
    lines = ["starts", "first ends", "starts"]
    assert await run(shared, tmp_path, "import sys" + main) == [
        lines,
        ["main.same", "tasks.same"],
        "Conflict",
    ]
