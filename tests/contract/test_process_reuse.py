"""Function processes are kept across calls with changed files, artifacts and steps."""

from tests.contract.programs import PYPROJECT, run_main

TASKS = """
import os
from pathlib import Path
from titan.sdk import task

def load():
    return os.getpid()

@task
def read(name):
    return Path(name).read_text()

@task(setup=load)
def predict(name):
    return predict.setup_result(), read.submit(name).result()

@task(setup=load, artifacts={"out": ["text"]}, retries=1, retry_backoff="10ms", cache="1h")
def write(text):
    with open("text", "x") as file:
        file.write(text)
    assert os.environ["TITAN_ATTEMPT_NUMBER"] == "2"
    return write.setup_result(), read.submit("text").result()
"""
MAIN = """
import json
from pathlib import Path
from tasks import predict, write

predicted = []
for name in "abc":
    Path(name).write_text(name)
    predicted.append(predict.submit(name).result())
print(json.dumps([predicted, [write.submit(text).result() for text in "abc"]]))
"""


async def test_nested_calls_of_a_kept_process_get_its_present_files(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "tasks.py": TASKS, "main.py": MAIN})
    for results in outcome.value:
        assert results == [[results[0][0], text] for text in "abc"]


STEPS = """
import json, os
from unittest import mock
from titan.errors import UserError
from titan.sdk import TitanClient, step, task

def record():
    from titan.sdk.task.steps import GetJobSpec
    with mock.patch("titan.sdk.task.steps.GetJobSpec", wraps=GetJobSpec) as read:
        try:
            value = step("read", os.getenv, "KEPT_STEP_KEY")
        except UserError:
            value = "refused"
    return value, read.called

with TitanClient() as client:
    client.secrets.set("KEPT_STEP_KEY", "not-for-the-record")
    plain, keyed = task(record), task(secrets=["KEPT_STEP_KEY"])(record)
    print(json.dumps([call.submit().result() for call in (plain, keyed, plain)]))
    client.secrets.delete("KEPT_STEP_KEY")
"""


async def test_a_step_reads_its_jobs_spec_only_to_keep_secrets_out(shared, tmp_path):
    outcome = await run_main(shared, tmp_path, {**PYPROJECT, "main.py": STEPS})
    assert outcome.value == [[None, False], ["refused", True], [None, False]]


IMPORTING_SCRIPT = """
import json, helper
from titan.sdk import task

@task(artifacts={"out": ["made"]})
def make():
    open("made", "x").close()
    return helper.PROCESS

print(json.dumps([make.submit().result() for _ in range(3)]))
"""


async def test_the_imports_of_a_script_do_not_replace_a_process_with_artifacts(shared, tmp_path):
    files = {"helper.py": "import os; PROCESS = os.getpid()", "main.py": IMPORTING_SCRIPT}
    outcome = await run_main(shared, tmp_path, PYPROJECT | files)
    assert len(set(outcome.value)) == 1
