"""pydantic-ai agents for the oracle in `kills.py`."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
import re
import sqlite3
import threading
from collections import deque
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import httpx
from pydantic_ai import (
    Agent,
    FunctionToolset,
    ModelRetry,
    RunCancelled,
    RunContext,
    UsageLimitExceeded,
)
from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.test import TestModel
from pydantic_ai.usage import RequestUsage, RunUsage, UsageLimits

from tests.frameworks.kills import attempt, check, die, effect, is_retry, retried
from titan.integrations.pydantic_ai import TitanDurability


def scripted(*turns: Any, tools: Any = (), **how: Any) -> Agent[Any, Any]:
    """Each turn is a list of tool calls. After the last, the model repeats all that it was told."""

    async def model(messages: Any, info: Any) -> ModelResponse:
        turn = sum(isinstance(one, ModelResponse) for one in messages)
        effect(f"model {messages[0].parts[0].content} {turn}")
        told = [part.content for one in messages[1:] if one.kind == "request" for part in one.parts]
        calls = turns[turn] if turn < len(turns) else ()
        parts = [ToolCallPart(name, args) for name, args in calls] or [TextPart(str(told))]
        return ModelResponse(parts, usage=RequestUsage(input_tokens=10))

    return Agent(FunctionModel(model), tools=tools, capabilities=[TitanDurability()], **how)


@dataclass
class Books:
    tables: list[list[int]] = field(default_factory=list)
    by_name: dict[str, list[int]] = field(default_factory=dict)
    recent: deque[str] = field(default_factory=deque)
    lock: Any = field(default_factory=threading.Lock, repr=False)
    numbers: Any = field(default_factory=itertools.count)


def load(ctx: RunContext[Books], name: str) -> list[list[int]]:
    effect(f"load {name}")
    with ctx.deps.lock:
        ctx.deps.tables.append({"sales": [500, 500], "refunds": [3, 4]}[name])
        ctx.deps.by_name[name] = ctx.deps.tables[-1]
        ctx.deps.recent.append(f"{next(ctx.deps.numbers)} {name}")
    return ctx.deps.tables  # later tools change what the model was told


def analyst(_case: str) -> Any:
    """Keeps data in `deps`, is asked to try again, and ends with an output function."""

    def correct(ctx: RunContext[Books]) -> None:
        effect("correct")
        ctx.deps.by_name["sales"].append(1)
        ctx.enqueue("The sales were corrected.")
        raise ModelRetry("once is enough")

    def report(ctx: RunContext[Books], table: int) -> int:
        effect(f"report {table}")
        if table:
            raise ModelRetry("not that one")
        return sum(ctx.deps.tables.pop(table))

    books = Books()
    result = scripted(
        [("load", {"name": "sales"})],
        [("correct", {})],
        [("load", {"name": "refunds"})],
        [("final_result", {"table": 1})],
        [("final_result", {"table": 0})],
        tools=[load, correct],
        output_type=report,
    ).run_sync("sales", deps=books)
    assert result.output == 1001
    return result.output, books, result.usage, len(result.all_messages())


def delegating(_case: str) -> Any:
    """A tool runs another agent, with the same `deps` and usage."""

    async def ask(ctx: RunContext[Books]) -> str:
        ctx.deps.tables.append([0])
        clerk = scripted([("load", {"name": "sales"})], tools=[load])
        return (await clerk.run("clerk", deps=ctx.deps, usage=ctx.usage)).output

    books = Books()
    result = scripted([("ask", {})], tools=[ask]).run_sync("boss", deps=books)
    return result.output, books, result.usage


def _delegate(tokens: int, **how: Any) -> Agent[Any, Any]:
    async def model(_messages: Any, _info: Any) -> ModelResponse:
        used = RequestUsage(input_tokens=tokens, details={"own": tokens}, cost=Decimal(tokens))
        return ModelResponse([TextPart("done")], usage=used)

    return Agent(FunctionModel(model), **how)


async def _meet(barrier: asyncio.Barrier) -> None:
    if not is_retry():  # a retry may run only some of the tools
        await barrier.wait()


def fanning_out(_case: str) -> Any:
    """Parallel tools delegate with and without the adapter, and use up the request limit."""
    everyone, usage = asyncio.Barrier(3), RunUsage()

    async def ask(ctx: RunContext[None], tokens: int) -> None:
        await _meet(everyone)
        agent = _delegate(tokens, capabilities=[TitanDurability()] if tokens == 100 else [])
        if tokens == 10_000:
            await asyncio.to_thread(agent.run_sync, "", usage=ctx.usage)
        else:
            await agent.run("", usage=ctx.usage)
        await _meet(everyone)

    boss = scripted([("ask", {"tokens": n}) for n in (100, 1000, 10_000)], tools=[ask])
    try:
        boss.run_sync("boss", usage=usage, usage_limits=UsageLimits(request_limit=4))
    except UsageLimitExceeded:
        return usage.requests, usage.tool_calls, usage.input_tokens, usage.details, usage.cost
    return "within the limit"


def sharing(case: str) -> Any:
    """The tools of two concurrent runs add to one usage. The job is killed after the runs."""
    how, both, usage = case.partition("-")[2], asyncio.Barrier(2), RunUsage()
    began = asyncio.Event()

    async def ask(ctx: RunContext[Any]) -> None:
        began.set()
        await _meet(both)
        if how == "thread":  # it does not inherit the context
            await asyncio.get_running_loop().run_in_executor(
                None, lambda: _delegate(100).run_sync("", usage=usage)
            )
        elif how == "details":
            usage.details[str(ctx.prompt)] = 1
        else:
            await _delegate(100).run("", usage=ctx.usage)
        await _meet(both)

    async def run(name: str) -> None:
        if name == "second" and not is_retry():
            await began.wait()  # so its request is counted during the other's tool
        await scripted([("ask", {})], tools=[ask]).run(name, usage=usage)

    async def runs() -> None:
        await asyncio.gather(run("first"), run("second"))

    asyncio.run(runs())
    return (usage.requests, usage.tool_calls, usage.input_tokens) if is_retry() else die()


def lingering(case: str) -> Any:
    """A tool leaves work behind that adds to the usage after the agent has answered."""
    usage, may_go, left = RunUsage(), threading.Event(), []

    def work() -> None:
        may_go.wait()
        usage.input_tokens += 100

    def items() -> Any:
        usage.input_tokens += 100
        yield 1

    async def ask() -> Any:
        if case.endswith("generator"):
            return items()
        if case.endswith("task"):
            left.append(asyncio.create_task(asyncio.to_thread(work)))
        else:
            left.append(asyncio.get_running_loop().run_in_executor(None, work))
        return None

    async def run() -> None:
        await scripted([("ask", {})], tools=[ask]).run("", usage=usage)
        may_go.set()
        await asyncio.gather(*left)

    asyncio.run(run())
    return usage.input_tokens if is_retry() else die()


def check_usage() -> None:
    for case in "lingering-task", "lingering-thread", "lingering-generator":
        found = [attempt(lingering, case, number) for number in (1, 2)]
        assert found == ["killed", "step_not_replayable"], found
    check(fanning_out)
    refused = "step_not_replayable"
    right = {"runs": [6, 2, 240], "thread": refused, "details": refused}
    found = {one: [attempt(sharing, f"sharing-{one}", n) for n in (1, 2)] for one in right}
    assert found == {one: ["killed", answer] for one, answer in right.items()}, found
    assert retried(carrying) == ["killed", [3, 1, 120, {"own": 100, "notes": 1}]]


def carrying(_case: str) -> Any:
    """The usage is also in `deps`, and a lone tool writes to its details."""

    async def ask(ctx: RunContext[RunUsage]) -> None:
        await _delegate(100).run("", usage=ctx.deps)
        ctx.usage.details["notes"] = 1

    usage = RunUsage()
    scripted([("ask", {})], tools=[ask]).run_sync("", deps=usage, usage=usage)
    counts = usage.requests, usage.tool_calls, usage.input_tokens, usage.details
    return counts if is_retry() else die()


def streaming(_case: str) -> Any:
    def order(ctx: RunContext[None], amount: int) -> int:
        if not ctx.partial_output:
            effect("order")
        return amount + 1

    def look_up() -> int:
        effect("look up")
        return 1

    async def run() -> Any:
        how: Any = {"tools": [look_up], "output_type": order, "capabilities": [TitanDurability()]}
        async with Agent(TestModel(), **how).run_stream("order") as result:
            return [one async for one in result.stream_output()][-1]

    return asyncio.run(run())


def parallel(_case: str) -> Any:
    """Two tools change `deps` while both are running."""

    async def note(ctx: RunContext[list[str]], name: str) -> int:
        effect(f"note {name}")
        ctx.deps.append(name)
        while name == "a" and "b" not in ctx.deps:
            await asyncio.sleep(0.001)
        ctx.deps.append(name.upper())
        return len(ctx.deps)

    notes: list[str] = []
    calls = [("note", {"name": "a"}), ("note", {"name": "b"})]
    return scripted(calls, tools=[note]).run_sync("notes", deps=notes).output, notes


def overtaken(_case: str) -> Any:
    """One tool is recorded with the changes of another, which is then killed."""

    began, changed = asyncio.Event(), asyncio.Event()

    async def slow(ctx: RunContext[list[str]]) -> None:
        if not is_retry():
            await began.wait()
        ctx.deps.append("slow")
        changed.set()
        while not is_retry():
            steps = await asyncio.to_thread(_recorded)
            if "tool quick" in steps:
                die()

    async def quick() -> None:
        began.set()
        await changed.wait()

    return scripted([("slow", {}), ("quick", {})], tools=[slow, quick]).run_sync("", deps=[]).output


def _recorded() -> list[str]:
    from titan.sdk import current

    me = current()
    return [one.name for one in me.client.job_steps(me.job, me.run)]


def _keeping(make: Any) -> Any:
    def keep(ctx: RunContext[list[Any]]) -> None:
        ctx.deps.append(make())

    scripted([("keep", {})], tools=[keep]).run_sync("", deps=[])
    return "done" if is_retry() else die()


def unpicklable(_case: str) -> Any:
    return _keeping(threading.Lock)


def secret(_case: str) -> Any:
    return _keeping(lambda: os.environ["KEY"])


def database(case: str) -> Any:
    """A tool uses a database and an HTTP client. The job is killed after the agent's run."""
    _, place, action = case.split("-")
    file = f"{os.environ['FOLDER']}/{case}.db" if place == "file" else ":memory:"
    kind = type("Own", (sqlite3.Connection,), {"__module__": __name__})
    factory = kind if place == "subclass" else sqlite3.Connection
    db = sqlite3.connect(file, check_same_thread=False, factory=factory)
    db.execute("create table if not exists account as select 100 as balance")

    def use(ctx: RunContext[Any]) -> None:
        ctx.deps["http"].get("http://localhost/")
        db.execute("select 1" if action == "read" else "update account set balance = balance - 30")
        if action == "commit":
            db.commit()

    held = contextlib.closing(db) if place == "wrapped" else db
    http = httpx.Client(transport=httpx.MockTransport(lambda _: httpx.Response(200)))
    scripted([("use", {})], tools=[use]).run_sync("", deps={"db": held, "http": http})
    return db.execute("select balance from account").fetchone()[0] if is_retry() else die()


