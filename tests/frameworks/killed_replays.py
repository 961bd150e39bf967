"""Agents whose retry differs from their first attempt, or whose records could grow. For `kills.py`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import random
import sqlite3
import subprocess
import sys
import types
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from unittest import mock

import httpx
from langchain_core.messages import AIMessage
from langgraph.graph import StateGraph
from pydantic_ai import (
    Agent,
    AgentRunResult,
    ApprovalRequired,
    CallDeferred,
    DeferredToolRequests,
    ModelHTTPError,
    ModelResponse,
    ModelRetry,
    RunContext,
    TextPart,
    Tool,
    ToolCallPart,
)
from pydantic_ai.capabilities import (
    AbstractCapability,
    BatchModelRequests,
    HandleDeferredToolCalls,
    Hooks,
    NativeCompaction,
    durable_operation,
)
from pydantic_ai.messages import CompactionPart, ModelRequest, OperatorSource, OperatorText
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.models.wrapper import WrapperModel

from tests.frameworks.killed_langgraph import chain, on
from tests.frameworks.killed_memory import REFUSED, Added, Note, Payments
from tests.frameworks.killed_pydantic_ai import _warm_up, scripted
from tests.frameworks.kills import _effects, attempt, check, die, effect, is_retry, sampled
from titan.errors import Conflict
from titan.integrations.langgraph import TitanSaver, durable
from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import current, step
from titan.sdk.task import steps

DIVERGED = "replay_diverged"


def pay():
    effect("pay")


def killed(answer=None):
    return answer if is_retry() else die()


def limit(name, value):
    mock.patch(f"titan.{name}", value).start()


def released_capability():
    show = ["git", "show", "17a2066a:titan/integrations/pydantic_ai.py"]
    module = sys.modules[TitanDurability.__module__] = types.ModuleType(TitanDurability.__module__)
    exec(subprocess.check_output(show, cwd=Path(__file__).parent), vars(module))
    return module.TitanDurability()


def upgraded(case):
    """The release makes the first attempt. A capability's part is stored, or has a new ID each time."""
    ids = {"record_id": "1"} if "stored" in case else {}
    note = Note(content=OperatorText("a"), source=OperatorSource(), **ids)

    class Noting(AbstractCapability):
        async def before_run(self, ctx):
            if "fresh" in case:
                ctx.enqueue(note)

    own = TitanDurability() if is_retry() else released_capability()
    agent = Agent("test", tools=[pay], capabilities=[Noting(), own])
    agent.run_sync("", message_history=[ModelRequest([note])] if ids else None)
    return killed()


def operating(case):
    found = []

    @dataclass
    class Billing(AbstractCapability):
        @durable_operation("bill")
        async def bill(self, _ctx, given):
            if given != ["b"]:
                pay()
            if "request" in case:
                given.model_settings = {"seed": 7}
            return given() if callable(given) else given

        async def before_model_request(self, ctx, request):
            if "swapped" in case:
                names = "ba" if is_retry() else "ab"
                found.extend(await asyncio.gather(*(self.bill(ctx, [one]) for one in names)))
            elif "request" in case:
                found.extend([await self.bill(ctx, request) is request, request.model_settings])
            else:
                own = []
                given = {"random": os.getpid(), "messages": [*request.messages]}
                await self.bill(ctx, given.get(case.split("-")[1], lambda: own.append(1)))
                found.extend(own)
            return request

    Agent("test", capabilities=[Billing(id="billing"), TitanDurability()]).run_sync("")
    return killed(found)


def reworded(case):
    """A hook changes the conversation between the model's answer and the tool or output function."""

    class Stamp(AbstractCapability):
        async def after_model_request(self, ctx, *, response, **_):
            ctx.messages[0].parts[0].content = str(os.getpid())
            return response

    how = {"tools": [pay]} if "tool" in case else {"output_type": pay}
    Agent("test", capabilities=[Stamp(), TitanDurability()], **how).run_sync("")
    return killed()


