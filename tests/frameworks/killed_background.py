"""Agents with code that runs beside their nodes, tools and requests. For `kills.py`."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextlib
import json
import multiprocessing
import os
import queue
import subprocess
import sys
import threading
import time
import types
from pathlib import Path
from unittest import mock

import httpx2
from langgraph.store.memory import InMemoryStore
from pydantic_ai import Agent, CallDeferred, DeferredToolRequests, ModelHTTPError
from pydantic_ai.capabilities import Hooks
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.openai import OpenAIChatModel
from pydantic_ai.models.wrapper import WrapperModel
from pydantic_ai.providers.openai import OpenAIProvider

from tests.frameworks.killed_langgraph import chain
from tests.frameworks.killed_pydantic_ai import scripted
from tests.frameworks.killed_replays import REFUSED, killed, limit, pay, sequence, wrong_cases
from tests.frameworks.kills import _effects, check, effect, is_retry
from tests.sizes import LONG
from titan.errors import Conflict
from titan.integrations.langgraph import durable
from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current, step

LIBRARY = """
import concurrent.futures, threading, time
def submit():
    return concurrent.futures.Future()
def connect():
    threading.Thread(target=time.sleep, args=[60], daemon=True).start()
"""


def until(condition):
    deadline = time.monotonic() + 20
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.005)


async def call_in(framework, call):
    async def node(_):
        await call()

    if framework == "node":
        await sequence(call=node).ainvoke({})
    else:
        await scripted([("call", {})], tools=[call]).run("")


def handed(case):
    """A node or tool hands work over, which is pending at the kill or has ended before."""
    _, way, end, framework = case.split("-")
    pool, jobs = concurrent.futures.ThreadPoolExecutor(), queue.Queue()
    notes, store = [], InMemoryStore()
    library = sys.modules["later"] = types.ModuleType("later")
    library.__file__ = "/site-packages/later.py"
    exec(LIBRARY, vars(library))
    if end == "released":
        del type(current())._is_strict  # which `main` has set

    def work():
        until(lambda: "go" in _effects())
        pay()
        {
            "variable": lambda: notes.append(1),
            "store": lambda: store.put(("a",), "b", {}),
            "file": lambda: Path("note").touch(),
            "more": lambda: threading.Timer(60, pay).start(),
        }.get(end, bool)()

    async def awork():
        await asyncio.to_thread(work)

    def serve():
        jobs.get()()
        jobs.task_done()

    async def call():
        started = {
            "thread": lambda: threading.Thread(target=work, name="work").start(),
            "pool": lambda: pool.submit(work),
            "task": lambda: asyncio.create_task(awork(), name="work"),
            "timer": lambda: asyncio.get_running_loop().call_later(60, pay),
            "queue": lambda: jobs.put(work) or until(jobs.empty),
            "step": lambda: step("start", key=0)(lambda: bool(pool.submit(work))) and killed(),
            "library": lambda: library.submit(),  # noqa: PLW0108
            "client": lambda: library.connect(),  # noqa: PLW0108
        }[way]()
        if end == "cancelled":
            started.cancel()

    async def run():
        if way == "queue":
            threading.Thread(target=serve, name="" if is_retry() else "work").start()
            until(lambda: jobs.not_empty._waiters)
        await call_in(framework, call)
        if end not in ("pending", "released", "cancelled"):
            effect("go")
            pool.shutdown()
            [one.join() for one in threading.enumerate() if one.name == "work"]
            [await one for one in asyncio.all_tasks() if one.get_name() == "work"]
        return killed(Path("note").exists() if end == "file" else _effects().count("pay"))

    return asyncio.run(run())


def started(case):
    """A node or tool starts a program."""
    _, way, framework = case.split("-")

    async def call():
        if way == "awaited":
            await (await asyncio.create_subprocess_exec("true")).wait()
        {
            "child": lambda: subprocess.Popen(["sleep", "5"]),
            "detached": lambda: subprocess.call("env -i setsid sleep 5 &", shell=True),
            "system": lambda: os.system("sleep 5 &"),
            "fork": lambda: multiprocessing.Process(target=time.sleep, args=[2]).start(),
            "server": lambda: setattr(
                sys, "client", subprocess.Popen("cat", stdin=subprocess.PIPE)
            ),
            "ended": lambda: subprocess.call("true & wait", shell=True),
        }.get(way, bool)()

    asyncio.run(call_in(framework, call))
    return killed(0)


def located(case):
    """Nodes or tools keep absolute paths in variables, and in a file that a program reads."""
    kept = {}

    async def call():
        (folder := Path(f"d{len(kept)}").absolute()).mkdir()
        Path("where").write_text(f"{folder}\n")
        kept[str(folder)] = types.SimpleNamespace(path=folder)

    for _ in range(2):
        asyncio.run(call_in(case.split("-")[1], call))
    killed()
    is_here = [(Path(one).parent, it.path.parent) == (Path.cwd(),) * 2 for one, it in kept.items()]
    return [*is_here, subprocess.call('test "$(cat where)" = "$(pwd -P)/d1"', shell=True)]


def deferred(_case):
    """The refusal names the task that a tool has kept."""
    tasks = []

    async def calculate():
        await asyncio.sleep(0.05)

    async def start():
        tasks.append(asyncio.create_task(calculate()))
        raise CallDeferred

    async def run():
        agent = scripted([("start", {})], tools=[start], output_type=[str, DeferredToolRequests])
        await agent.run("")
        killed(await tasks[0])

    try:
        return asyncio.run(run())
    except Conflict as error:
        return "the asyncio task calculate" in str(error) or str(error)


def streamed(case):
    """A wrapper and a model count, and the stream's reader looks at that."""
    kind, log, seen = case.split("-")[1], [], []
    if kind == "costly":
        limit("compat.agents.model_memory.STREAM_COMPARING_S", 0)

    class Counting(WrapperModel):
        opened = closed = 0

        @contextlib.asynccontextmanager
        async def request_stream(self, *args):
            self.opened += 1
            try:
                async with super().request_stream(*args) as stream:
                    yield stream
            finally:
                self.closed += 1

    async def tokens(_messages, _info):
        pay()
        for one in "abc":
            log.extend([] if kind in ("pure", "reader") else [one])
            yield one
        if kind == "failed":
            raise ModelHTTPError(503, "model")

    async def run():
        used = model.wrapped if kind == "pure" else model
        async with Agent(used, capabilities=[TitanDurability()]).run_stream("") as result:
            async for _ in result.stream_text(debounce_by=None):
                seen.append(len(log))
                log.extend(["read"] * (kind in ("shared", "reader")))
                if kind == "left":
                    break

    model = Counting(FunctionModel(stream_function=tokens))
    with mock.patch("logging.Logger.warning") as warn, contextlib.suppress(ModelHTTPError):
        asyncio.run(run())
    step("next", bool)
    return killed([model.opened, model.closed, seen, *map(str, warn.mock_calls)])