def indirect(_case: str) -> Any:
    """`deps` leads to data through callbacks and a class. A tool also changes an object of its own."""

    class Deps:
        seen: list[str] = []

        def __init__(self, add: Any) -> None:
            self.add, self.flag = add, threading.Event()

    class Cart:
        total = 0

        def buy(self) -> None:
            self.total += 1

    def add(item: str) -> None:
        nonlocal count
        count += 1
        orders.append(item)

    def order(ctx: RunContext[Any]) -> None:
        ctx.deps.add("a")
        ctx.deps.flag.set()
        ctx.deps.seen.append("b")

    def note(text: str) -> None:
        audit.append(text)

    class Audit(AbstractCapability[Any]):
        async def before_tool_execute(self, _ctx: Any, *, call: Any, args: Any, **_: Any) -> Any:
            note(call.tool_name)
            return args

    def grow() -> None:
        table.append(0)

    count, orders, deps, cart, audit, table = 0, [], Deps(add), Cart(), [], [0] * 2000
    with mock.patch("titan.compat.agents.outside_state.warn") as warn:
        turns = [("order", {})], [("buy", {})] * 2, [("grow", {})]
        agent = scripted(*turns, tools=[order, cart.buy, grow])
        agent.run_sync("", deps=deps, capabilities=[Audit()])
    warned = re.findall(r"that (.*?) has changed outside", str(warn.mock_calls))
    found = [count, orders, deps.flag.is_set(), Deps.seen, cart.total, audit, warned]
    return found if is_retry() else die()


