"""The ways to a graph's thread other than `invoke` and `stream`. For `kills.py`."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import warnings
from unittest import mock

from langchain_core.callbacks import get_usage_metadata_callback
from langchain_core.language_models import ParrotFakeChatModel
from langchain_core.messages import AIMessage
from langgraph.checkpoint.base import empty_checkpoint
from langgraph.config import get_stream_writer
from langgraph.func import task
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolCallTransformer, create_react_agent
from langgraph.stream import CustomTransformer, UpdatesTransformer
from langgraph.types import Command, StateUpdate, interrupt

from tests.frameworks.killed_langgraph import Mailer, _essence, _talking, chain, on
from tests.frameworks.kills import _effects, attempt, check, die, effect, is_retry, sampled
from titan.common.user_log import UserLog
from titan.errors import Conflict
from titan.integrations.langgraph import TitanSaver, durable
from titan.sdk import step

REFUSED = "step_not_replayable"


def killed(answer=None):
    return answer if is_retry() else die()


def wrapped(case):
    graph = durable(chain(a=None).compile()).graph
    said = [graph.invoke({"log": []}, on(case)), graph.get_state(on(case)).values]
    graph.bulk_update_state(on(case), [[StateUpdate({"log": [one]}, "a")] for one in "xy"])
    said += graph.with_config(on(case)).stream({"log": []})
    asyncio.run(graph.aupdate_state(on(case), {"log": ["z"]}))
    return said, asyncio.run(graph.ainvoke({"log": []}, on(case)))


def approved(case):
    """A node asks before and after a subgraph, whose own questions come from one that is hidden."""
    hidden = [chain(ask=lambda _: {"log": [interrupt("b"), interrupt("c")]}).compile()]
    inner = chain(a=None, hidden=lambda _: hidden[0].invoke({"log": []})).compile()

    def node(_):
        return {"log": [interrupt("a"), *inner.invoke({"log": []})["log"], interrupt("d")]}

    graph = durable(chain(node=node).compile())
    state = graph.invoke({"log": []}, on(case))
    for question in "abcd":
        assert [one.value for one in state["__interrupt__"]] == [question], state
        state = graph.invoke(Command(resume=question.upper()), on(case))
    return state


def proposed(case):
    """The stream after an answer lacks the messages that a subgraph had before its question."""
    nodes = [("propose", lambda _: effect("a") or {"messages": ["a"]})]
    nodes.append(("ask", lambda _: {"messages": [AIMessage(interrupt("?"))]}))
    inner = StateGraph(MessagesState).add_sequence(nodes).set_entry_point("propose").compile()
    graph = durable(StateGraph(MessagesState).add_node("a", inner).set_entry_point("a").compile())
    graph.invoke({"messages": []}, on(case))
    items = graph.stream(Command(resume="b"), on(case), stream_mode="messages", subgraphs=True)
    return [message.content for _, (message, _) in items]


def paused(case):
    inner = chain(a=None, b=None, c=None).compile(
        interrupt_before=["b"], interrupt_after=["b", "c"]
    )
    graph = durable(chain(inner=inner).compile())
    return [
        [(len(place), item) for place, item in graph.stream(given, on(case), subgraphs=True)]
        for given in ({"log": []}, None, None, None)
    ]


def edited(case):
    """Updates a subgraph, which is a durable graph's."""
    inner = durable(chain(a=None, ask=lambda _: interrupt("?")).compile()).graph
    graph = durable(chain(inner=inner).compile())
    graph.invoke({"log": []}, on(case))
    place = graph.get_state(on(case)).tasks[0].state
    graph.update_state(place, {"log": ["edit"]}, "a")
    return graph.get_state(place).values


def forked(case):
    graph = durable(chain(a=None).compile())
    graph.invoke({"log": []}, on(case))
    graph.update_state(on(case), None, "__copy__")
    return len([*graph.get_state_history(on(case))])


def two_graphs(case):
    first, second = (durable(chain(**dict.fromkeys(it)).compile()) for it in ("ab", "bc"))
    return [one.invoke({"log": []}, on(case)) for one in (first, second, first)]


def put(saver, thread):
    saver.put(on(thread), empty_checkpoint(), {"step": -1}, {})


def bypassed(case):
    """Writes to the checkpointer of a durable graph, but not through that."""
    compiled = chain(a=None).compile(checkpointer=(saver := TitanSaver()))
    graph = durable(compiled)
    {
        "invoke": lambda: compiled.invoke({"log": []}, on(case)),
        "async": lambda: asyncio.run(compiled.ainvoke({"log": []}, on(case))),
        "update": lambda: compiled.update_state(on(case), {"log": ["x"]}, "a"),
        "put": lambda: put(saver, case),
        "step": lambda: step("seed", key=0)(lambda: put(saver, case)),
    }[case.split("-")[1]]()
    return killed(graph.invoke({"log": ["b"]}, on(case))["log"])


