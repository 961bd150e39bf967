"""LangGraph agents for the oracle in `kills.py`."""

from __future__ import annotations

import asyncio
import contextvars
import dataclasses
import operator
import os
import re
import threading
import time
import uuid
import warnings
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, as_completed
from pathlib import Path
from typing import Annotated, Any, TypedDict

from langchain_core.language_models import BaseChatModel, GenericFakeChatModel
from langchain_core.messages import AIMessage, BaseMessage
from langchain_core.outputs import ChatGeneration, ChatResult
from langchain_core.runnables.config import ContextThreadPoolExecutor
from langgraph.cache.memory import InMemoryCache
from langgraph.channels import UntrackedValue
from langgraph.config import get_stream_writer
from langgraph.errors import GraphRecursionError, NodeError
from langgraph.func import entrypoint, task
from langgraph.graph import END, START, MessagesState, StateGraph
from langgraph.managed import RemainingSteps
from langgraph.prebuilt import create_react_agent
from langgraph.runtime import Runtime
from langgraph.types import CachePolicy, Command, Send, interrupt

from tests.frameworks.kills import attempt, check, die, effect, is_retry, retried
from titan.integrations.langgraph import TitanSaver, durable
from titan.sdk import current, step


class State(TypedDict):
    log: Annotated[list[str], operator.add]


def node(name: str) -> Any:
    def run(state: State) -> Any:
        effect(f"{name} {len(state['log'])}")
        return {"log": [name]}

    return run


def chain(**nodes: Any) -> Any:
    made = StateGraph(State).add_sequence(
        [(name, one or node(name)) for name, one in nodes.items()]
    )
    return made.add_edge(START, next(iter(nodes)))


def on(thread: str) -> Any:
    return {"configurable": {"thread_id": thread}}


def conversation(case: str) -> Any:
    """Two turns with the same words."""
    graph = durable(chain(model=None, mail=None).compile())
    return [graph.invoke({"log": ["go on"]}, on(case)) for _ in range(2)]


def approvals(case: str) -> Any:
    """A subgraph asks twice. No answer may be taken for the other's, and no update made twice."""

    def ask(_state: State) -> Any:
        return {"log": [interrupt("pay?"), interrupt("ship?")]}

    graph = durable(chain(inner=chain(ask=ask, act=None).compile()).compile())
    said = [graph.invoke({"log": []}, on(case))]
    for answer in "yes", "no":
        said.append(graph.invoke(Command(resume=answer, update={"log": [f"{answer}!"]}), on(case)))
    assert said[-1]["log"][:2] == ["yes!", "no!"], said
    return [(one["log"], [asked.value for asked in one.get("__interrupt__", ())]) for one in said]


def breakpoints(case: str) -> Any:
    builder = chain(draft=None, send=None, file=None)
    graph = durable(builder.compile(interrupt_before=["send"], interrupt_after=["send"]))
    said = [graph.invoke({"log": []}, on(case))]
    said.append([one.next for one in graph.graph.get_state_history(on(case))])
    graph.update_state(on(case), {"log": ["edited"]})
    while graph.get_state(on(case)).next:
        said.append(graph.invoke(None, on(case)))
    return said


def streams(_case: str) -> Any:
    """Without a thread."""
    graph = durable(chain(model=None, mail=None).compile())

    async def values() -> Any:
        return [one async for one in graph.astream({"log": ["b", "c"]}, stream_mode="values")]

    return list(graph.stream({"log": []})), asyncio.run(values())


def varied() -> Any:
    """Its nodes write nothing, twice to one key, and a question."""
    return chain(
        silent=lambda _: effect("silent"),
        twice=lambda _: [Command(update={"log": ["a"]}), Command(update={"log": ["b"]})],
        ask=lambda _: {"log": [interrupt("?")]},
        mail=None,
        last=None,
    ).compile(checkpointer=TitanSaver(), interrupt_after=["mail", "last"])


def _varied_stream(case: str, mode: str) -> Any:
    def said(graph: Any, thread: str) -> Any:
        inputs = {"log": []}, Command(resume="yes", update={"log": ["!"]}), None
        chunks = [
            one for given in inputs for one in graph.stream(given, on(thread), stream_mode=mode)
        ]
        return re.sub(r"id='\w+'", "", repr(chunks))

    answer = said(durable(varied()), case)
    if case.endswith(mode):  # undisturbed
        os.environ["EFFECTS"] = os.devnull  # in this fork only
        assert answer == said(varied(), f"{case}-plain")
    return answer