def guarded(case):
    """What decides about a tool call sees that tool's effect in a retry."""
    kind, seen = case.split("-")[1], []

    def validate(_ctx, names):
        seen.append(names.append("b"))
        if "pay" in _effects():
            raise ModelRetry("no money")

    def approve(_ctx, requests):
        seen.append(None)
        return requests.build_results(approvals={"1": "pay" not in _effects()})

    class Guard(AbstractCapability):
        async def after_tool_validate(self, _ctx, *, args, **_):
            errors = {"hook": ModelRetry(""), "ending": ApprovalRequired(), "raising": KeyError()}
            if kind in errors and "pay" in _effects():
                raise errors[kind]
            return args

    def transfer(names: list[str]):
        return pay() or "".join(names)

    def model(messages, _info):
        if len(messages) == 1:
            return ModelResponse([ToolCallPart("transfer", {"names": ["a"]}, "1")])
        return ModelResponse([TextPart(killed(messages[-1].parts[0].content))])

    how = {"args_validator": validate} if kind == "validator" else {}
    agent = Agent(
        FunctionModel(model),
        tools=[Tool(transfer, requires_approval=kind == "approver", **how)],
        output_type=[str, DeferredToolRequests],
        capabilities=[
            HandleDeferredToolCalls(approve) if kind == "approver" else Guard(),
            TitanDurability(),
        ],
    )
    with contextlib.suppress(KeyError):
        return agent.run_sync("").output, len(seen)
    return step("report", str, "blocked")


def recovered(case):
    """A hook answers in place of a model that is down only in the first attempt."""

    def model(_messages, _info):
        if not is_retry():
            raise ModelHTTPError(503, "model")
        return ModelResponse([TextPart("up")])

    class Excuse(AbstractCapability):
        async def on_model_request_error(self, _ctx, *, error, **_):
            if "run" in case:
                raise error
            return ModelResponse([TextPart(str(error.status_code))])

        async def on_run_error(self, _ctx, *, error):
            return AgentRunResult(error.status_code)

    agent = Agent(FunctionModel(model), capabilities=[Excuse(), TitanDurability()])
    return killed(agent.run_sync("").output)


def broken_off(case):
    """A stream fails after its first token, only in the first attempt."""

    async def tokens(_messages, _info):
        yield str(is_retry())
        if not is_retry():
            raise ModelHTTPError(503, "model")

    class Excuse(AbstractCapability):
        async def on_run_error(self, _ctx, *, error):
            return AgentRunResult(error.status_code)

    async def handle(_ctx, events):
        async for one in events:
            seen.extend([one.part.content] if one.event_kind == "part_start" else [])

    seen, hooks = [], [Excuse()] * ("hook" in case)
    agent = Agent(FunctionModel(stream_function=tokens), capabilities=[*hooks, TitanDurability()])
    try:
        seen.append(agent.run_sync("", event_stream_handler=handle).output)
    except ModelHTTPError as error:
        seen.append(error.status_code)
    if "final" not in case:
        step("pay", pay)
    return killed(seen)


def indirect(case):
    """The provider is asked by other methods than `request`."""

    class Compacting(FunctionModel):
        async def compact_messages(self, *_, **__):
            pay()
            return ModelResponse([CompactionPart(str(is_retry()), provider_name="function")])

    def model(_messages, _info):
        if "batch" in case:
            pay()
        return ModelResponse([TextPart(str(is_retry()))])

    soon = timedelta(milliseconds=1)
    first = BatchModelRequests(max_requests=1, poll_interval=soon)
    agent = Agent(
        Compacting(model, profile={"supports_compaction_on_demand": True}),
        capabilities=[first if "batch" in case else NativeCompaction(), TitanDurability()],
    )
    before = [ModelRequest.user_text_prompt("a"), ModelResponse([TextPart("b")])]
    hooks = Hooks(before_run=lambda ctx: ctx.request_compaction() if "compact" in case else None)
    return killed(agent.run_sync("c", message_history=before, capabilities=[hooks]).output)


def counted(_case):
    """A wrapper of the model counts its requests."""

    class Counting(WrapperModel):
        requests = 0

        async def request(self, *args):
            self.requests += 1
            return await super().request(*args)

    Agent(model := Counting("test"), tools=[pay], capabilities=[TitanDurability()]).run_sync("")
    return killed(model.requests)


def continued(_case):
    """The retry loads the history that the first attempt has saved."""

    def model(_messages, _info):
        pay()
        return ModelResponse([TextPart("b")])

    saved = [ModelRequest.user_text_prompt("a"), ModelResponse([TextPart("b")])] * is_retry()
    agent = Agent(FunctionModel(model), capabilities=[TitanDurability()])
    return killed(agent.run_sync("a", message_history=saved).output)