def early(case):
    """Uses a saver that is no durable graph's. A refusal leaves the thread as it is."""
    if "blob" in case:
        mock.patch("titan.sdk.task.steps._INLINE_BYTES_MAX", 0).start()
    saver = TitanSaver()
    try:
        {
            "delete": lambda: saver.delete_thread(case),
            "runs": lambda: saver.delete_for_runs([f"run of {case}"]),
            "put": lambda: put(saver, case),
            "get": lambda: saver.get(on(case)),
            "list": lambda: [*saver.list(on(case))],
            "cleanup": lambda: saver.delete_thread(f"other {case}"),
        }[case.split("-")[1]]()
    except Conflict:
        assert saver._read(on(case)).checkpoint["channel_values"]["log"] == ["a"]
        raise
    config = on(case) | {"metadata": {"run_id": f"run of {case}"}}
    with contextlib.suppress(Conflict):  # too late
        killed(durable(chain(a=None).compile()).invoke({"log": []}, config))
    saver.delete_thread(case)
    return saver.get(on(case))


def plain(case):
    graph = chain(a=lambda _: None).compile(checkpointer=TitanSaver())
    with mock.patch.object(UserLog, "warning") as warning:
        graph.invoke({"log": ["hi"]}, on(f"{case}{'new' in case and is_retry()}"))
    assert is_retry() or not warning.called
    return killed("durable(graph)" in str(warning.call_args_list))


def _as_plain(case, said, make):
    answer = said(durable(make()))
    if "-" not in case:  # undisturbed
        os.environ["EFFECTS"] = os.devnull  # in this fork only
        assert answer == said(make()), (answer, said(make()))
    return answer


def protocol(case):
    def said(graph):
        more = [CustomTransformer, UpdatesTransformer]
        run = graph.stream_events({"messages": ["hi"]}, on(case), version="v3", transformers=more)
        events = [(it["method"], it["params"]["namespace"], it["params"]["data"]) for it in run]
        return re.sub(r"lc_run\w*", "", repr(_essence([events, run.output])))

    return _as_plain(case, said, _talking)


def projections(case):
    async def texts(run):
        return [(one.node, await one.text) async for one in run.messages]

    async def values(run):
        return [one async for one in run.values]

    async def subgraphs(run):
        return [(one.path, await texts(one), one.status) async for one in run.subgraphs]

    async def read(graph):
        async with await graph.astream_events({"messages": ["hi"]}, on(case), version="v3") as run:
            return await asyncio.gather(texts(run), values(run), subgraphs(run), run.output())

    return _as_plain(case, lambda graph: _essence(asyncio.run(read(graph))), _talking)


def tools(case):
    def mail(to: int) -> str:
        """Sends a mail."""
        return effect(f"mail {to}") or f"sent {to}"

    graph = durable(create_react_agent(Mailer(), [mail]))
    how = {"version": "v3", "transformers": [ToolCallTransformer]}
    run = graph.stream_events({"messages": ["Write."]}, on(case), **how)
    found = [(kind, one.output) for kind, one in [*run.interleave("messages", "tool_calls")]]
    return re.sub(r"[0-9a-f]{32}", "", repr(_essence([found, run.output])))


def parallel(case):
    made = chain(left=chain(a=None).compile()).add_node("right", chain(b=None).compile())
    graph = durable(made.set_entry_point("right").compile())
    run = graph.stream_events({"log": []}, on(case), version="v3")
    return sorted((one.graph_name, one.status, one.output) for one in [*run.subgraphs]), run.output


def glanced(case):
    """Leaves a run in the middle of a node, and goes on without it."""

    def talk(_):
        effect("talk")
        get_stream_writer()(is_retry())

    async def atalk(state):
        talk(state)
        await asyncio.sleep(60)

    graph = durable(chain(a=atalk if "async" in case else talk, b=None).compile())
    given, how = ({"log": []}, on(case)), {"version": "v3", "transformers": [CustomTransformer]}

    async def aread():
        if "further" in case and is_retry():
            return [one async for one in graph.astream(*given, stream_mode="custom")]
        if "stream" in case:
            return await anext(graph.astream(*given, stream_mode="custom"))
        async with await graph.astream_events(*given, **how) as run:
            return await anext(aiter(run.custom))

    def read():
        if "stream" in case:
            return next(graph.stream(*given, stream_mode="custom"))
        with graph.stream_events(*given, **how) as run:
            return next(iter(run.custom))

    first = asyncio.run(aread()) if "async" in case else read()
    step("next", bool)
    return killed(first)


