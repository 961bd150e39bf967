"""Agents that do what the frameworks' plug-ins do. For `kills.py`."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import functools
import io
import json
import logging
import queue
import signal
import subprocess
import sys
import threading
import time
import types
import uuid
import warnings
from logging.handlers import BufferingHandler
from pathlib import Path
from typing import Annotated, TypedDict
from unittest import mock

import anyio
import numpy as np
import uvloop
from langgraph.channels import AnyValue, EphemeralValue, Topic
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.pregel._runner import PregelRunner
from langgraph.types import RetryPolicy
from pydantic import BaseModel, Field, field_validator
from pydantic_ai import (
    Agent,
    Choice,
    Choices,
    ModelResponse,
    ModelRetry,
    PromptedOutput,
    RunContext,
    TextOutput,
    TextPart,
    ToolCallPart,
    UnexpectedModelBehavior,
)
from pydantic_ai.capabilities import (
    AbstractCapability,
    Capability,
    Hooks,
    HookTimeoutError,
    durable_operation,
)
from pydantic_ai.exceptions import SkipToolExecution
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.test import TestModel
from pydantic_core import PydanticCustomError

from tests.frameworks.killed_background import call_in
from tests.frameworks.killed_pydantic_ai import scripted
from tests.frameworks.killed_replays import REFUSED, killed, pay, wrong_cases
from tests.frameworks.kills import _effects, effect, is_retry
from titan.errors import UserError
from titan.integrations.langgraph import durable
from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current, step
from titan.sdk.task.call_order import current_order

PLUGIN = """
from pydantic_ai.capabilities import AbstractCapability

class BackgroundTools(AbstractCapability):
    async def wrap_tool_execute(self, ctx, *, args, handler, **_):
        async def work():
            ctx.enqueue(await handler(args))
        ctx.in_flight.start(work, kind="tool", name="work", id="1")
        return "started"

class CodeMode(AbstractCapability):
    mount = None
"""


def plugin(name="pydantic_ai_plugin"):
    made = sys.modules[name] = types.ModuleType(name)
    made.__file__ = "/site-packages/plugin.py"
    exec(PLUGIN, vars(made))
    return made


def warnings_of(code):
    with mock.patch("titan.common.user_log.UserLog.warning") as warn:
        killed(code())
    return [*map(str, warn.mock_calls)]


def in_flight(case):
    """A tool leaves work to its run."""

    async def work():
        await asyncio.sleep(0 if "awaited" in case or is_retry() else 60)
        pay()

    async def call(ctx: RunContext):
        add = functools.partial(ctx.in_flight.start, work)
        made = (ctx.in_flight.register if "registered" in case else add)(kind="", name="a", id="1")
        if "awaited" in case:
            await made.wait()

    scripted([("call", {})], [("killed", {})], tools=[call, killed]).run_sync("")
    return _effects().count("pay")


def backgrounded(_case):
    """The plug-in comes after `TitanDurability`."""

    async def call():
        await asyncio.sleep(0.5)
        return pay() or "paid"

    later = plugin("pydantic_ai_harness.background_tools").BackgroundTools()
    agent = Agent("test", tools=[call], capabilities=[TitanDurability(), later])
    return killed(b"paid" in agent.run_sync("").all_messages_json())


def spawned(case):
    _, loop, way, framework = case.split("-")

    async def run():
        async def call():
            await asyncio.wait_for(anyio.to_thread.run_sync(pay), 60)
            async with anyio.create_task_group() as own:
                own.start_soon(asyncio.sleep, 0.01)
            {
                "task": lambda: asyncio.create_task(asyncio.sleep(60)),
                "timer": lambda: asyncio.get_running_loop().call_later(60, pay),
                "group": lambda: sys.group.start_soon(asyncio.sleep, 60),
            }.get(way, bool)()

        sys.group = await anyio.create_task_group().__aenter__()
        return killed(await call_in(framework, call))

    return (uvloop if loop == "uvloop" else asyncio).run(run())


def queued(case):
    orders = queue.SimpleQueue()

    async def call():
        orders.put(1)
        if "taken" in case:
            orders.get()

    return warnings_of(lambda: asyncio.run(call_in("node", call)))


def hurried(case):
    """The retry's timeout fires before the request that the first one had cancelled."""
    asked = []

    async def model(*_):
        asked.extend([] if "pure" in case else [1])
        sys.timeout.reschedule(0)
        await asyncio.sleep(60)

    async def tokens(*_):
        yield await model()

    async def handle(_ctx, _events): ...

    async def begin(_ctx, request):
        if is_retry():
            sys.timeout.reschedule(0)
            await asyncio.sleep(60)
        return request

    async def run():
        hooks = [Hooks(before_model_request=begin), TitanDurability()]
        agent = Agent(FunctionModel(model, stream_function=tokens), capabilities=hooks)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as sys.timeout:
                await agent.run("", event_stream_handler=handle if "stream" in case else None)

    asyncio.run(run())
    step("next", bool)
    return killed(REFUSED if current_order().refusal else len(asked))  # which fails the job