def handled(_case: str) -> Any:
    """A hook turns a tool's error into its result."""

    class Lenient(AbstractCapability[Any]):
        async def on_tool_execute_error(self, _ctx: Any, *, error: Exception, **_: Any) -> Any:
            return repr(error)

    def fetch(ctx: RunContext[list[str]]) -> str:
        effect("fetch")
        ctx.deps.append("tried")
        raise LookupError("gone")

    notes: list[str] = []
    agent = Agent(TestModel(), tools=[fetch], capabilities=[Lenient(), TitanDurability()])
    answer = agent.run_sync("", deps=notes).output
    effects = Path(os.environ["EFFECTS"]).read_text().split()
    return ["gone" in answer, notes, effects] if is_retry() else die()


def check_memory() -> None:
    answers = retried(handled, attempts=3)
    assert answers == ["killed", *[[True, ["tried"], ["fetch"]]] * 2], answers
    answers = retried(indirect)
    right = [1, ["a"], True, ["b"], 2, ["order", "buy", "buy", "grow"], ["tool grow"]]
    assert answers == ["killed", right], answers
    refused = "step_not_replayable"
    right = {"memory-commit": refused, "memory-read": 100, "file-commit": 70, "file-open": refused}
    right |= {"wrapped-commit": refused, "subclass-commit": refused}
    found = {one: [attempt(database, f"db-{one}", n) for n in (1, 2)] for one in right}
    assert found == {one: ["killed", answer] for one, answer in right.items()}, found


