"""`TitanSaver` in a long conversation, and with large values."""

from __future__ import annotations

import operator
import uuid
from collections import Counter
from pathlib import Path
from typing import Annotated, Any, TypedDict

import pytest
from langgraph.channels import DeltaChannel
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from tests.cluster.cluster import Cluster
from tests.frameworks.agents import job, log_after_a_crash
from tests.sizes import LONG
from titan.errors import Conflict
from titan.integrations.langgraph import TitanSaver
from titan.sdk import TitanClient, TitanJob, current, task

CONVERSATION = """
import os, random
from langgraph.graph import START, MessagesState, StateGraph
from titan.integrations.langgraph import TitanSaver
from titan.sdk import TitanClient

turns = int(os.environ["TURNS"])

def text(turn):
    return random.Random(turn).randbytes(1000).hex()

def reply(state):
    turn = len(state["messages"]) // 2
    if turn == turns * 3 // 5:
        hold_once()
    with open(os.environ["FOLDER"] + "/turns", "a") as file:
        print(turn, file=file)
    return {"messages": [("ai", text(turn))]}

builder = StateGraph(MessagesState).add_node(reply).add_edge(START, "reply")
graph, config = builder.compile(checkpointer=TitanSaver()), {"configurable": {"thread_id": "t"}}
if graph.get_state(config).next:
    graph.invoke(None, config, durability="sync")
for turn in range(len(graph.get_state(config).values.get("messages", ())) // 2, turns):
    graph.invoke({"messages": [("user", f"question {turn}")]}, config, durability="sync")

said = builder.compile(checkpointer=TitanSaver()).get_state(config).values["messages"]
assert [one.content for one in said] == [x for n in range(turns) for x in (f"question {n}", text(n))]
print("stored", sum(len(item.value) for item in TitanClient().store.list("langgraph/")))
"""


async def test_a_conversation_of_many_turns_survives_and_stays_small(
    single: Cluster, tmp_path: Path, record_property: Any
) -> None:
    turns = 200 if LONG else 40  # more messages than the largest page of references holds
    log = await log_after_a_crash(job(CONVERSATION, tmp_path, TURNS=str(turns)), single, tmp_path)
    assert Counter((tmp_path / "turns").read_text().split()) == {str(n): 1 for n in range(turns)}
    record_property("stored_bytes", log.split()[-1])
    assert int(log.split()[-1]) < turns * 20_000  # whole checkpoints take turns² * 3,000


def extended(state: list[str], writes: Any) -> list[str]:
    return [*state, *(one for write in writes for one in write)]


class State(TypedDict):
    log: Annotated[list[str], DeltaChannel(extended)]
    files: Annotated[list[bytes], operator.add]


def test_large_values_subgraphs_and_deltas_survive_pruning(client: TitanClient) -> None:
    large = uuid.uuid4().bytes * 100_000
    inner = StateGraph(State).add_node("ask", lambda _: {"log": [interrupt("?")], "files": [large]})
    nested = inner.add_edge(START, "ask").compile()
    builder = StateGraph(State).add_node("nested", nested).add_edge(START, "nested")
    graph, config = (
        builder.compile(checkpointer=TitanSaver()),
        {"configurable": {"thread_id": "a/é"}},
    )
    graph.invoke({"log": ["hello"]}, config)
    done = graph.invoke(Command(resume="yes"), config)
    assert (done["log"][-1], done["files"]) == ("yes", [large])

    saver = TitanSaver()
    saver.prune(["a/é"])
    assert builder.compile(checkpointer=saver).get_state(config).values == done
    saver.delete_thread("a/é")
    assert client.store.list() == []


TOTALS = """
from langgraph.func import entrypoint
from titan.integrations.langgraph import durable

@entrypoint()
def total(number, *, previous=None):
    return number + (previous or 0)

graph = durable(total)
print([graph.invoke(one, {"configurable": {"thread_id": "mine"}}) for one in (1, 2)])
"""


async def test_a_job_continues_a_thread_that_another_has_left(shared: Cluster) -> None:
    logs = []
    for _ in range(2):
        run = await shared.client.runs.submit_job(TitanJob("talk", script_content=TOTALS))
        assert await run.wait() == "COMPLETED", await run.logs("talk")
        logs.append(await run.logs("talk"))
    assert [log.splitlines() for log in logs] == [["[1, 3]"], ["[4, 6]"]]


CAUGHT = """
import os
from langgraph.func import entrypoint
from titan.integrations.langgraph import TitanSaver, durable
from titan.sdk import current

graph = durable(entrypoint()(lambda kills: kills and os.kill(os.getpid(), 9)))
config = {"configurable": {"thread_id": "t"}}
graph.invoke(0, config)
if current().number > 1:
    TitanSaver().delete_thread("t")
try:
    graph.invoke(1, config)
except Exception:
    print("the fallback")
"""


async def test_a_job_fails_although_it_catches_a_refusal(shared: Cluster) -> None:
    run = await shared.client.runs.submit_job(TitanJob("talk", script_content=CAUGHT, retries=3))
    assert await run.wait() == "FAILED"
    assert (await shared.client.jobs.get("talk", run=run)).attempts == 2
    assert "has been changed or deleted" in await run.logs("talk")


@pytest.mark.parametrize("is_caught", [False, True])
def test_a_function_is_not_retried_after_a_refusal(client: TitanClient, is_caught: bool) -> None:
    @task(retries=3, retry_backoff=0, isolated=is_caught, serializer="cloudpickle")
    def refused() -> None:
        error = Conflict(f"refused in {current().number}", reason="step_not_replayable")
        if current()._note_if_refusal(error) and not is_caught:
            raise error

    with pytest.raises(Exception, match="refused in 1"):
        client.submit(refused).result()


APPROVALS = """
import os
from langgraph.graph import START, StateGraph
from titan.integrations.langgraph import durable
from titan.sdk import current

def staging(answers):
    return [*answers, current().wait_signal("review", timeout=60).payload]

def production(answers):
    return staging(answers) if current().number > 1 else os.kill(os.getpid(), 9)

graph = StateGraph(list).add_sequence([staging, production]).add_edge(START, "staging")
current().set_output(durable(graph.compile()).invoke([]))
"""


async def test_a_node_does_not_get_the_signal_of_a_skipped_one(shared: Cluster) -> None:
    run = await shared.client.runs.submit_job(TitanJob("ask", script_content=APPROVALS, retries=1))
    for answer in "yes", "no":
        await shared.client.runs.signal(run, "review", answer)
    assert await run.wait() == "COMPLETED", await run.logs("ask")
    assert await shared.client.jobs.output(run, "ask") == ["yes", "no"]