def varied_values(case: str) -> Any:
    return _varied_stream(case, "values")


def varied_updates(case: str) -> Any:
    return _varied_stream(case, "updates")


def _talking() -> Any:
    """Has tokens, custom items, `@task`s, and a subgraph in the middle of a node."""

    def say(text: str) -> Any:
        effect(text)
        get_stream_writer()(f"before {text}")
        return GenericFakeChatModel(messages=iter([f"{text} is done"])).invoke("?")

    def speaker(name: str) -> Any:
        return lambda _: {"messages": [say(name)]}

    inner = StateGraph(MessagesState).add_sequence([(one, speaker(one)) for one in ("x", "y")])
    subgraph, ask = inner.add_edge(START, "x").compile(), task(say)

    def middle(state: MessagesState) -> Any:
        get_stream_writer()("opening")
        answer = ask("task").result()
        get_stream_writer()("between")
        return {"messages": [*subgraph.invoke(state)["messages"], answer]}

    nodes = [("middle", middle), ("last", speaker("last"))]
    return StateGraph(MessagesState).add_sequence(nodes).add_edge(START, "middle").compile()


def _talk(case: str, *, is_async: bool = False, **how: Any) -> Any:
    def said(graph: Any) -> Any:
        async def read() -> Any:
            return [one async for one in graph.astream(given, on(case), **how)]

        given = {"messages": ["hi"]}
        chunks = asyncio.run(read()) if is_async else list(graph.stream(given, on(case), **how))
        return [_essence(one) for one in chunks]

    answer = said(durable(_talking()))
    if "-" not in case:  # undisturbed
        os.environ["EFFECTS"] = os.devnull  # in this fork only
        assert answer == said(_talking()), (answer, said(_talking()))
    return answer


def _essence(item: Any) -> Any:
    """Without IDs."""
    if isinstance(item, BaseMessage):
        return f"{item.type}: {item.content}"
    if isinstance(item, dict):
        return item.get("langgraph_node") or {key: _essence(one) for key, one in item.items()}
    if isinstance(item, list | tuple):
        return [*map(_essence, item)]
    return re.sub(r"[0-9a-f-]{36}", "", item) if isinstance(item, str) else item


def tokens(case: str) -> Any:
    return _talk(case, stream_mode=["messages", "custom", "updates"], subgraphs=True)


def async_tokens(case: str) -> Any:
    modes = ["messages", "custom", "values"]
    return _talk(case, is_async=True, stream_mode=modes, subgraphs=True, version="v2")


def outer_tokens(case: str) -> Any:
    return _talk(case, stream_mode="messages")


def cached(case: str) -> Any:
    """The second call finds what the first has cached."""
    made = StateGraph(State).add_node("paid", node("paid"), cache_policy=CachePolicy())
    graph = durable(made.add_edge(START, "paid").compile(cache=InMemoryCache()))
    return [graph.invoke({"log": []}, on(f"{case}{n}"), stream_mode="updates") for n in range(2)]


def expert(case: str) -> Any:
    """A subgraph with its own memory is asked in each turn, also by two `@task`s of one node."""
    subgraph = chain(expert=None).compile(checkpointer=True)
    ask = task(lambda text: subgraph.invoke({"log": [text]})["log"])

    def outer(state: State) -> Any:
        own = subgraph.invoke({"log": state["log"][-1:]})["log"]
        return {"log": [repr([own, ask("one").result(), ask("two").result()])]}

    graph = durable(chain(outer=outer).compile())
    return [graph.invoke({"log": [turn]}, on(case))["log"][-1] for turn in ("apples", "bananas")]


@dataclasses.dataclass
class Form:
    answer: str = ""
    rating: int = 3