def cancelling(case: str) -> Any:
    """A tool cancels the run, and returns or waits. The job is killed after the run."""

    async def stop(ctx: RunContext[list[str]]) -> str:
        effect("stop")
        ctx.deps.append("stopped")
        ctx.cancel()
        if case.endswith("waits"):
            await asyncio.sleep(60)
        return "discarded"

    def outcome(**how: Any) -> Any:
        notes: list[str] = []
        try:
            return Agent(TestModel(), tools=[stop], **how).run_sync("", deps=notes).output
        except RunCancelled as error:
            return [[part.part_kind for part in one.parts] for one in error.all_messages()], notes

    found = outcome(capabilities=[TitanDurability()])
    effects, os.environ["EFFECTS"] = Path(os.environ["EFFECTS"]).read_text(), os.devnull
    assert found == (plain := outcome()), (found, plain)
    return effects.split() if is_retry() else die()


def abandoned(_case: str) -> Any:
    """Only the first attempt cancels a tool from outside, and goes on to another run."""

    async def run() -> Any:
        async def slow() -> None:
            if not is_retry():
                effect("slow")
                call.cancel()
                await asyncio.Future()

        how: Any = {"capabilities": [TitanDurability()]}
        call = asyncio.create_task(Agent(TestModel(), tools=[slow], **how).run(""))
        try:
            return (await call).output
        except asyncio.CancelledError:
            await Agent(TestModel(), **how).run("instead")
            die()

    return asyncio.run(run())


def dated(case: str) -> Any:
    """Its instructions differ between attempts. The job is killed in the request, or after the run."""

    def roll() -> int:
        effect("roll")
        return 4

    async def model(messages: Any, _info: Any) -> ModelResponse:
        if case.endswith("during") and not is_retry():
            die()
        return ModelResponse([TextPart("done") if messages[1:] else ToolCallPart("roll", {})])

    how: Any = {"instructions": lambda: str(os.getpid()), "capabilities": [TitanDurability()]}
    output = Agent(FunctionModel(model), tools=[roll], **how).run_sync("").output
    return output if is_retry() else die()


def fallback(case: str) -> Any:
    """The job catches a model or tool error that happens once, and asks another agent."""

    def fail(where: str) -> None:
        if case.endswith(where) and not is_retry():
            raise LookupError(where)

    def fetch(ctx: RunContext[list[str]]) -> None:
        effect("fetch")
        ctx.deps.append("tried")
        fail("tool")

    async def model(messages: Any, _info: Any) -> ModelResponse:
        if messages[1:]:
            fail("model")
        return ModelResponse([TextPart("primary") if messages[1:] else ToolCallPart("fetch", {})])

    notes: list[str] = []
    try:
        agent = Agent(FunctionModel(model), tools=[fetch], capabilities=[TitanDurability()])
        answer = agent.run_sync("", deps=notes).output
    except LookupError as error:
        backup = Agent(TestModel(custom_output_text="backup"), capabilities=[TitanDurability()])
        answer = f"{backup.run_sync('again').output} {error}"
    return [answer, notes] if is_retry() else die()