def saved(_case):
    """An operation gets a response, whose record has 0.0 in place of 0."""

    class Saving(AbstractCapability):
        id = "saving"

        @durable_operation("save")
        async def save(self, _messages):
            pay()

        async def after_run(self, _ctx, *, result):
            await self.save(result.all_messages())
            return result

    killed(Agent("test", capabilities=[Saving(), TitanDurability()]).run_sync(""))


def sandboxed(case):
    """An interpreter that cannot be pickled calls a tool, and catches its errors."""
    mode, session = plugin("pydantic_ai_harness.code_mode").CodeMode(), []
    mode.mount = "mounted" in case

    async def inner():
        pay()
        if "lost" in case:
            asyncio.get_running_loop().call_later(60, pay)

    async def run_code(ctx: RunContext):
        session.append(threading.Lock())
        with contextlib.suppress(Exception):
            await ctx.tool_manager.handle_call(ToolCallPart("inner", {}, "1"))

    agent = scripted([("run_code", {})], tools=[run_code, inner])
    return killed(agent.run_sync("", capabilities=[mode]) and len(session))


def logged(case):
    """A private file has a field named `key`."""
    key = "01a2ce5c-7dda-7256-a57c-f631095f31be" + ":1:response" * ("entry" in case)
    killed(step("log", key=0)(lambda: Path(".log").write_text(f'{{"key":"{key}"}}')))
    return key in Path(".log").read_text()


def judged(_case):
    """A hook answers in place of the tool."""

    async def judge(_ctx, **_):
        pay()
        raise SkipToolExecution("blocked")

    hooks = [Hooks(before_tool_execute=judge), TitanDurability()]
    return killed("blocked" in Agent("test", tools=[pay], capabilities=hooks).run_sync("").output)


def steered(case):
    """A tool, or a step in it, changes its run through the context."""
    kind, seen = case.split("-")[1], []

    class Compact(AbstractCapability):
        async def compact_history(self, *_, **__):
            seen.append("compact")

    def model(messages, info):
        if len(messages) == 1:
            return ModelResponse([ToolCallPart("look", {}, "1")])
        seen.extend(killed([one.name for one in info.function_tools if one.name == "pay"]))
        return ModelResponse([TextPart("done")])

    def change(ctx):
        {
            "load": lambda: ctx.load_capability("pay"),
            "compact": ctx.request_compaction,
            "scoped": lambda: ctx.request_compaction(capability=compact),
            "edit": lambda: setattr(ctx.messages[0].parts[0], "content", "new"),
            "limit": lambda: setattr(ctx.usage_limits, "request_limit", 9),
        }[kind]()

    async def look(ctx: RunContext):
        killed(step("change", key=0)(change, ctx)) if "step" in case else change(ctx)

    later = Capability(id="pay", description="Pays", tools=[pay], defer_loading=True)
    every = [later, compact := Compact(), TitanDurability()]
    Agent(FunctionModel(model), tools=[look], capabilities=every).run_sync("")
    return seen


def inspected(_case):
    killed(Agent(model := TestModel(), tools=[pay], capabilities=[TitanDurability()]).run_sync(""))
    return [one.name for one in model.last_model_request_parameters.function_tools]


