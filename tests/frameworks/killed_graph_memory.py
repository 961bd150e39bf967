"""LangGraph agents whose nodes change the memory of their process, for the oracle in `kills.py`."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
import signal
import sqlite3
import threading
from pathlib import Path
from typing import Any

from langchain_core.callbacks import BaseCallbackHandler, get_usage_metadata_callback
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage
from langgraph.config import get_config, get_store
from langgraph.errors import GraphDrained
from langgraph.func import entrypoint, task
from langgraph.graph import START
from langgraph.runtime import RunControl, get_runtime
from langgraph.store.memory import InMemoryStore

from tests.frameworks.killed_langgraph import State, chain
from tests.frameworks.kills import attempt, check, die, effect, is_retry, sampled
from titan.integrations.langgraph import durable
from titan.sdk import current, step

REFUSED = "step_not_replayable"
SEEN: list[str] = []


class Listener(BaseCallbackHandler):
    def on_llm_end(self, *_args: Any, **_how: Any) -> None:
        SEEN.append("model")


def model(*texts: str) -> Any:
    usage: Any = {"input_tokens": 1, "output_tokens": 2, "total_tokens": 3}
    how: Any = {"usage_metadata": usage, "response_metadata": {"model_name": "m"}}
    return GenericFakeChatModel(messages=iter([AIMessage(one, **how) for one in texts]))


def everywhere(_case: str) -> Any:
    """A node, a `@task` and a subgraph change each kind of memory, and their callers read it."""
    store = InMemoryStore(index={"dims": 2, "embed": lambda texts: [[1, len(*texts)]]})
    count, context, notes, llm = 0, {"seen": []}, [], model("a", "bb", "ccc")

    def work(_state: Any = None) -> Any:
        nonlocal count
        count += 1
        effect(text := llm.invoke("?").content)
        get_store().put(("texts",), text, {"text": text, "reads": 0})
        get_store().get(("texts",), "a").value["reads"] += 1
        get_runtime().context["seen"].append(count)
        get_config()["configurable"]["notes"].append(text)
        return {"log": [text]}

    def middle(_state: State) -> Any:
        return {"log": [count, task(work)().result(), count, inner.invoke({"log": []}), count]}

    inner = chain(work=work).compile()
    graph = durable(chain(work=work, middle=middle).compile(store=store))
    config: Any = {"configurable": {"notes": notes}, "callbacks": [Listener()]}
    with get_usage_metadata_callback() as usage:
        chunks = graph.stream({"log": []}, config, context=context, stream_mode="values")
        said = [(one, count) for one in chunks]
    found = [(one.value, one.score) for one in store.search(("texts",), query="?")]
    return said, found, context, notes, SEEN, usage.usage_metadata


def parallel(case: str) -> Any:
    """Is killed in one of two branches, which have both made changes, or after them."""
    store, both, counts, page_cache = InMemoryStore(), asyncio.Barrier(2), [], {}

    async def branch(name: str, _state: State) -> None:
        for turn in range(2):
            if not is_retry():
                await both.wait()
            if turn == 0:
                page_cache[name] = model(name).invoke("?").content
                store.put(("names",), os.urandom(8).hex(), {})
                counts.extend([1] if "list" in case else [])
        if name == "slow" and case.endswith("during") and not is_retry():
            await asyncio.Future()

    async def run() -> None:
        made = chain(fast=functools.partial(branch, "fast"))
        made.add_node("slow", functools.partial(branch, "slow")).add_edge(START, "slow")
        async for _ in durable(made.compile()).astream({"log": []}):
            if case.endswith("during") and not is_retry():
                die()

    with get_usage_metadata_callback() as usage:
        asyncio.run(run())
    found = [usage.usage_metadata["m"]["total_tokens"], len(store.search(())), len(page_cache)]
    return [*found, len(counts)] if is_retry() else die()


def unrecorded(case: str) -> Any:
    """A node changes what no record can hold."""

    class ApiClient:
        def __init__(self) -> None:
            self.key = os.environ["KEY"]

    client, kept, log = None, [], logging.getLogger("agent")
    database, square = sqlite3.connect(":memory:"), functools.cache(lambda one: one * one)

    def work(_state: State) -> None:
        nonlocal client
        client = client or ApiClient()
        log.info("working")
        kept.append({"lock": threading.Lock(), "secret": client.key}.get(case, square(2)))
        if case == "database":
            database.execute("create table orders (id)")

    durable(chain(work=work).compile()).invoke({"log": []})
    return kept if is_retry() else die()


def beside(case: str) -> Any:
    """Code that a retry runs again changes a variable while a `@task` runs."""
    inbox, both = [], asyncio.Barrier(2)

    async def meet() -> None:
        await (asyncio.sleep(0.1) if is_retry() else both.wait())

    async def deliver() -> None:
        await meet()
        inbox.append(1)
        await meet()

    @task
    async def read() -> int:
        await meet()
        await meet()
        return len(inbox)

    async def flow(_: Any) -> Any:
        await asyncio.gather(read(), *([deliver()] if case == "caller" else []))
        return die() if case == "caller" and not is_retry() else None

    async def run() -> None:
        call = durable(entrypoint()(flow)).ainvoke(1)
        await asyncio.gather(call, *([] if case == "caller" else [deliver()]))

    asyncio.run(run())
    return inbox if is_retry() else die()


def thrice(_case: str) -> Any:
    """An entrypoint and its tasks write one log. Two attempts are killed in a task, and one at the end."""
    log: list[Any] = []

    @task
    def work(number: str) -> None:
        log.append(number)
        if number == os.environ["TITAN_ATTEMPT_NUMBER"]:
            die()

    def flow(_: Any) -> None:
        for number in "012":
            log.append("-")
            work(number).result()

    durable(entrypoint()(flow)).invoke(1)
    return die() if os.environ["TITAN_ATTEMPT_NUMBER"] == "3" else "".join(log)


def in_place(case: str) -> Any:
    """A `@task` changes its argument, or a node the state. No checkpoint follows before the kill."""

    def flow(_: Any) -> Any:
        task(lambda items: items.append("added"))(log := []).result()
        return log if is_retry() else die()

    if case == "argument":
        return durable(entrypoint()(flow)).invoke(1)
    made = chain(add=lambda state: state["log"].append("added"), read=lambda state: state)
    chunks = [one if is_retry() else die() for one in durable(made.compile()).stream({"log": []})]
    return chunks[-1]["read"]["log"]


def stopping(case: str) -> Any:
    """A node or a signal handler asks the graph to stop. Only the node's request holds for a retry."""
    control, must_stop = RunControl(), False
    number = signal.SIGTERM if case == "shutdown-step" else signal.SIGUSR1

    def stop(*_: Any) -> None:
        nonlocal must_stop
        must_stop = case == "signal-flag"
        control.request_drain()

    def first(_state: State) -> None:
        if case.startswith("drain"):
            control.request_drain()
        else:
            signal.raise_signal(number)

    signal.signal(number, stop)
    graph = durable(chain(first=first, second=lambda _: {"log": [must_stop]}).compile())
    try:
        return graph.invoke({"log": []}, control=control)["log"]
    except GraphDrained:
        if case.endswith("step"):
            step("notify", int)
        return "drained" if is_retry() else die()


