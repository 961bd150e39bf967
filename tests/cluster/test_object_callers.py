"""A task that has called an object with `state` replays, so that no retry changes the object twice."""

import pytest

from tests.contract.programs import PYPROJECT, run_main

pytestmark = pytest.mark.cluster

LEDGER = """
import json, os, time
from titan.sdk import TitanClient, current, task

@task(state=["entries"])
class Ledger:
    def __init__(self):
        self.entries = []

    def add(self, entry):
        self.entries.append(entry)
        return len(self.entries)

    def add_late(self, entry, caller):
        with TitanClient() as client:
            while client.jobs.get(caller, run=os.environ["TITAN_RUN_ID"]).attempts < 2:
                time.sleep(0.05)
        return self.add(entry)

    def read(self):
        return self.entries

def ledger(key):
    return Ledger.options(key=key).bind()
"""
RETRIED = """
@task
def below(book):
    return book.add("a")

@task(retries=0)
def flaky(book):
    assert current().number > 1

@task
def letters():
    return ["a", "b"]

@task(retries=1, retry_backoff=0.01)
def caller(how):
    book, is_first = ledger(how), current().number == 1
    if how == "in_flight":
        late = book.add_late.submit("a", os.environ["TITAN_JOB_ID"])
        with TitanClient() as client:
            while is_first and not client.objects.list(search="in_flight"):
                time.sleep(0.05)
        found = os._exit(1) if is_first else late.result()
    elif how == "nested":
        found = below.submit(book).result()
    elif how == "mapped":
        found = book.add.map(letters.submit()).result()
    elif how == "detached":
        found = book.add.options(detach=True, idempotency_key=how).submit("a").result()
    elif how == "differs":
        found = book.add(current().number)
    elif how == "behind_failure":
        failing = flaky.submit(book)
        if not is_first:
            failing.result()
        found = book.add("a")
        failing.result()
    else:
        found = [book.add("a"), book.add.submit("a").result()]
    if is_first:
        os._exit(1) if how == "killed" else 1 / 0
    return [found, book.add("z")]

if __name__ == "__main__":
    calls = {how: caller.submit(how) for how in WAYS}
    ends = {how: one.exception() or one.result() for how, one in calls.items()}
    ends = {how: "refused" if "cannot be replayed" in str(one) else one for how, one in ends.items()}
    print(json.dumps({how: [ledger(how).read(), ends[how]] for how in WAYS}, default=repr))
"""
EXPECTED = {
    "raised": [["a", "a", "z"], [[1, 2], 3]],
    "killed": [["a", "a", "z"], [[1, 2], 3]],
    "in_flight": [["a", "z"], [1, 2]],
    "nested": [["a", "z"], [1, 2]],
    "mapped": [["a", "b", "z"], [[1, 2], 3]],
    "detached": [["a", "z"], [1, 2]],
    "behind_failure": [["a", "z"], [1, 2]],
    "differs": [[1], "refused"],
}


async def test_a_retried_caller_changes_an_object_once(shared, tmp_path):
    main = f"WAYS = {[*EXPECTED]}\n{LEDGER}{RETRIED}"
    found = await run_main(shared, tmp_path, PYPROJECT | {"main.py": main})
    assert found.value == EXPECTED
    assert "repeated_call" not in found.warnings


async def test_equal_calls_of_a_program_all_count_without_a_warning(shared, tmp_path):
    main = LEDGER + "print([one.result() for one in [ledger(1).add.submit(1) for _ in range(3)]])"
    found = await run_main(shared, tmp_path, PYPROJECT | {"main.py": main})
    assert (found.value, found.warnings) == ([1, 2, 3], [])