def left(case: str) -> Any:
    """Leaves a stream at its interrupt. Its state is a dataclass."""
    made = StateGraph(Form).add_node("ask", lambda _: {"answer": interrupt("?")})
    made.add_node("mail", lambda _: effect("mail")).add_edge(START, "ask").add_edge("ask", "mail")
    graph = durable(made.compile())
    asked = next(one for one in graph.stream({"answer": ""}, on(case)) if "__interrupt__" in one)
    found = graph.invoke(Command(resume="yes"), on(case), version="v2").value
    assert found == Form("yes"), found
    return asked["__interrupt__"][0].value, found.answer


def chains(case: str) -> Any:
    """The second chain overtakes the first, unless their first tasks are replayed."""
    overtaken = asyncio.Semaphore(0)

    @task
    async def research(topic: str) -> str:
        if topic == "cats" and not is_retry():
            await overtaken.acquire()
        return f"notes on {topic}"

    @task
    async def write(notes: str) -> str:
        effect(notes)
        overtaken.release()
        return notes.upper()

    async def one(topic: str) -> str:
        return await write(await research(topic))

    async def both(topics: list[str]) -> Any:
        return await asyncio.gather(*map(one, topics))

    return asyncio.run(durable(entrypoint()(both)).ainvoke(["cats", "dogs"], on(case)))


def declined(case: str) -> Any:
    """An error that does not come again is caught by an entrypoint, or by a node's handler."""

    def card(*_: Any) -> Any:
        if is_retry():
            return "card"
        raise ConnectionError

    def send(how: str) -> str:
        return how if is_retry() else die()

    def order(_: Any) -> str:
        try:
            return task(card)().result()
        except ConnectionError:
            return send("mail") if "seen" in case else task(send)("invoice").result()

    def handler(_state: State, error: NodeError) -> Any:
        return {"log": [send(type(error.error).__name__)]}

    def with_subgraphs(state: State) -> Any:
        try:
            return chain(card=lambda _: {"log": [card()]}).compile().invoke(state)
        except ConnectionError:
            return chain(undo=lambda _: {"log": [send("undone")]}).compile().invoke(state)

    if case.endswith("task"):
        return durable(entrypoint()(order)).invoke(1)
    if case.endswith("subgraph"):
        return durable(chain(buy=with_subgraphs).compile()).invoke({"log": []})["log"]
    made = StateGraph(State).add_node(card, error_handler=handler).add_edge(START, "card")
    return durable(made.compile()).invoke({"log": []})["log"]


def racing(case: str) -> Any:
    """Is killed after it has acted on the order of two tasks, or on a timeout."""
    sent = threading.Event()
    send = task(lambda name: sent.set() or name)

    @task
    def ask(name: str) -> str:
        assert name == "fast" or sent.wait(60)
        return name

    @task
    async def endless() -> None:
        await asyncio.sleep(0 if is_retry() else 60)

    def in_order(_: Any) -> Any:
        names = [send(one.result()).result() for one in as_completed([ask("slow"), ask("fast")])]
        return names if is_retry() else die()

    async def impatient(_: Any) -> Any:
        try:
            return await asyncio.wait_for(endless(), 0.2)
        except TimeoutError:
            name = await send("fallback")
        return name if is_retry() else die()

    if case.endswith("timeout"):
        return asyncio.run(durable(entrypoint()(impatient)).ainvoke(1))
    return durable(entrypoint()(in_order)).invoke(1)