def handled(_case):
    """An error handler must not begin before its node's failure is stored, however slow that is."""

    def commit(*args, usual=PregelRunner.commit):
        time.sleep(0.5 * bool(args[2]))
        usual(*args)

    def fail(_):
        time.sleep(0.1)
        raise ValueError(pay())

    PregelRunner.commit = commit
    graph = StateGraph(MessagesState).add_node(fail, error_handler=lambda _: killed({}))
    graph.add_node("other", lambda _: time.sleep(1)).add_edge(START, "fail").add_edge(
        START, "other"
    )
    return durable(graph.compile()).invoke({"messages": []})["messages"]


def debounced(_case):
    """The reader of a fast stream leaves it, while the next event is already fetched."""

    async def words(*_):
        for one in range(1000):
            time.sleep(0.01)  # noqa: ASYNC251
            yield f"{one} "

    async def run():
        agent = Agent(FunctionModel(stream_function=words), capabilities=[TitanDurability()])
        async with agent.run_stream("") as result:
            chunks = result.stream_text(delta=True, debounce_by=0.05)
            texts = [await anext(chunks) for _ in range(3)]
            await result.cancel()
            await chunks.aclose()
        return texts, result.response.text

    step("publish", lambda _: pay(), asyncio.run(run()))
    return killed(0)


def chunked(case):
    """A stream is read to its end. Validators and output functions see each group of its tokens."""

    async def words(*_):
        for one in range(12):
            await asyncio.sleep(0.02)
            yield f"{one} "

    def audit(text: str):
        return effect("audit") or text

    output = TextOutput(audit) if "function" in case else str
    agent = Agent(FunctionModel(stream_function=words), output_type=output)
    agent.output_validator(audit if "validator" in case else lambda text: text.lower())

    async def run():
        async with agent.run_stream("", capabilities=[TitanDurability()]) as result:
            read = result.stream_output if "function" in case else result.stream_text
            return [one async for one in read(debounce_by=0.03)]

    return warnings_of(lambda: step("publish", lambda _: pay(), asyncio.run(run())))


def caught(case):
    """No step follows the error, so only the kill tells that it has not ended the attempt."""

    async def call():
        effect("call" if case.endswith(("released", "handler")) else "pay")
        raise HookTimeoutError("hook", "function", 1)  # it has two built-in bases

    def run():
        with contextlib.suppress(HookTimeoutError):
            asyncio.run(call_in(case.split("-")[1], call))

    if "handler" in case:
        signal.signal(signal.SIGTERM, print)
    type(current())._is_strict = lambda _: "released" not in case
    return len(warnings_of(run))


def mixed(case):
    """Two graphs use one thread, and the second may lack a field of the first."""
    wide = TypedDict("wide", {"a": int, "b": int})  # noqa: UP013
    narrow = TypedDict("narrow", {"a": int})  # noqa: UP013
    graphs = [
        durable(StateGraph(one).add_node("n", lambda _: {}).add_edge(START, "n").compile())
        for one in (wide, narrow if "narrow" in case else wide)
    ]
    thread = {"configurable": {"thread_id": case}}
    try:
        return len(warnings_of(lambda: [one.invoke({"a": 1, "b": 2}, thread) for one in graphs]))
    except UserError:
        return killed(graphs[0].get_state(thread).values)


def reshaped(case):
    graph = StateGraph(MessagesState).add_node(name := str(is_retry()), lambda _: killed({}))
    thread = {"configurable": {"thread_id": case}}
    return durable(graph.add_edge(START, name).compile()).invoke({"messages": []}, thread)