def unanswered(case):
    """A request changes a variable, and is then cancelled or fails."""
    asked = []

    async def model(*_):
        asked.append(pay())
        await asyncio.sleep(0 if "failed" in case else 60)
        raise ModelHTTPError(503, "model")

    async def tokens(*_):
        yield await model()

    async def handle(_ctx, _events): ...

    async def run():
        agent = Agent(
            FunctionModel(model, stream_function=tokens), capabilities=[TitanDurability()]
        )
        how = {"event_stream_handler": handle} if "stream" in case else {}
        with contextlib.suppress(TimeoutError, ModelHTTPError):
            async with asyncio.timeout(None) as timeout:

                async def begin(_ctx, request):
                    timeout.reschedule(None if "failed" in case else time.monotonic() + 1)
                    return request

                await agent.run("", capabilities=[Hooks(before_model_request=begin)], **how)

    asyncio.run(run())
    step("next", bool)
    return killed(len(asked))


def transported(case):
    """The HTTP client of a provider has the user's code."""
    kind, seen = case.split("-")[1], []
    said = {"role": "assistant", "content": "a"}
    body = {"id": "1", "created": 1, "model": "m", "object": "chat.completion"}
    body["choices"] = [{"index": 0, "finish_reason": "stop", "message": said, "delta": said}]
    script = [httpx2.Response(200, json=body)]
    if kind == "stream":
        script = [httpx2.Response(200, text=f"data: {json.dumps(body)}\n\n")]

    async def hook(response):
        seen.append(response.request if kind == "credential" else response.status_code)

    class Counting(httpx2.MockTransport):
        async def handle_async_request(self, request):
            seen.append(request.method)
            return await super().handle_async_request(request)

    client = httpx2.AsyncClient(
        transport=(Counting if kind == "own" else httpx2.MockTransport)(
            lambda _: pay() or script[0]
        ),
        event_hooks={"response": [] if kind in ("own", "mock") else [hook]},
    )
    provider = OpenAIProvider(base_url="http://127.0.0.1", api_key="key", http_client=client)
    agent = Agent(OpenAIChatModel("m", provider=provider), capabilities=[TitanDurability()])
    answer = (
        agent.run_stream_sync("").get_output() if kind == "stream" else agent.run_sync("").output
    )
    return killed([answer, *seen])


