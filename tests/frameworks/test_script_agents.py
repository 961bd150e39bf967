"""A task from `submit` may use an agent that its script has as a global."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

AGENTS = """
import enum, json, os
from typing import TypedDict
from langgraph.graph import START, StateGraph
from pydantic import BaseModel
from pydantic_ai import Agent
from pydantic_ai.models.test import TestModel
from titan.integrations.langgraph import durable
from titan.integrations.pydantic_ai import TitanDurability
from titan.sdk import task

CITY = os.environ.get("CITY", "worker")
agent = Agent(TestModel(), capabilities=[TitanDurability()])

class Tone(enum.Enum):
    DRY = 1

class Answer(BaseModel):
    text: str
    tone: Tone

@task
def ask(tone):
    assert tone is Tone.DRY
    return Answer(text=agent.run_sync("where").output, tone=tone)

@agent.tool_plain
def city() -> str:
    return CITY

class State(TypedDict):
    n: int

def increment(state: State):
    return {"n": state["n"] + 1}

graph = durable(StateGraph(State).add_node(increment).add_edge(START, "increment").compile())

@task(cache="1d")
def count(n):
    return graph.invoke({"n": n})["n"]

plain = StateGraph(State).add_node(increment).add_edge(START, "increment").compile()

@task
def copied(n):
    return plain.invoke({"n": n})["n"]

@task
def check(answer):
    return isinstance(answer, Answer) and answer.tone is Tone.DRY

@task
def tones():
    return [Tone.DRY]

if __name__ == "__main__":
    local = ask(Tone.DRY)
    first, later = ask.submit(Tone.DRY), ask.map(tones.submit())
    found = [first.result() == local, later.result() == [local], "caller" in local.text]
    found.append(copied.submit(1).result() == 2)
    print(json.dumps([found, check.map([first, later[0]]).result(), count.map([1, 2]).result()]))
"""
CHANGED = """
import json, os, sqlite3, threading
from titan.sdk import task

SIZE = int(os.environ.get("SIZE", 1))
slots = threading.Semaphore(SIZE)
db = sqlite3.connect(":memory:")
lock = threading.Lock()
inline = threading.Semaphore(int(os.environ.get("SIZE", 1)))

def make():
    return threading.Semaphore(int(os.getenv("SIZE", 1)))

built = make()

@task
def sized_inline():
    return inline._value

@task
def sized_by_helper():
    return built._value

@task
def sized():
    return slots._value

@task
def tables():
    return db.execute("select name from sqlite_master").fetchall()

@task
def locked():
    return lock.locked()

def fill():
    db.execute("create table rows (a)")

def outcome(call):
    try:
        return call().result()
    except Exception as error:
        return type(error).__name__

early = os.environ.get("SIZE") and outcome(locked.submit)
if __name__ == "__main__":
    fill()
    same = sized_inline.options(env={"SIZE": "2"})
    calls = (sized.submit, tables.submit, locked.submit, sized_inline.submit, sized_by_helper.submit)
    print(json.dumps([early, *map(outcome, (*calls, same.submit))]))
"""


def output_of(script, cluster, folder):
    (folder / "go.py").write_text(script)
    env = os.environ | {"TITAN_MASTERS": cluster.addresses[0], "CITY": "caller", "SIZE": "2"}
    words = [sys.executable, "go.py"]
    done = subprocess.run(words, cwd=folder, env=env, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout.splitlines()[-1])


def test_workers_import_a_script_for_its_agents(shared, tmp_path):
    assert output_of(AGENTS, shared, tmp_path) == [[True] * 4, [True, True], [2, 3]]


def test_a_call_fails_if_the_import_would_make_something_else(shared, tmp_path):
    found = output_of(CHANGED, shared, tmp_path)
    assert found == [
        "CannotTravel",
        "UserError",
        "CannotTravel",
        False,
        "UserError",
        "UserError",
        2,
    ]


REMEMBERING = """
import json
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from titan.sdk import task

builder = StateGraph(dict).add_node("same", lambda state: state).add_edge(START, "same")
graph = builder.compile(InMemorySaver())

@task
def chat():
    return graph.invoke({}, {"configurable": {"thread_id": "1"}})

if __name__ == "__main__":
    try:
        chat.submit()
    except TypeError as error:
        print(json.dumps([type(error).__name__, "memory" in str(error)]))
"""


def test_a_graph_is_refused_if_calls_would_not_share_its_memory(shared, tmp_path):
    assert output_of(REMEMBERING, shared, tmp_path) == ["CannotTravel", True]


ENGINE = """
from sqlalchemy import create_engine, text
from titan.sdk import task

engine = create_engine("sqlite://")

@task
def double(number):
    with engine.connect() as connection:
        return connection.scalar(text("select 2 * :number"), {"number": number})

if __name__ == "__main__":
    with engine.connect() as connection:
        numbers = connection.scalars(text("select 1 union select 2")).all()
    print(double.map(numbers).result())
"""


def test_a_script_may_use_the_engine_that_its_tasks_use(shared, tmp_path):
    assert output_of(ENGINE, shared, tmp_path) == [2, 4]
