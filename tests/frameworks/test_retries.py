"""What a retry or a rerun does with the steps, agent runs and graph calls of earlier attempts."""

from __future__ import annotations

import re

import pytest

from tests.cluster.cluster import titan
from tests.cluster.test_debugging import env_of
from titan.sdk import TitanJob

REPLACED = """
import os
from titan.sdk import current, step

step("same", int, "1"), step("same", int, "2")
step("send", str, current().number)
if current().number == 1:
    step("skipped", bool), os.kill(os.getpid(), 9)
step("same", int, "3")
"""


async def test_a_step_that_would_run_again_with_other_inputs_is_refused_by_name(shared):
    run = await shared.client.runs.submit_job(TitanJob("a", script_content=REPLACED, retries=1))
    assert await run.wait() == "FAILED"
    assert set(re.findall(r"step '(\w+)'", await run.logs("a"))) == {"send"}


CAUGHT = """
import os, sys
from langgraph.func import entrypoint
from titan.integrations.langgraph import durable
from titan.sdk import current

@entrypoint()
def graph(_):
    assert current().number > 1

try:
    durable(graph).invoke(1)
except AssertionError:
    sys.exit(int(os.environ["CODE"]))
"""


@pytest.mark.parametrize("code", ["1", "255"])
async def test_a_retry_gets_past_an_error_with_which_the_script_has_exited(shared, code):
    job = TitanJob("a", script_content=CAUGHT, env={"CODE": code}, retries=3)
    run = await shared.client.runs.submit_job(job)
    assert await run.wait() == "COMPLETED", await run.logs("a")
    assert len((await shared.client.jobs.get("a", run=run)).history) == 2


BATCH = """
from langgraph.graph import StateGraph
from titan.integrations.langgraph import durable

graph = StateGraph(dict).add_node("n", lambda one: {"a": 1 / one["a"]}).set_entry_point("n").compile()
found = durable(graph).batch([{"a": 1}] * 4 + [{"a": 0}] * 24, return_exceptions=True)
assert [*map(type, found)] == [dict] * 4 + [ZeroDivisionError] * 24, found
"""


async def test_equal_calls_can_begin_and_fail_in_several_threads_at_once(shared):
    run = await shared.client.runs.submit_job(
        TitanJob("a", script_content=BATCH, retries=0, timeout=45)
    )
    assert await run.wait() == "COMPLETED", await run.logs("a")


UNLISTED = """
from langgraph.func import entrypoint
from titan.integrations.langgraph import durable
from titan.sdk import current, task

def node(_):
    assert current().number > 1

@task(retries=1, retry_on=[ConnectionError])
def a():
    durable(entrypoint()(node)).invoke(1)
"""


async def test_a_rerun_gets_past_an_error_that_retry_on_does_not_list(shared, tmp_path):
    (tmp_path / "a.py").write_text(UNLISTED)
    (tmp_path / "p.yaml").write_text("jobs: [{id: a, function: 'a.py:a'}]")
    run = await shared.client.runs.submit_yaml(tmp_path / "p.yaml")
    assert await run.wait() == "FAILED"
    await titan("rerun", run.id, env=env_of(shared), cwd=tmp_path)
    assert await run.wait() == "COMPLETED", await run.logs("a")
