"""A model is loaded once although its caller writes files and its calls have artifacts."""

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