def interrupted(case):
    inner = chain(a=None, ask=lambda _: {"log": [interrupt("?")]}).compile()
    graph, said = durable(chain(inner=inner, mail=None).compile()), []
    for given in {"log": []}, Command(resume="yes"):
        run = graph.stream_events(given, on(case), version="v3")
        said += [*run.lifecycle], run.output, [one.value for one in run.interrupts]
    return _essence(said)


def aborted(case):
    """Leaves a run after its first node."""
    graph = durable(chain(a=None, b=None, c=None).compile())
    with graph.stream_events({"log": []}, on(case), version="v3") as run:
        first = next(one for one in run.values if one["log"])
    return first, graph.get_state(on(case)).values, graph.invoke(None, on(case))


def async_aborted(case):
    graph = durable(chain(a=None, b=None, c=None).compile())

    async def read():
        async with await graph.astream_events({"log": []}, on(case), version="v3") as run:
            first = await anext(one async for one in run.values if one["log"])
        return first, await graph.ainvoke(None, on(case))

    return asyncio.run(read())


def failed(case):
    inner = chain(a=None, fail=lambda _: {}["key"]).compile()
    graph, said = durable(chain(inner=inner).compile()), []
    try:
        said.extend(graph.stream_events({"log": []}, on(case), version="v3").lifecycle)
    except KeyError as error:
        said.append(str(error))
    return _essence(said), graph.get_state(on(case)).next


def around(node):
    builder = StateGraph(dict).add_node("node", lambda _: {"said": node()})
    return builder.set_entry_point("node").compile()


def replanned(case):
    """A node that runs again calls with other arguments."""

    def node():
        if "task" in case:
            return killed(task(lambda one: effect("a") or one)(is_retry()).result())
        return killed(chain(a=None).compile().invoke({"log": [is_retry()]}))

    return durable(around(node)).invoke({})


def listened(case):
    runs, inner = [], chain(a=None).compile()
    if "top" in case:
        return killed(
            durable(inner).with_listeners(on_end=lambda run: runs.append(run.name)).invoke({})
        )
    inner = inner.with_listeners(on_end=lambda run: runs.append(run.name))
    return durable(around(lambda: killed(inner.invoke({"log": []})))).invoke({})


def gathered(_case):
    """Subgraphs and `@task`s change the local variables and the usage callback of their node."""
    usage, total = {"input_tokens": 1, "output_tokens": 1, "total_tokens": 2}, 0
    reply = AIMessage("", usage_metadata=usage, response_metadata={"model_name": "m"})

    def node():
        sources = []

        def search():
            nonlocal total
            effect(f"search {total}")
            total += 1
            sources.append(total)
            ParrotFakeChatModel().invoke([reply.model_copy()])

        with get_usage_metadata_callback() as used:
            around(search).invoke({})
            sources.append("own")
            task(search)().result()
            around(lambda: around(search).invoke({})).invoke({})
        return sources, used.usage_metadata

    return durable(around(node)).invoke({}), total


RIGHT = {
    replanned: {"task": REFUSED, "subgraph": REFUSED},
    listened: {"top": REFUSED, "nested": REFUSED},
    bypassed: dict.fromkeys(("invoke", "async", "update", "put"), REFUSED) | {"step": ["b", "a"]},
    early: dict.fromkeys(("delete", "delete-blob", "runs", "put", "get", "list"), REFUSED)
    | {"cleanup": None},
    glanced: dict.fromkeys(("events", "async-events", "stream", "async-stream"), False)
    | {"async-stream-further": REFUSED},
    plain: {"again": True, "new": False},
}
SWEEPS = {
    "threads": [wrapped, edited, forked, two_graphs],
    "events": [
        protocol,
        projections,
        interrupted,
        aborted,
        async_aborted,
        failed,
    ],
    "answers": [approved, proposed, paused],
    "readers": [gathered, tools, parallel],
}


def main(agents):
    warnings.filterwarnings("ignore", ".*v3|create_react_agent")
    wrong = []
    for agent, cases in RIGHT.items() if agents == "threads" else ():
        for name, right in sampled(cases.items()):
            found = [attempt(agent, f"{agent.__name__}-{name}", number) for number in (1, 2)]
            if found != ["killed", right] or len(_effects()) > 1 + (name in ("invoke", "async")):
                wrong.append(f"{agent.__name__}-{name}: {_effects()}, {str(found)[-400:]}")
    for agent in SWEEPS[agents]:
        try:
            may_refuse = REFUSED if agent is forked else ""
            check(agent, in_flight=1 + (agent is parallel), may_refuse=may_refuse)
        except AssertionError as error:
            wrong.append(f"{agent.__name__}: {error}")
    assert not wrong, "\n".join(wrong)
