"""Which threads keep a function process from serving the next call."""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from multiprocessing.pool import ThreadPool
from typing import Any

import pytest

from tests.cluster.cluster import wait_until
from titan.exec.functions.left_threads import left_thread

Left = Callable[[], str]
PROJECT, INSTALLED = "/srv/shop/{}.py", "/venv/lib/python3.11/site-packages/{}.py"
SOURCE = """
def wait(started, stop):
    started.set()
    stop.wait()

def poll(started, stop):
    import time
    started.set()
    while not stop.is_set():
        time.sleep(0.01)
"""


@pytest.fixture
def left() -> Left:
    before = set(threading.enumerate())
    return lambda: left_thread(before, module="shop.tasks")


@pytest.fixture
def stop() -> Iterator[threading.Event]:
    before, event = set(threading.enumerate()), threading.Event()
    yield event
    event.set()
    for thread in set(threading.enumerate()) - before:
        thread.join()


async def becomes_idle(left: Left) -> None:
    async def look() -> str:
        return left()

    await wait_until(look, lambda name: not name, timeout_s=10)


@pytest.mark.parametrize(
    ("place", "module", "function", "is_daemon", "is_left"),
    [
        (INSTALLED, "telemetry", "wait", False, False),
        (INSTALLED, "telemetry", "poll", True, False),
        (INSTALLED, "telemetry", "poll", False, True),
        (INSTALLED, "shop", "wait", True, True),  # the task's own package
        (PROJECT, "helpers", "wait", True, True),
    ],
)
async def test_only_idle_threads_of_libraries_may_stay(
    *, left: Left, stop: Any, place: str, module: str, function: str, is_daemon: bool, is_left: bool
) -> None:
    file, started = place.format(module), threading.Event()
    names: dict[str, Any] = {"__file__": file, "__name__": module}
    exec(compile(SOURCE, file, "exec"), names)
    threading.Thread(None, names[function], "new", (started, stop), daemon=is_daemon).start()
    started.wait()
    if is_left:
        assert left() == "new"
    else:
        await becomes_idle(left)


async def test_idle_pools_may_stay(left: Left) -> None:
    with ThreadPoolExecutor(1) as executor, ThreadPool(1) as pool:
        assert executor.submit(abs, -1).result() == pool.apply(abs, [-1])
        await becomes_idle(left)


def test_a_timer_that_will_run_the_projects_code_may_not(left: Left) -> None:
    timer = threading.Timer(60, lambda: None)
    timer.start()
    assert left() == timer.name
    timer.cancel()
    timer.join()


async def test_an_event_loop_may_stay_once_the_projects_coroutines_are_done(left: Left) -> None:
    loop, started, go = asyncio.new_event_loop(), threading.Event(), asyncio.Event()
    thread = threading.Thread(target=loop.run_forever, name="loop", daemon=True)
    thread.start()

    async def work() -> None:
        started.set()
        await go.wait()

    asyncio.run_coroutine_threadsafe(work(), loop)
    started.wait()
    assert left() == "loop"
    loop.call_soon_threadsafe(go.set)
    await becomes_idle(left)
    loop.call_soon_threadsafe(loop.stop)
    thread.join()
    loop.close()


def test_a_look_keeps_no_variable_of_a_thread_alive(left: Left, stop: threading.Event) -> None:
    held, started = [], threading.Event()

    def work() -> None:
        value = threading.Event()
        held.append(weakref.ref(value))
        started.set()
        stop.wait()

    thread = threading.Thread(target=work)
    thread.start()
    started.wait()
    assert left() == thread.name
    stop.set()
    thread.join()
    assert held[0]() is None