def racing_subgraphs(case: str) -> Any:
    """Is killed after it has seen the order of two subgraphs, or has acted on a timeout."""
    seen, begun = threading.Semaphore(0), threading.Semaphore(0)

    class Late(TitanSaver):
        def get_tuple(self, config: Any) -> Any:
            if namespace := config["configurable"].get("checkpoint_ns"):
                begun.release()
                time.sleep(0.2 if namespace.endswith("|1") and is_retry() else 0)
            return super().get_tuple(config)

    def ask(state: State) -> None:
        assert state["log"] == ["fast"] or seen.acquire(timeout=60)

    async def endless(_state: State) -> None:
        seen.release()
        await asyncio.sleep(0 if is_retry() else 60)

    def in_threads(_: Any) -> Any:
        with ContextThreadPoolExecutor() as pool:
            slow = pool.submit(inner.invoke, {"log": ["slow"]})
            assert begun.acquire(timeout=60)
            both = as_completed([slow, pool.submit(inner.invoke, {"log": ["fast"]})])
            names = [seen.release() or one.result()["log"][0] for one in both]
        return names if is_retry() else die()

    async def in_order(_: Any) -> Any:
        both = [asyncio.create_task(inner.ainvoke({"log": [one]})) for one in ("slow", "fast")]
        names = [((await one)["log"][0], seen.release())[0] for one in asyncio.as_completed(both)]
        return names if is_retry() else die()

    async def impatient(_: Any) -> Any:
        call = asyncio.create_task(inner.ainvoke({"log": []}))
        assert is_retry() or await asyncio.to_thread(seen.acquire, timeout=60)
        try:
            return await asyncio.wait_for(call, 0.3)
        except TimeoutError:
            name = await task(lambda: "fallback")()
        return name if is_retry() else die()

    inner = chain(ask=endless if case.endswith("timeout") else ask).compile()
    if case.endswith("threads"):
        return durable(entrypoint(Late())(in_threads)).invoke(1)
    flow = impatient if case.endswith("timeout") else in_order
    return asyncio.run(durable(entrypoint(Late())(flow)).ainvoke(1))


def refunded(_case: str) -> Any:
    """Is killed when a node's error handler has finished, before the superstep's checkpoint."""

    class Late(TitanSaver):
        def put(self, config: Any, checkpoint: Any, metadata: Any, *rest: Any) -> Any:
            if metadata["step"] == 1 and not is_retry():
                die()
            return super().put(config, checkpoint, metadata, *rest)

    def charge(_state: State) -> None:
        raise ConnectionError

    made = (
        StateGraph(State).add_node(charge, error_handler=node("refund")).add_edge(START, "charge")
    )
    chunks = durable(made.compile(checkpointer=Late())).stream({"log": []})
    return [len(list(chunks)), Path(os.environ["EFFECTS"]).read_text()]


def twice_killed(_case: str) -> Any:
    """First after its task's update, and then after its last item, before the last checkpoint."""

    class Late(TitanSaver):
        def put(self, config: Any, checkpoint: Any, metadata: Any, *rest: Any) -> Any:
            if metadata["source"] == "loop" and current_attempt == "2":
                time.sleep(60)
            return super().put(config, checkpoint, metadata, *rest)

        def put_writes(self, config: Any, writes: Any, *rest: Any) -> None:
            super().put_writes(config, writes, *rest)
            if current_attempt == "2" and dict(writes).get("__end__"):
                die()

    def flow(_: Any) -> str:
        get_stream_writer()("started")
        task(lambda: 1)().result()
        return die() if current_attempt == "1" else "ok"

    current_attempt = os.environ["TITAN_ATTEMPT_NUMBER"]
    graph = durable(entrypoint(checkpointer=Late())(flow))
    return [mode for mode, _ in graph.stream(1, stream_mode=["custom", "updates"])]


def listening(_case: str) -> Any:
    """A node reads a subgraph's stream."""
    inner = chain(first=None, second=None).compile()

    def listen(state: State) -> Any:
        names = [name for one in inner.stream(state, stream_mode="updates") for name in one]
        return {"log": names} if is_retry() else die()

    return durable(chain(listen=listen).compile()).invoke({"log": []})


def timed(case: str) -> Any:
    """Its tasks get other arguments in a retry, one after the other or at once."""
    started = threading.Barrier(1 if is_retry() or case.endswith("serial") else 2)
    stamp = task(lambda name, _now: (started.wait(60) and None) or name)

    def both(_: Any) -> Any:
        futures = (stamp(name, time.time_ns()) for name in "ab")
        names = [one.result() for one in (futures if case.endswith("serial") else [*futures])]
        return names if is_retry() else die()

    return durable(entrypoint()(both)).invoke(1)


class Limited(State):
    calls: Annotated[dict[str, int], UntrackedValue]


def limited(case: str) -> Any:
    """Counts its calls as LangChain's middleware does, and has a subgraph without checkpoints."""
    inner = chain(inner=None).compile(checkpointer=False)

    def count(state: Limited) -> Any:
        calls = state.get("calls", {}).get("all", 0) + 1
        return {"calls": {"all": calls}, "log": [*inner.invoke({"log": []})["log"], str(calls)]}

    made = StateGraph(Limited).add_sequence([("one", count), ("two", count)]).add_edge(START, "one")
    graph = durable(made.compile())
    return [graph.invoke({"log": []}, on(case))["log"] for _ in range(2)]


