"""Tools and nodes that change large, deep or late data, on both sides of each limit. For `kills.py`."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
import os
import random
import sqlite3
import sys
from collections import Counter
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypedDict

import numpy as np
import requests
from langgraph.func import entrypoint, task
from langgraph.graph import StateGraph
from pydantic_ai import Agent, RunContext
from pydantic_ai.capabilities import AbstractCapability, durable_operation
from pydantic_ai.messages import (
    CustomEvent,
    InstructionCapabilityPart,
    OperatorSource,
    OperatorText,
)
from pydantic_ai.models.function import DeltaToolCall, FunctionModel

from tests.frameworks.killed_langgraph import chain
from tests.frameworks.killed_pydantic_ai import _warm_up, scripted
from tests.frameworks.kills import attempt, check, die, effect, is_retry, sampled
from titan.integrations.langgraph import durable
from titan.integrations.pydantic_ai import TitanDurability
from titan.limits import OUTSIDE_CHANGE_BYTES_MAX, OUTSIDE_ITEMS_MAX, OUTSIDE_OBJECTS_MAX
from titan.sdk import current

REFUSED = "step_not_replayable"


class Index:
    __module__ = np.__name__  # as if it were installed

    def __init__(self):
        self.texts = ["x" * OUTSIDE_CHANGE_BYTES_MAX]


class Database:
    client = None

    def connect(self):
        if "CONNECTED" not in os.environ:
            self.client, os.environ["CONNECTED"] = sqlite3.connect("db"), "1"


def singleton():
    get = functools.cache(lambda: [])
    get()
    return get


def rows(count):
    return [{"paid": 0} for _ in range(count)]


def imports_own(_):
    from late_cart import ITEMS

    ITEMS.append(len(ITEMS))


def imports_library(_):
    import colorsys

    return colorsys.ONE_THIRD


def cases():
    """What makes the data, what a call does to it, what is read from it, and the right answer."""
    most, deep = OUTSIDE_ITEMS_MAX, lambda: [rows(500) for _ in range(OUTSIDE_OBJECTS_MAX // 450)]
    return {
        "item": (lambda: rows(most + 5), lambda it: it[-1].update(paid=1), bool, REFUSED),
        "read": (lambda: rows(most + 5), lambda it: it[-1]["paid"], len, most + 5),
        "grows": (
            lambda: rows(most - 1),
            lambda it: it.append(it[0].update(paid=len(it))),
            lambda it: [len(it), it[0]],
            [most + 1, {"paid": most}],
        ),
        "shrinks": (lambda: rows(most + 1), lambda it: it.clear(), len, REFUSED),
        "deep": (deep, lambda it: it[-1][-1].update(paid=1), bool, REFUSED),
        "library": (Index, lambda it: it.texts.append(""), bool, REFUSED),
        "own": (bool, imports_own, lambda _: __import__("late_cart").ITEMS, [0, 1]),
        "import": (bool, imports_library, bool, False),
        "generator": (
            lambda: np.random.default_rng(0),
            lambda it: it.random(),
            lambda it: it.random(),
            np.random.default_rng(0).random(3)[2],
        ),
        "singleton": (singleton, lambda it: it().append(1), lambda it: it(), [1, 1]),
        "method": (lambda: [].append, lambda it: it(1), lambda it: it.__self__, [1, 1]),
        "globals": (bool, lambda _: exec("X = 1", globals()), lambda _: globals()["X"], 1),
        "connected": (Database, Database.connect, bool, REFUSED),
        "header": (requests.Session, lambda it: it.headers.update(team="a"), bool, REFUSED),
    }


def twice(case):
    framework, name = case.split("-")
    make, change, read, _ = cases()[name]
    Path("late_cart.py").write_text("ITEMS = []")
    sys.path.insert(0, os.fspath(Path.cwd()))
    sys.modules.pop("colorsys", None)
    data = make()

    def call():
        change(data)

    if framework == "nodes":
        durable(chain(a=lambda _: call(), b=lambda _: call()).compile()).invoke({"log": []})
    else:
        scripted([("call", {})], [("call", {})], tools=[call]).run_sync("")
    return read(data) if is_retry() else die()


def seeded(framework):
    def run(_case):
        def call(name: str):
            effect(name)
            if name == "a":
                random.seed(7)
            return np.float64(random.random()) if name == "c" else 0

        if framework == "nodes":
            nodes = {one: lambda _, name=one: {"log": [call(name)]} for one in "abcd"}
            return durable(chain(**nodes).compile()).invoke({"log": []}), random.random()
        scripted(*([("call", {"name": one})] for one in "ac"), tools=[call]).run_sync("")
        return random.random()

    run.__name__ = f"seeded-{framework}"
    return run


class Payments(TypedDict):
    orders: list
    picked: Any


def shared_state(_case):
    """The state has an order twice, and shares objects with a variable and the input."""
    accounts, given = {"ann": {"paid": 0}}, {"paid": 0}

    def pay(state):
        effect("pay")
        for one in state["picked"]:
            one["paid"] += 1
        return {"picked": [state["picked"][-1] is given]}

    def pick(state):
        return {"picked": (state["orders"][1], accounts["ann"], state["picked"])}

    nodes = [("plan", lambda _: {"orders": rows(2)}), pick, pay]
    graph = StateGraph(Payments).add_sequence(nodes).set_entry_point("plan")
    return durable(graph.compile()).invoke({"picked": given}), accounts


def shared_result(_case):
    @task
    def pick(orders):
        effect("pick")
        return orders[1]

    @entrypoint()
    def pay(_):
        pick(orders := rows(2)).result()["paid"] += 1
        return orders

    return durable(pay).invoke(0)


def dialogue(_case):
    def ask(_):
        effect("ask")
        print(input())  # noqa: T201

    Path("answers").write_text("a\nb\nc\n")
    with open("answers") as sys.stdin, contextlib.redirect_stdout(io.StringIO()) as said:
        durable(chain(a=ask, b=ask).compile()).invoke({"log": []})
        return said.getvalue(), input()


@dataclass(kw_only=True)
class Note(InstructionCapabilityPart, namespace="test"):
    pass


@dataclass(kw_only=True)
class Added(CustomEvent):
    count: int


@dataclass
class Billing(AbstractCapability):
    async def before_run(self, ctx):
        text = OperatorText(await self.bill(ctx))
        ctx.enqueue(Note(content=text, source=OperatorSource(), metadata={"pid": os.getpid()}))

    @durable_operation("bill")
    async def bill(self, _ctx):
        return effect("bill") or "paid"


def with_capability(_case):
    """It has an operation and adds a part. A tool emits events, and keeps state by the run's IDs."""
    carts = Counter()

    async def add(ctx: RunContext):
        effect("add")
        carts[key := (ctx.run_id, ctx.conversation_id)] += 1
        await ctx.emit(Added(count=carts[key]))

    async def model(messages, _info):
        yield (
            {0: DeltaToolCall("add", "{}")}
            if sum(it.kind == "response" for it in messages) < 2
            else "ok"
        )

    async def run():
        added = [Billing(id="billing"), TitanDurability()]
        agent = Agent(FunctionModel(stream_function=model), tools=[add], capabilities=added)
        async with agent.run_stream_events("") as events:
            return [one.count async for one in events if isinstance(one, Added)]

    return asyncio.run(run())


def main(agents):
    os.environ |= {"PYDANTIC_AI_NO_BANNER": "1", "EFFECTS": os.devnull}
    _warm_up()
    type(current())._is_strict = lambda _: True
    if agents == "sweeps":
        for agent in shared_state, shared_result, with_capability:
            check(agent, in_flight=1)
        for agent in seeded("nodes"), seeded("tools"), dialogue:
            check(agent, in_flight=1)
        return
    right = {f"{by}-{name}": one[-1] for name, one in cases().items() for by in ("nodes", "tools")}
    found = {case: [attempt(twice, case, number) for number in (1, 2)] for case in sampled(right)}
    wrong = {case: one for case, one in found.items() if one != ["killed", right[case]]}
    assert not wrong, wrong