def exact(case):
    """In a plain script, a tool changes what no replay can restore."""
    del type(current())._is_strict  # which `main` has set
    tables = sqlite3.connect(":memory:", check_same_thread=False)

    def create():
        tables.execute("create table a(b)")

    agent = Agent("test", tools=[create], capabilities=[TitanDurability(strict="strict" in case)])
    try:
        return killed(agent.run_sync("").output and None)
    except Conflict as error:
        if "tables (Connection)" not in str(error):
            return str(error)
        raise


def timed(case):
    agent = Agent("test", tools=[pay], capabilities=[TitanDurability()])
    day = f"2020-01-0{1 + ('day' in case and is_retry())}"

    @(agent.system_prompt if "system" in case else agent.instructions)
    def clock():
        return f"It is {datetime.now(UTC)}. Report on {day}. {'other' in case and os.getpid()}"

    return killed(agent.run_sync("").output and None)


def deferring(case):
    """The tool leaves its work to an asyncio task."""
    tasks = []
    if "released" in case:
        del type(current())._is_strict  # which `main` has set

    async def start():
        tasks.append(asyncio.create_task(asyncio.sleep(0.01, 42)))
        raise CallDeferred

    async def run():
        agent = scripted([("start", {})], tools=[start], output_type=[str, DeferredToolRequests])
        first = await agent.run("")
        results = first.output.build_results(
            calls={first.output.calls[0].tool_call_id: await tasks[0]}
        )
        return await agent.run(message_history=first.all_messages(), deferred_tool_results=results)

    return killed(asyncio.run(run()).output)


def advised(_case):
    with mock.patch.object(steps, "warn") as warn:
        scripted().run_sync(str(os.getpid()))
        scripted().run_sync("", deps=httpx.Client())
    said = [one.args[-1] for one in warn.call_args_list]
    return killed(["step's name" in one or "key=" in one for one in said])


def sequence(**nodes):
    graph = StateGraph(Payments).add_sequence([*nodes.items()])
    return durable(graph.set_entry_point(next(iter(nodes))).compile())


class Busy(dict):
    def items(self):
        if sys._getframe(1).f_code.co_name == "_children":
            raise RuntimeError("dictionary changed size during iteration")
        return super().items()


def linked(case):
    """The state shares an object with a variable, or has a message twice."""
    account = {"paid": 0, "session": "unequal" in case and os.getpid()}

    def pick(_):
        one = AIMessage("draft") if "message" in case else account
        return {"orders": [Busy() if "busy" in case else 0, one], "picked": one}

    def change(state):
        if "result" not in case:
            killed()
        if "message" in case:
            state["picked"].content = "final"
        else:
            state["picked"]["paid"] += 1

    graph = sequence(pick=pick, change=change)
    found = graph.invoke({}, on(case))["orders"][1]
    if "leftovers" in case:
        list(graph.get_state_history(on(case)))
        return len(graph.graph.checkpointer.links)
    return killed(found.content if "message" in case else [found is account, account["paid"]])


LAZY = """
class Settings:
    def __getstate__(self):
        return {"team": self.team}
SETTINGS = Settings()
"""


def called(case):
    """A tool or node does one thing, and the job is killed after the agent."""
    _, kind, framework = case.split("-")
    clients = {}

    def lines():
        for line in sys.stdin:
            if line == "2000\n":
                break

    def reads():
        for _ in range(2001):
            input()

    def client():
        clients["crm"] = httpx.Client()

    def lazy():
        if "crm" not in clients:
            clients["crm"] = httpx.Client()

    def login():
        os.environ["CRM_TOKEN"] = "hunter2"

    def reorder():
        os.environ["FIRST"] = os.environ.pop("FIRST") + "b"

    def imports():
        from lazy_settings import SETTINGS

        SETTINGS.team = "a"

    def encoded(*args, usual=steps._encoded):
        data = usual(*args)
        assert b"hunter2" not in data
        assert len(data) < 20_000
        return data

    steps._encoded, call = encoded, locals()[kind]
    os.environ |= {"FIRST": "a", "SECOND": "hunter2"}
    Path("lazy_settings.py").write_text(LAZY)
    sys.path.insert(0, os.fspath(Path.cwd()))
    Path("input").write_text("".join(f"{one}\n" for one in range(3000)))
    with open("input") as sys.stdin:
        if framework == "node":
            sequence(call=lambda _: call()).invoke({})
        else:
            scripted([(kind, {})], tools=[call]).run_sync("")
        return killed(input() + os.environ["FIRST"])