def impatient(_case: str) -> Any:
    """The job cancels a call, and goes on to another."""
    log, begun = [], asyncio.Semaphore(0)

    async def endless(_state: State) -> None:
        log.append("begun")
        begun.release()
        await asyncio.Future()

    async def run() -> None:
        call = asyncio.create_task(durable(chain(endless=endless).compile()).ainvoke({"log": []}))
        if is_retry():
            await asyncio.wait([call], timeout=0.01)
        else:
            await begun.acquire()
        call.cancel()
        await asyncio.wait([call])
        await durable(chain(other=None).compile()).ainvoke({"log": []})

    asyncio.run(run())
    return log if is_retry() else die()


def equal_steps(case: str) -> Any:
    """Nodes, tasks and subgraphs take the same step, and the last is killed after it."""

    def ticket() -> int:
        return current().client.store.incr(f"tickets-{case}")

    def work(_state: Any = None) -> Any:
        number = step("ticket", ticket)
        return {"log": [number]} if number < 5 or is_retry() else die()

    def both(_state: State) -> Any:
        return {"log": task(work)().result()["log"] + inner.invoke({"log": []})["log"]}

    inner = chain(a=work, b=work).compile(checkpointer=None if case == "steps" else False)
    return durable(chain(a=work, b=work, both=both).compile()).invoke({"log": []})["log"]


def writing(case: str) -> Any:
    variables = {"x": 1, "__builtins__": {}}

    def write(_state: Any = None) -> None:
        if case == "interpreter":
            exec("def f(): return x", variables)
        Path("empty").mkdir(exist_ok=True)
        with open("report", "a") as file:
            file.write("x")

    def rename(_state: State) -> None:
        task(write)().result()
        Path("report").rename("final")

    def last(_state: State) -> None:
        Path("empty").rmdir() if is_retry() else die()
        write()

    durable(chain(a=write, b=write, rename=rename, last=last).compile()).invoke({"log": []})
    return {one.name: one.read_text() for one in Path().iterdir() if one.is_file()}


def main(_agents: str) -> None:
    right: dict[tuple[Any, str], Any] = {
        (parallel, "store-during"): [6, 2, 2, 0],
        (parallel, "list-during"): REFUSED,
        (parallel, "list-after"): [6, 2, 2, 2],
        (unrecorded, "harmless"): [4],
        **{(unrecorded, one): REFUSED for one in ("lock", "secret", "database")},
        **{(beside, one): REFUSED for one in ("caller", "sibling")},
        **{(in_place, one): ["added"] for one in ("argument", "state")},
        **{(equal_steps, one): [1, 2, 3, 4, 5] for one in ("steps", "steps-without-checkpoints")},
        (writing, "files"): {"final": "xxx", "report": "x"},
        (writing, "interpreter"): REFUSED,
        (stopping, "drain"): "drained",
        (stopping, "drain-step"): "drained",
        (stopping, "shutdown-step"): REFUSED,
        (stopping, "signal"): [False],
        (stopping, "signal-flag"): REFUSED,
        (impatient, "cancelled"): ["begun"],
    }
    found = {key: [attempt(*key, number) for number in (1, 2)] for key in sampled(right)}
    wrong = {key[1]: one for key, one in found.items() if one != ["killed", right[key]]}
    assert not wrong, wrong
    answers = [attempt(thrice, "thrice", number) for number in (1, 2, 3, 4)]
    assert answers == ["killed", "killed", "killed", "-0-1-2"], answers
    check(everywhere, in_flight=1)