def validated(case):
    """The types of an output or an argument have code of their own, and are local."""

    class Hero(BaseModel):
        id: str = Field(default_factory=lambda: uuid.uuid4().hex)
        name: str

        @field_validator("name")
        @classmethod
        def is_free(cls, name):
            effect("check")
            if name == "0" or "pay" in _effects():
                raise PydanticCustomError("taken", "{no}") if "custom" in case else ValueError("no")
            return name

    def model(messages, info):
        hero = {"name": str(len(messages) // 2)}
        if "text" in case:
            return ModelResponse([TextPart(json.dumps({"result": {"kind": "Hero", "data": hero}}))])
        (tool,) = info.output_tools or info.function_tools
        return ModelResponse([TextPart("end") if messages[4:] else ToolCallPart(tool.name, hero)])

    def save(hero):
        return hero

    save.__annotations__["hero"] = Hero
    how = {"output_type": PromptedOutput([Hero, int]) if "text" in case else Hero}
    how = (
        {"tools": [save]}
        if "tool" in case
        else {"output_type": save}
        if "function" in case
        else how
    )
    result = Agent(FunctionModel(model), capabilities=[TitanDurability()], **how).run_sync("")
    step("save", lambda *_: pay(), str(result.output), result.new_messages_json())
    return killed([isinstance(result.output, Hero | str), _effects().count("check")])


def expired(case):
    """A timeout ends the call, and no step has to follow it."""

    async def call(_state: object = None, _info: object = None):
        pay()
        sys.timeout.reschedule(0 if not is_retry() else None)
        await asyncio.sleep(0 if is_retry() else 60)

    async def run():
        graph = StateGraph(MessagesState).add_node("n", call).add_edge(START, "n").compile()
        async with asyncio.timeout(1 if is_retry() else None) as sys.timeout:
            if "model" in case:
                return await Agent(FunctionModel(call), capabilities=[TitanDurability()]).run("")
            if "stream" in case:
                return [one async for one in durable(graph).astream({"messages": []})]
            return await call_in(case.split("-")[1], call)

    try:
        return asyncio.run(run())
    except TimeoutError:
        return killed(step("next", int) if "step" in case else 0)


def local(case):
    """A replayed value is of a class that this function has defined."""

    class Color(enum.Enum):
        RED = 1

    class Item(BaseModel):
        color: Color

    made = []

    async def call():
        made.append(Item(color=1))

    if "step" in case:
        made.append(step("make", lambda: Item(color=1)))
    elif "state" in case:
        graph = StateGraph(dict).add_node("n", lambda _: {"a": Item(color=1)}).add_edge(START, "n")
        made.append(durable(graph.compile()).invoke({})["a"])
    else:
        asyncio.run(call_in(case.split("-")[1], call))
    return killed(isinstance(made[0], Item) and made[0].color is Color.RED)


def chosen(case):
    """The output that is given to one run acts, and changes a variable."""
    done = []

    def act(_text: str = ""):
        return done.append(pay()) or "done"

    kinds = {"choice": Choices({"a": Choice("", value=act)}), "text": TextOutput(act), "tool": act}
    agent = Agent("test", capabilities=[TitanDurability()])
    return killed([agent.run_sync("", output_type=kinds[case.split("-")[1]]).output, len(done)])


def limited(_case):
    agent = Agent("test", tools=[killed], capabilities=[TitanDurability()])
    return ["timeout" in one for one in warnings_of(lambda: agent.run_sync("", timeout=99))]


def dated(_case):
    step("unpack", subprocess.check_call, ["touch", "-d", "@1000", "old"])
    return killed(Path("old").stat().st_mtime)


def viewed(_case):
    def make(_):
        return {"row": (all_ := np.arange(4.0).reshape(2, 2))[0, ::-1], "all": all_}

    def change(state):
        state["row"][0] = killed(9)
        return state

    graph = StateGraph(dict).add_sequence([make, change]).set_entry_point("make")
    return durable(graph.compile()).invoke({})["all"].tolist()


def travelled(case):
    """Runs again from an older checkpoint, and is killed before or after its subgraph."""
    inner = StateGraph(MessagesState).add_node("a", lambda _: {}).set_entry_point("a")
    nodes = [("stop", lambda _, config: killed({}) if "again" in config["metadata"] else {})]
    nodes.insert("inside" not in case, ("sub", inner.compile("stateful" in case or None)))
    builder = StateGraph(MessagesState).add_sequence(nodes).set_entry_point(nodes[0][0])
    graph, thread = durable(builder.compile()), {"configurable": {"thread_id": case}}
    graph.invoke({"messages": []}, thread)
    start = [*graph.get_state_history(thread)][-2]
    if "inside" in case:
        start = [*graph.get_state_history(start.tasks[0].state)][-2]
    return graph.invoke(None, start.config | {"metadata": {"again": 1}})["messages"]


def exhausted(case):
    """The call that fails the run has changed a variable too."""
    agent, tries = Agent("test", capabilities=[TitanDurability(strict=True)]), []

    def refuse(text: str) -> str:
        tries.append(text)
        raise ValueError if "error" in case else ModelRetry("again")

    (agent.tool_plain if "tool" in case else agent.output_validator)(refuse)
    with contextlib.suppress(ValueError, UnexpectedModelBehavior):
        agent.run_sync("a")
    return killed(len(tries))


def fallen_back(case):
    """The first try would succeed in the retry."""

    def node(_, runtime):
        if (number := runtime.execution_info.node_attempt) == 1 and not is_retry():
            raise ConnectionError
        return killed([number])

    graph = StateGraph(list).add_node(node, retry_policy=RetryPolicy(0, jitter=False))
    graph = durable(graph.set_entry_point("node").compile())
    return asyncio.run(graph.ainvoke([])) if "async" in case else graph.invoke([])


def faded(case):
    """No node writes after `answer`, so an undisturbed call returns its value."""
    case = case.removeprefix("faded-")
    channel = {"topic": Topic(str), "any": AnyValue}.get(case, EphemeralValue)
    state = TypedDict("State", {"a": Annotated[str, channel]})  # noqa: UP013
    nodes = [
        ("answer", lambda _: {} if case == "none" else {"a": "b"}),
        ("idle", lambda _: {}),
        ("still idle", lambda _: {}),
        ("end", lambda _: killed({})),
    ]
    graph = StateGraph(state).add_sequence(nodes).set_entry_point("answer")
    return [durable(graph.compile()).invoke({})]


def collected(case):
    text, rows, log = io.StringIO(), [], logging.getLogger("audit")

    class Own(logging.StreamHandler):
        def emit(self, record):
            super().emit(record)
            rows.append(record.getMessage())

    log.handlers = [logging.StreamHandler(text), Own(), kept := BufferingHandler(9)]

    async def call():
        log.error("a"), warnings.warn("a", stacklevel=1)

    with warnings.catch_warnings(record=True) as caught:
        killed(asyncio.run(call_in(case, call)))
    return [text.getvalue(), rows, len(kept.buffer), [str(one.message) for one in caught]]


RIGHT = {
    collected: {one: ["a\n", ["a"], 1, ["a"]] for one in ("tool", "node")},
    faded: {"output": [{"a": "b"}], "any": [{"a": "b"}], "topic": [{"a": ["b"]}], "none": [None]},
    fallen_back: {"plain": [2], "async": [2]},
    exhausted: {"tool": 2, "output": 2, "error": 1},
    travelled: {"plain": [], "stateful": REFUSED, "inside": REFUSED},
    viewed: {"row": [[0, 9], [2, 3]]},
    chosen: {one: ["done", 1] for one in ("choice", "text", "tool")},
    limited: {"anew": [True]},
    dated: {"old": 1000},
    local: dict.fromkeys(("step", "state", "tool", "node"), True),
    validated: {one: [True, 2] for one in ("output", "text", "function", "tool", "custom")},
    expired: dict.fromkeys(("tool", "model", "node", "stream", "stream-step"), 0),
    reshaped: {"node": REFUSED},
    caught: {"tool": 0, "node": 0, "tool-released": 1, "tool-handler": 1},
    mixed: {"equal": 1, "narrow": {"a": 1, "b": 2}},
    chunked: {"plain": [], "validator": [], "function": []},
    debounced: {"cancelled": 0},
    steered: {"load": ["pay"], "load-step": ["pay"], "compact": ["compact"]}
    | dict.fromkeys(("scoped", "edit", "limit"), REFUSED),
    inspected: {"tools": ["pay"]},
    handled: {"slow": []},
    judged: {"blocked": True},
    logged: {"entry": True, "credential": REFUSED},
    saved: {"response": None},
    sandboxed: {"closed": 1, "mounted": REFUSED, "lost": REFUSED},
    in_flight: {"started": REFUSED, "registered": REFUSED, "awaited": 1},
    backgrounded: {"last": True},
    spawned: dict.fromkeys(("uvloop-task-tool", "uvloop-timer-node", "asyncio-group-tool"), REFUSED)
    | dict.fromkeys(("uvloop-none-tool", "uvloop-none-node")),
    queued: {"taken": [], "kept": REFUSED},
    hurried: {"request": REFUSED, "stream": REFUSED, "pure": 0},
}


def main(agents):
    wrong = wrong_cases(RIGHT, agents)
    assert not wrong, "\n".join(wrong)