def events(case: str) -> Any:
    async def read() -> Any:
        graph = durable(chain(first=None, second=None).compile())
        return [one["name"] async for one in graph.astream_events({"log": []}, on(case))]

    return asyncio.run(read())


def time_travel(case: str) -> Any:
    """Goes back to a breakpoint, and then on from an edit."""
    graph = durable(chain(draft=None, send=None).compile(interrupt_before=["send"]))
    graph.invoke({"log": []}, on(case))
    before = graph.get_state(on(case)).config
    graph.invoke(None, on(case))
    again = list(graph.stream(None, before, stream_mode="values"))
    return again, graph.invoke(None, graph.update_state(before, {"log": ["edited"]}))


class Mailer(BaseChatModel):
    _llm_type = "mailer"

    def bind_tools(self, _tools: Any, **_how: Any) -> Any:
        return self

    def _generate(self, messages: Any, *_args: Any, **_how: Any) -> ChatResult:
        sent = sum(one.type == "tool" for one in messages)
        effect(f"model {sent}")
        calls = [{"name": "mail", "args": {"to": sent}, "id": uuid.uuid4().hex}] if sent < 2 else []
        return ChatResult(generations=[ChatGeneration(message=AIMessage("", tool_calls=calls))])


def react(case: str) -> Any:
    """LangGraph's own tool-calling agent."""

    def mail(to: int) -> str:
        """Sends a mail."""
        effect(f"mail {to}")
        return f"sent {to}"

    graph = durable(create_react_agent(Mailer(), [mail]))
    said = graph.invoke({"messages": [("user", "Write.")]}, on(case))["messages"]
    return [(one.type, one.content) for one in said]


def branches(case: str) -> Any:
    builder = chain(left=None).add_node("right", node("right")).add_edge(START, "right")
    builder.add_node("join", node("join")).add_edge(["left", "right"], "join").add_edge("join", END)
    return asyncio.run(durable(builder.compile()).ainvoke({"log": []}, on(case)))


def functional(case: str) -> Any:
    @task
    def write(topic: str) -> str:
        effect("write")
        return topic.upper()

    @entrypoint(checkpointer=TitanSaver())
    def essay(topic: str) -> Any:
        return write(topic).result(), interrupt("good?")

    graph = durable(essay)
    graph.invoke("cats", on(case))
    return list(graph.invoke(Command(resume=True), on(case)))


def functional_stream(case: str) -> Any:
    @task
    def write(topic: str) -> str:
        effect(f"write {topic}")
        return topic.upper()

    @entrypoint(checkpointer=TitanSaver())
    def essays(topics: list[str]) -> Any:
        return [write(one).result() for one in topics]

    return list(durable(essays).stream(["cats", "dogs"], on(case)))


def tasks_of_nodes(case: str) -> Any:
    @task
    def inner(name: str) -> str:
        effect(f"inner {name}")
        return name * 2

    @task
    def outer(name: str) -> str:
        return inner(name).result().upper()

    builder = StateGraph(State).add_edge(START, "a").add_edge("a", "b")
    for name in "ab":
        builder.add_node(name, lambda _, name=name: {"log": [outer(name).result()]})
    return list(durable(builder.compile()).stream({"log": []}, on(case), stream_mode="updates"))


def changed_input(case: str) -> Any:
    durable(chain(mail=None).compile()).invoke({"log": [uuid.uuid4().hex]}, on(case))
    return "done" if is_retry() else die()


WIDTH = 8


def send(number: int) -> Any:
    if number == WIDTH - 2 and not is_retry():
        die()
    effect(f"send {number}")
    return {"log": [str(number)]}


async def send_async(number: int) -> Any:
    return send(number)


def fan_out(work: Any) -> Any:
    made = StateGraph(State).add_node("send", work)
    return made.add_conditional_edges(START, lambda _: [Send("send", n) for n in range(WIDTH)])


