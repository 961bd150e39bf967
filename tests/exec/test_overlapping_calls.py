"""Calls that overlap in one process: their logs and values, stops, crashes, and restarts of the worker."""

from functools import partial

import msgspec
import pytest
from msgspec.structs import replace

from tests.exec.fake_master import read_log
from tests.exec.running import bundle, result
from tests.exec.support import RUN, order, until
from tests.exec.test_functions import call
from tests.exec.test_large_values import BIG, put, put_out
from tests.live_folders import matching
from titan.api.states import SHARED_CRASH
from titan.calls.values import decode_result, encode_result
from titan.exec import app
from titan.exec.attempt import Phase
from titan.exec.core_events import TimePassed
from titan.spec.call_values import Ref
from titan.wire.messages import ReadLog

HOUR_MS = 3_600_000
BLOCKING = "open('blocking.waits', 'w').close(); time.sleep(600)"
CODE = """
import asyncio, os, time
IDENTITY = os.urandom(8).hex()

async def wait(name, value=None):
    print("before", name, os.environ.get("K"))
    open(f"{name}.waits", "w").close()
    try:
        while not os.path.exists(f"{name}.go"):
            await asyncio.sleep(0.02)
    finally:
        print("after", name)
        os.unlink(f"{name}.waits")
    return value or IDENTITY

def in_thread(source="pass"):
    exec(source)
    return IDENTITY

async def awaiting_thread(source):
    await asyncio.to_thread(in_thread, source)

async def in_batch(names):
    await wait(names[0])
    return [len(names)] * len(names)

async def on_loop(source):
    exec(source)
"""


@pytest.fixture
def place():
    """The worker's options and the job's fields. `test_isolated_calls.py` has others."""
    return {}, {}


class Overlapping:
    def __init__(self, master, running, **fields):
        self.master, self.data = master, running.data
        code = bundle(master, mod_py=CODE)
        self._order = partial(order, bundle=code, calls_per_process=8, **fields)

    def send(self, attempt, *what, inputs=(), batch=None, **fields):
        called = call(*what, keep_warm_ms=60_000, inputs=inputs, batch=batch)
        self.master.say(replace(self._order(attempt, call=called, **fields), process="kind.0"))

    async def waiting(self, name):
        return (await until(lambda: list(self.data.glob(f"work/*/cwd/{name}.waits"))))[0]

    async def release(self, name):
        mark = await self.waiting(name)
        mark.with_suffix(".go").touch()
        await until(lambda: not mark.exists())

    async def value(self, attempt):
        ended = await result(self.master, attempt)
        assert (ended.exit_code, ended.cause) == (0, ""), ended
        return decode_result(ended.output)


def skip_an_hour(running, monkeypatch):
    """Advance the worker's clock, so that a timeout expires exactly when the test is ready for it."""
    now_ms = app.now_ms
    monkeypatch.setattr(app, "now_ms", lambda: now_ms() + HOUR_MS)
    running.worker._feed(TimePassed())


async def test_overlapping_calls_keep_their_logs_and_values_across_restarts(
    master, start, place, monkeypatch
):
    running = await start(slots=1, **place[0])
    secret = {"secrets": {"K": "${{ secrets.K }}"}, "given": {"K": "a-secret"}}
    calls = Overlapping(master, running, **secret, **place[1])
    large = {"results": (b"",), "large_results": {0: put(master, encode_result(BIG))}}
    for attempt in (1, 2, 3):
        calls.send(attempt, "wait", str(attempt))
    for attempt in (4, 5):
        calls.send(attempt, "wait", str(attempt), Ref(0), inputs=("a",), **large)
    await calls.release("4")
    assert put_out(master, await result(master, 4)) == BIG
    calls.send(6, "wait", "6", timeout_ms=HOUR_MS, stop_timeout_ms=HOUR_MS)
    for name in "12356":
        await calls.waiting(name)
    await running.hand_over()
    await calls.release("1")

    running = await start(slots=1, **place[0])
    process = await calls.value(1)
    skip_an_hour(running, monkeypatch)
    assert (await result(master, 6)).cause == "timeout"
    so_far, _ = await read_log(master, ReadLog(run=RUN, job="job2", attempt=2))
    assert so_far == b"before 2 ***\n"
    await running.hand_over()
    running = await start(slots=1, **place[0])
    for name in ("2", "3", "5"):
        await calls.release(name)
    assert [await calls.value(2), await calls.value(3)] == [process, process]
    assert put_out(master, await result(master, 5)) == BIG
    logs = {attempt: master.result(attempt).log for attempt in range(1, 6)}
    if "image" in place[1]:  # Its Python is the system's, which may need another build of msgspec.
        shared = b"titan: the process of this call and others printed:\n"
        shared += b"titan: fetching msgspec==%s\n" % msgspec.__version__.encode()
        logs = {attempt: log.removesuffix(shared) for attempt, log in logs.items()}
    assert logs == {one: b"before %d ***\nafter %d\n" % (one, one) for one in logs}
    await until(lambda: not matching(running.data, "**/calls/*"))
    await running.stop()