def stopped(case: str) -> Any:
    """A later run uses the first chunk of a stream, which the model words anew each time."""

    async def words(*_: Any) -> Any:
        for word in ("retry " if is_retry() else "first ", "and ", "more"):
            yield word

    def send() -> None:
        effect("send")

    async def run() -> Any:
        how: Any = {"capabilities": [TitanDurability()]}
        async with Agent(FunctionModel(stream_function=words), **how).run_stream("") as result:
            chunks = result.stream_text(delta=True, debounce_by=None)
            text = await anext(chunks)
            if case.endswith("cancel"):
                await result.cancel()
            elif case.endswith("end"):
                text += "|".join([one async for one in chunks])
        history = result.all_messages() if case.endswith("cancel") else None
        await Agent(TestModel(), tools=[send], **how).run(text)
        await Agent(TestModel(), **how).run(text, message_history=history)
        return text

    text = asyncio.run(run())
    return text if is_retry() else die()


def caused(_case: str) -> Any:
    """The job goes on from an error by its cause."""

    def refuse() -> None:
        raise ModelRetry("no")

    how: Any = {"capabilities": [TitanDurability()]}
    try:
        Agent(TestModel(), tools=[refuse], **how).run_sync("")
    except Exception as error:
        cause = type(error.__cause__).__name__
    Agent(TestModel(), tools=[lambda: effect("report")], **how).run_sync(cause)
    return cause if is_retry() else die()


def check_paths() -> None:
    for agent, case, right in (
        (cancelling, "cancel-returns", ["stop"]),
        (cancelling, "cancel-waits", ["stop"]),
        (fallback, "fallback-tool", ["backup tool", ["tried"]]),
        (fallback, "fallback-model", ["backup model", ["tried"]]),
        (stopped, "stopped-break", "first "),
        (stopped, "stopped-cancel", "first "),
        (stopped, "stopped-end", "first and |more"),
        (abandoned, "abandoned", "replay_diverged"),
        (caused, "caused", "ModelRetry"),
        (dated, "dated-during", "done"),
        (dated, "dated-after", "replay_diverged"),
    ):
        found = [attempt(agent, case, number) for number in (1, 2)]
        assert found == ["killed", right], (case, found)
        assert len(Path(os.environ["EFFECTS"]).read_text().split()) == 1, case


def writing(_case: str) -> Any:

    def write() -> None:
        Path("report").write_text("text")

    scripted([("write", {})], tools=[write]).run_sync("")
    return Path("report").read_text() if is_retry() else die()


def registering(_case: str) -> Any:
    """A tool adds another, which a replay would lack."""
    tools = FunctionToolset()

    @tools.tool_plain
    def load() -> None:
        tools.add_function(lambda: None if is_retry() else die(), name="refund")

    return scripted([("load", {})], [("refund", {})], toolsets=[tools]).run_sync("").output


def main(agents: str) -> None:
    os.environ["PYDANTIC_AI_NO_BANNER"] = "1"
    os.environ["EFFECTS"] = os.devnull
    _warm_up()
    if agents == "memory":
        check_paths()
        check_memory()
        return
    if agents == "usage":
        check_usage()
        return
    if agents == "more":
        check(delegating)
        check(streaming)
        check(parallel, in_flight=2, may_refuse="step_not_replayable")
        return
    check(analyst)
    assert retried(writing, attempts=2) == ["killed", "text"]
    for agent in overtaken, unpicklable, secret, registering:
        answers = retried(agent, attempts=3)
        assert answers == ["killed", "step_not_replayable", "step_not_replayable"], answers


def _warm_up() -> None:
    """Loads prices and schemas before the forks, without a connection."""
    own = os.environ.pop("TITAN_ATTEMPT")
    asyncio.run(scripted().run("")).all_messages_json()
    os.environ["TITAN_ATTEMPT"] = own