def wide(case: str) -> Any:
    """Has more nodes than places for them, which is one."""
    how, form = case.split("-")
    work = send_async if how == "async" else send
    config = on(case) | {"max_concurrency": 1 + (form == "functional")}  # an entrypoint takes one

    def tasks(_state: State) -> Any:
        return {"log": [one.result()["log"][0] for one in [*map(task(work), range(WIDTH))]]}

    async def async_tasks(_state: State) -> Any:
        return {"log": [(await one)["log"][0] for one in [*map(task(work), range(WIDTH))]]}

    if form == "functional":
        graph = durable(entrypoint(TitanSaver())(tasks if how == "sync" else async_tasks))
    else:
        inner = fan_out(work).compile()
        graph = durable(inner if form == "graph" else chain(inner=inner).compile())

    async def run() -> Any:
        if how == "threads":  # they are the only limit
            asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        return await graph.ainvoke({"log": []}, on(case) if how == "threads" else config)

    return graph.invoke({"log": []}, config) if how == "sync" else asyncio.run(run())


def check_wide() -> None:
    """No node has finished without being stored when the next one begins."""
    found = {}
    for how in "sync", "async", "threads":
        for case in f"{how}-graph", f"{how}-subgraph", f"{how}-functional":
            answers = [attempt(wide, case, number) for number in (1, 2)]
            assert answers == ["killed", {"log": [*map(str, range(WIDTH))]}], (case, answers)
            found[case] = [*Counter(Path(os.environ["EFFECTS"]).read_text().splitlines()).values()]
    assert found == {case: [1] * WIDTH for case in found}, found


def seen(case: str) -> Any:
    """Is killed as soon as it has seen the first update of a fan-out."""

    class Slow(TitanSaver):
        def put_writes(self, *args: Any, **how: Any) -> None:
            time.sleep(0 if is_retry() else 0.2)
            super().put_writes(*args, **how)

    graph = durable(fan_out(send).compile(checkpointer=Slow()))
    config = on(case) | {"max_concurrency": 1}

    async def run() -> Any:
        return [one if is_retry() else die() async for one in graph.astream({"log": []}, config)]

    if case == "seen-async":
        return len(asyncio.run(run()))
    return len([one if is_retry() else die() for one in graph.stream({"log": []}, config)])


def check_seen() -> None:
    """A node whose update the caller has seen does not run again."""
    for case in "seen-sync", "seen-async":
        answers = [attempt(seen, case, number) for number in (1, 2)]
        effects = Path(os.environ["EFFECTS"]).read_text().splitlines()
        assert (answers, effects.count("send 0")) == (["killed", WIDTH], 1), (
            case,
            answers,
            effects,
        )


def overtaking(case: str) -> Any:
    """Is killed once it has seen two branches end in the opposite order of their start."""
    ended = threading.Semaphore(0)

    def branch(name: str) -> Any:
        assert name == "fast" or ended.acquire(timeout=60)
        return {"log": [name]}

    def last(_state: State) -> None:
        if case.endswith("later") and not is_retry():
            die()

    made = StateGraph(State).add_node(branch).add_node(last).add_edge("branch", "last")
    made.add_conditional_edges(START, lambda _: [Send("branch", one) for one in ("slow", "fast")])
    names: list[str] = []
    graph = made.compile()
    graph.stream_eager = True  # or LangGraph may hold an update back until the next node ends
    for chunk in durable(graph).stream({"log": []}):
        names += chunk.get("branch", {}).get("log", ())
        ended.release()
        if len(names) == 2 and case.endswith("now") and not is_retry():
            die()
    return names


@dataclasses.dataclass
class Cents:
    amount: int

    def __post_init__(self) -> None:
        self.amount *= 100


def typed(case: str) -> Any:
    """LangGraph's own serializer changes each of these values."""
    kind = Annotated[Any, UntrackedValue] if case.endswith("untracked") else Any
    made = StateGraph(
        TypedDict("Typed", {"held": kind, "seen": str, "unused": Annotated[Any, UntrackedValue]})
    )
    made.add_node("make", lambda _: {"held": [(1, 2), Counter("aa"), Cents(5)]})
    made.add_node("use", lambda state: {"seen": repr(state.get("held"))} if is_retry() else die())
    return durable(made.add_edge(START, "make").add_edge("make", "use").compile()).invoke({})[
        "seen"
    ]