def edited(case):
    """The reader of a graph's stream changes an item, which is part of a variable or the state."""
    kind, account = case.split("-")[1], []
    graph = sequence(
        a=lambda _: {"orders": account if kind == "variable" else []},
        b=lambda state: {"picked": (len if kind == "variable" else killed)([*state["orders"]])},
    )
    for item in graph.stream({}):
        if "a" in item:
            item.pop("a").pop("orders").extend([] if kind == "envelope" else [1])
    return killed([item["b"]["picked"], account])


def siblings(_case):
    """Concurrent subgraphs change the local variables of their node."""

    async def both(_):
        names, count = [], 0

        def adding(name):
            async def add(_):
                nonlocal count
                effect(name)
                names.append(name)
                count += 1

            return add

        graphs = [chain(a=adding(f"{it}1"), b=adding(f"{it}2")).compile() for it in "xy"]
        await asyncio.gather(*(one.ainvoke({"log": []}) for one in graphs))
        return {"log": [*sorted(names), count]}

    return asyncio.run(durable(chain(both=both).compile()).ainvoke({"log": []}))


WAYS = "thread", "pool", "task", "queue"
HANDED = {f"{way}-pending": REFUSED for way in (*WAYS, "timer", "library", "step")}
HANDED |= {f"{way}-ended": REFUSED if way == "queue" else 1 for way in WAYS}
HANDED |= {f"{way}-variable": REFUSED for way in WAYS}
HANDED |= dict.fromkeys(("thread-store", "pool-more", "thread-file"), REFUSED)
HANDED |= dict.fromkeys(("client-pending", "task-cancelled", "timer-cancelled"), 0)
RIGHT = {
    handed: {
        f"{kind}-{by}": one
        for kind, one in HANDED.items()
        for by in ("node", "tool")
        if LONG or by == "node" or kind.startswith(("thread", "step"))
    }
    | {"pool-released-tool": 0},
    started: dict.fromkeys(("child-node", "detached-tool", "system-node", "fork-tool"), REFUSED)
    | dict.fromkeys(("server-node", "ended-tool", "awaited-node"), 0),
    located: {one: [True, True, 0] for one in ("node", "tool")},
    deferred: {"kept": True},
    streamed: {
        "counted": [1, 1, [1, 2, 3]],
        "failed": [1, 1, [1, 2, 3]],
        "left": [1, 1, [1]],
        "pure": [0, 0, [0, 0, 0]],
        "reader": [1, 1, [0, 1, 2]],
        "shared": REFUSED,
        "costly": REFUSED,
    },
    unanswered: dict.fromkeys(("cancelled", "cancelled-stream", "failed", "failed-stream"), 1),
    transported: {
        "mock": ["a"],
        "hook": ["a", 200],
        "stream": ["a", 200],
        "own": ["a", "POST"],
        "credential": REFUSED,
    },
    edited: {"variable": REFUSED, "state": REFUSED, "envelope": [[], []]},
}


def main(agents):
    wrong = wrong_cases(RIGHT, agents)
    if agents == "all" or "siblings" in agents:
        check(siblings, in_flight=2, may_refuse=REFUSED)
    assert not wrong