def plenty(case):
    limit("compat.agents.agent_work.TOOL_EVENTS_MAX", 3)
    limit("compat.steps.recorder.LOST_FILES_MAX", 3)
    limit("compat.langgraph.process_state.GRAPH_CHANGE_STEPS_MAX", 3)

    async def emit(ctx: RunContext):
        for count in range(5):
            await ctx.emit(Added(count=count))

    if "events" in case:
        scripted([("emit", {})], tools=[emit]).run_sync("")
    elif "files" in case:
        step("write", lambda: [Path(one).write_text(os.environ["KEY"]) for one in "abcde"])
    else:
        random.seed(1)
        durable(chain(**dict.fromkeys("abcde")).compile()).invoke({"log": []})
    return killed()


def updated(case):
    random.seed(1)
    graph = sequence(a=lambda _: pay(), b=lambda _: {"picked": random.random()})
    graph.update_state(on(case), {"orders": []}, "b")
    return random.random(), graph.invoke({}, on(case)), random.random()


def tidied(case):
    """The program uses the checkpointer itself, between its calls."""
    saver = TitanSaver()
    if "early" in case:
        saver.delete_thread(case)
    if "large" in case:
        limit("compat.langgraph.saver.SAVER_LISTING_BYTES_MAX", 1)
    graph = durable(chain(a=None).compile(checkpointer=saver))
    saver.delete_thread(case)
    seen = [saver.get(on(case))]
    graph.invoke({"log": []}, on(case))
    saver.copy_thread(case, f"{case}-copy")
    seen += len([*graph.get_state_history(on(case))]), saver.get_tuple(on(case)).metadata["step"]
    saver.prune([case])
    killed(graph.invoke({"log": []}, on(case)))
    return seen, [len(graph.invoke({"log": []}, on(it))["log"]) for it in (case, f"{case}-copy")]


CALLS = {"lines": "2001a", "reads": "2001a", "lazy": "0a", "reorder": "0ab"}
CALLS |= dict.fromkeys(("client", "login", "imports"), REFUSED)
RIGHT = {
    upgraded: {"plain": None, "stored": None, "fresh": DIVERGED},
    operating: {
        "request": [True, {"seed": 7}],
        "callable": [1],
        "messages": [],
        "random": DIVERGED,
        "swapped": [["b"], ["a"]],
    },
    reworded: {"tool": DIVERGED, "output": DIVERGED},
    guarded: {"validator": ["ab", 1], "approver": ["a", 1]}
    | dict.fromkeys(("hook", "ending", "raising"), DIVERGED),
    recovered: {"request": "503", "run": 503},
    broken_off: {one: ["False", 503] for one in ("hook", "caught", "final")},
    indirect: {"batch": "False", "compact": "False"},
    counted: {"wrapper": 2},
    continued: {"saved": DIVERGED},
    exact: {"released": None, "strict": REFUSED},
    timed: {"instructions": None, "system": None, "other": DIVERGED, "day": DIVERGED},
    deferring: {"released": "[42]", "strict": REFUSED},
    advised: {"agent": [False]},  # The other prompt gets a warning, and the client gets none.
    linked: {
        "unequal": REFUSED,
        "busy": REFUSED,
        "message": "final",
        "result": [True, 1],
        "leftovers": 0,
    },
    called: {f"{kind}-{by}": one for kind, one in CALLS.items() for by in ("tool", "node")},
    tidied: {"plain": [[None, 3, 1], [3, 2]], "early": REFUSED, "large": REFUSED},
    plenty: {"events": REFUSED, "files": REFUSED, "supersteps": None},
}


def wrong_cases(table, agents):
    """Kills and retries each chosen case."""
    os.environ |= {"PYDANTIC_AI_NO_BANNER": "1", "EFFECTS": os.devnull}
    _warm_up()
    type(current())._is_strict = lambda _: True
    wrong = []
    for agent, cases in table.items():
        for name, right in (
            sampled(cases.items()) if agents == "all" or agent.__name__ in agents else ()
        ):
            found = [attempt(agent, f"{agent.__name__}-{name}", number) for number in (1, 2)]
            if (count := _effects().count("pay")) > 1 or found != ["killed", right]:
                wrong.append(f"{agent.__name__}-{name}: paid {count}, {str(found)[-400:]}")
    print(*wrong, sep="\n", flush=True)  # noqa: T201
    return wrong


def main(agents):
    wrong = wrong_cases(RIGHT, agents)
    check(updated, in_flight=1)
    assert not wrong