def random_thread(_case: str) -> Any:
    durable(chain(mail=None).compile()).invoke({"log": []}, on(str(uuid.uuid4())))
    return "done" if is_retry() else die()


def swapped(case: str) -> Any:
    """Threads call graphs with the same input, in the opposite order in the retry."""

    def by_context(_state: State, runtime: Runtime[Any]) -> Any:
        return {"log": [runtime.context["user"]]}

    graphs = [durable(chain(**{name: by_context}).compile()) for name in ("one", "other")]
    calls = [(0, "a"), (0, "b")] if case.endswith("context") else [(0, "a"), (1, "a")]
    found = {}
    with ThreadPoolExecutor(1) as pool:
        for at, user in calls[:: -1 if is_retry() else 1]:
            updates = graphs[at].stream({"log": []}, context={"user": user})
            found[at, user] = pool.submit(contextvars.copy_context().run, list, updates).result()
    names = [f"{name} {one['log'][0]}" for key in calls for name, one in found[key][0].items()]
    return names if is_retry() else die()


def check_exact() -> None:
    right: dict[tuple[Any, str], Any] = {
        (overtaking, "now"): ["fast", "slow"],
        (overtaking, "later"): ["fast", "slow"],
        (typed, "tracked"): "[(1, 2), Counter({'a': 2}), Cents(amount=500)]",
        (typed, "untracked"): "step_not_replayable",
        (declined, "task"): "invoice",
        (declined, "handler"): ["ConnectionError"],
        (declined, "subgraph"): ["undone"],
        (racing, "race"): ["fast", "slow"],
        (racing, "timeout"): "fallback",
        (declined, "seen-task"): "mail",
        (racing_subgraphs, "inner-race"): ["fast", "slow"],
        (racing_subgraphs, "inner-threads"): ["fast", "slow"],
        (racing_subgraphs, "inner-timeout"): "fallback",
        (refunded, "refund"): [1, "refund 0\n"],
        (listening, "inner"): "step_not_replayable",
        (timed, "serial"): "step_not_replayable",
        (timed, "concurrent"): "step_not_replayable",
        (random_thread, "random"): "step_changed",
        (swapped, "context"): ["one a", "one b"],
        (swapped, "graph"): ["one a", "other a"],
    }
    found = {key: [attempt(key[0], f"exact-{key[1]}", n) for n in (1, 2)] for key in right}
    wrong = {key[1]: one for key, one in found.items() if one != ["killed", right[key]]}
    assert not wrong, wrong
    modes = retried(twice_killed, attempts=3)
    assert modes == ["killed", "killed", ["custom", "updates", "updates"]], modes
    assert attempt(timed, "exact-concurrent", 3) == "step_not_replayable"


def queued_steps(_case: str) -> Any:
    """A step's record must not wait for the thread that the next step's work holds."""

    def blocked() -> None:
        assert ended.wait(20)

    async def run() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        later = []

        async def first() -> None:
            later.append(asyncio.get_running_loop().run_in_executor(None, blocked))

        await step("first", key=0)(first)
        ended.set()
        await later[0]

    ended = threading.Event()
    asyncio.run(run())
    return "done"


class Counted(State):
    left: RemainingSteps


def looping(case: str) -> Any:
    """Reaches `recursion_limit`. The job is killed in the second round, or after the call."""
    _, form, moment = case.split("-")

    def turn(state: Counted) -> Any:
        if moment == "during" and state["log"] and not is_retry():
            die()
        return {"log": [state["left"]]}

    def route(state: Counted) -> str:
        if form in ("endless", "breakpoint"):
            return "last" if len(state["log"]) == (4 if form == "endless" else 3) else "turn"
        return "turn" if state["left"] > 1 else END

    made = StateGraph(Counted).add_node(turn).add_node("last", lambda _: None)
    made.add_edge(START, "turn").add_conditional_edges("turn", route)
    inner = made.compile(interrupt_before=["last"] if form == "breakpoint" else None)
    graph = durable(chain(inner=inner).compile() if form == "subgraph" else inner)
    try:
        given: Any = {"log": []}, {"recursion_limit": 3}
        state = asyncio.run(graph.ainvoke(*given)) if form == "async" else graph.invoke(*given)
    except GraphRecursionError:
        state = {"log": "limit"}
    return state["log"] if is_retry() else die()


