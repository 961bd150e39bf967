"""Tasks that run in a sandbox, through the public API."""

from tests.contract.programs import PYPROJECT, run_main
from tests.exec.engines import needs_bubblewrap

TASKS = """
import os
from titan.sdk import step, task

def load():
    return "model"

@task(cache="1h")
def is_sandboxed():
    return os.getcwd() == "/job/cwd"

@task(isolation="sandbox", network=True, setup=load, retries=1, retry_backoff="10ms")
def work():
    attempt = os.environ["TITAN_ATTEMPT_NUMBER"]
    recorded = step("attempt", lambda: os.environ["TITAN_ATTEMPT_NUMBER"])
    if attempt == "1":
        raise ValueError("once")
    return work.setup_result(), recorded, os.getcwd(), is_sandboxed.submit().result()
"""
MAIN = """
import json
from tasks import is_sandboxed, work

cached = [is_sandboxed.options(isolation=mode).submit().result() for mode in ("sandbox", "process")]
print(json.dumps([cached, work.submit().result()]))
"""


@needs_bubblewrap
async def test_a_sandboxed_task_has_a_setup_steps_nested_calls_and_its_own_cache(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "tasks.py": TASKS, "main.py": MAIN})
    assert outcome.value == [[True, False], ["model", "1", "/job/cwd", False]]
    assert outcome.warnings == []