@pytest.mark.parametrize("stuck", ["in_thread", "awaiting_thread"])
async def test_a_timeout_ends_one_call_and_a_stuck_thread_drains_its_process(
    master, start, stuck, monkeypatch
):
    running = await start(slots=1)
    calls = Overlapping(master, running)
    calls.send(1, "wait", "first")
    await calls.waiting("first")
    master.say(order(9))  # It needs the slot.
    calls.send(2, "wait", "late", timeout_ms=200, stop_timeout_ms=20_000)
    assert (await result(master, 2)).cause == "timeout"
    calls.send(3, "in_thread", "os.system('echo child')")
    process = await calls.value(3)
    assert master.result(3).log.endswith(b"\nchild\n")

    calls.send(4, stuck, BLOCKING, timeout_ms=HOUR_MS, stop_timeout_ms=HOUR_MS)
    await calls.waiting("blocking")
    skip_an_hour(running, monkeypatch)
    calls.send(6, "in_thread")  # The process answers the order to stop before it makes this call.
    assert await calls.value(6) == process
    skip_an_hour(running, monkeypatch)
    assert (await result(master, 4)).cause == "timeout"
    calls.send(5, "in_thread")
    assert await calls.value(5) != process
    assert master.result(9) is None
    await calls.release("first")
    assert await calls.value(1) == process
    assert (await result(master, 9)).exit_code == 0
    await until(lambda: len(matching(calls.data, "**/calls/*.0")) == 1)


@pytest.mark.parametrize(
    ("source", "timeout_ms", "alone"),
    [
        ("os.abort()", 0, ""),
        (BLOCKING, 1000, "timeout"),
        ("x = b'x' * 2**28; time.sleep(600)", 0, "out_of_memory"),
    ],
)
async def test_only_a_call_that_was_alone_is_blamed(
    master, start, monkeypatch, *, source, timeout_ms, alone
):
    running = await start(slots=1, resources={"memory_mb": 150})
    calls = Overlapping(master, running, resources={"memory_mb": 150}, stop_timeout_ms=200)
    calls.send(1, "wait", "innocent")
    await calls.waiting("innocent")
    calls.send(2, "on_loop", source, timeout_ms=HOUR_MS)
    if timeout_ms:
        await calls.waiting("blocking")
        skip_an_hour(running, monkeypatch)
    assert [(await result(master, attempt)).cause for attempt in (1, 2)] == [SHARED_CRASH] * 2
    calls.send(3, "on_loop", source, timeout_ms=timeout_ms)
    ended = await result(master, 3)
    assert (ended.cause, bool(ended.exit_code)) == (alone, True)


async def test_a_call_that_times_out_behind_a_blocked_loop_is_not_blamed(
    master, start, monkeypatch
):
    running = await start(slots=1)
    calls = Overlapping(master, running, stop_timeout_ms=200)
    calls.send(1, "on_loop", BLOCKING)
    await calls.waiting("blocking")
    calls.send(2, "wait", "innocent", timeout_ms=HOUR_MS)
    await until(lambda: running.worker._core.phase(2) is Phase.RUNNING)
    skip_an_hour(running, monkeypatch)
    assert [(await result(master, attempt)).cause for attempt in (1, 2)] == [SHARED_CRASH] * 2


async def test_batches_outlive_a_restart_and_a_hanging_one_blames_nobody(
    master, start, monkeypatch
):
    running = await start(slots=1)
    calls = Overlapping(master, running, stop_timeout_ms=200)
    calls.send(1, "in_batch", "first", batch=4)
    await calls.waiting("first")
    for attempt in (2, 3):
        calls.send(attempt, "in_batch", "second", batch=4)
    await until(lambda: running.worker._core.phase(3) is Phase.RUNNING)
    await running.hand_over()
    await calls.release("first")
    running = await start(slots=1)
    await calls.release("second")
    assert [await calls.value(attempt) for attempt in (1, 2, 3)] == [1, 2, 2]

    calls.send(4, "in_batch", "hanging", batch=4)
    await calls.waiting("hanging")
    calls.send(5, "in_batch", "innocent", batch=4, timeout_ms=HOUR_MS)
    await until(lambda: running.worker._core.phase(5) is Phase.RUNNING)
    skip_an_hour(running, monkeypatch)
    assert [(await result(master, attempt)).cause for attempt in (4, 5)] == [SHARED_CRASH] * 2