def check_limit() -> None:
    right: dict[str, Any] = {f"{one}-during": [2, 1] for one in ("graph", "async", "subgraph")}
    right |= dict.fromkeys(("endless-during", "endless-after", "breakpoint-after"), "limit")
    found = {one: [attempt(looping, f"loop-{one}", n) for n in (1, 2)] for one in right}
    assert found == {one: ["killed", answer] for one, answer in right.items()}, found


def fallback(case: str) -> Any:
    """The job catches an error that does not come again, and resumes the thread."""

    def flaky(state: State) -> Any:
        if not (flag := Path(os.environ["EFFECTS"] + ".failed")).exists():
            flag.touch()
            raise LookupError("busy")
        return node("flaky")(state)

    graph, seen = durable(chain(first=None, flaky=flaky).compile()), []
    try:
        if case.endswith("stream"):
            seen.extend(graph.stream({"log": []}, on(case)))
        else:
            graph.invoke({"log": []}, on(case))
    except LookupError as error:
        seen += [str(error), graph.invoke(None, on(case))]
    return [seen, Path(os.environ["EFFECTS"]).read_text()] if is_retry() else die()


def reviewed(case: str) -> Any:
    """The job is killed as soon as an entrypoint has the result of its task."""

    @task
    def write() -> int:
        effect("write")
        return 7

    def review(essay: int) -> int:
        return interrupt(essay) if is_retry() else die()

    async def later(_: Any) -> int:
        return review(await write())

    async def chunks(given: Any) -> list[Any]:
        return [one async for one in graph.astream(given, on(case))]

    def now(_: Any) -> int:
        return review(write().result())

    graph = durable(entrypoint()(later if case.endswith("async") else now))
    names = []
    for given in "cats", Command(resume=1):
        is_async = case.endswith("async")
        found = asyncio.run(chunks(given)) if is_async else graph.stream(given, on(case))
        names += [name for one in found for name in one]
    return [names, Path(os.environ["EFFECTS"]).read_text()]


def check_errors() -> None:
    for case, last in ("review-now", "now"), ("review-async", "later"):
        found = [attempt(reviewed, case, number) for number in (1, 2)]
        assert found == ["killed", [["write", "__interrupt__", last], "write\n"]], found
    rest = ["busy", {"log": ["first", "flaky"]}]
    for case, seen in ("error-invoke", []), ("error-stream", [{"first": {"log": ["first"]}}]):
        found = [attempt(fallback, case, number) for number in (1, 2)]
        assert found == ["killed", [[*seen, *rest], "first 0\nflaky 1\n"]], found


def main(agents: str) -> None:
    warnings.filterwarnings("ignore", "create_react_agent has been moved")
    if agents == "basic":
        check(react, in_flight=1)
        check(streams, in_flight=1)
        assert retried(changed_input) == ["killed", "step_changed"]
        threads = {one.key.split("/")[1] for one in current().client.store_list("langgraph/")}
        assert all(one.startswith(("react", "changed_input")) for one in threads), threads
    elif agents == "memory":
        check_errors()
        check_limit()
    elif agents == "wide":
        check_exact()
        check_seen()
        check_wide()
        assert retried(queued_steps, attempts=1) == ["done"]
    elif agents == "tokens":
        check(tokens, in_flight=1)
        check(cached, in_flight=1)
        check(expert, in_flight=1)
        check(chains, in_flight=2)
        check(limited, in_flight=1)
        assert not [one for one in current().client.store_list("langgraph/") if "/s/" in one.key]
        check(left, in_flight=1)
    elif agents == "calls":
        check(conversation, in_flight=1)
        check(functional, in_flight=1)
        check(branches, in_flight=2)
    elif agents == "resumes":
        for agent in time_travel, approvals, breakpoints:
            check(agent, in_flight=1)
    else:
        check(varied_values, in_flight=1)
        check(varied_updates, in_flight=1)
        check(async_tokens, in_flight=1)
        check(outer_tokens, in_flight=1)
        check(events, in_flight=1, may_refuse="step_not_replayable")
        check(functional_stream, in_flight=1)
        check(tasks_of_nodes, in_flight=1)
