"""A task replays once a call below it has recorded a step, so that no retry repeats that step."""

import pytest

from tests.contract.programs import PYPROJECT, run_main

pytestmark = pytest.mark.cluster

MAIN = """
import json, os, time
from pathlib import Path
from titan.sdk import TitanClient, current, step, task

def note(at, what):
    with open(at, "a") as out:
        out.write(what + " ")
    return Path(at).read_text().split().count(what)

@task
def fetch(at):
    return at

@task
def report(at, what):
    note(at, what)

@task(retries=0)
def pay(at, fails=True, salt=0):
    step("charge", note, at, "charge")
    assert not fails or note(at + ".tries", "try") > 1
    step("ship", note, at, "ship")

@task
def pay_late(at, parent):
    note(at + ".tries", "try")
    with TitanClient() as client:
        while client.jobs.get(parent, run=os.environ["TITAN_RUN_ID"]).attempts < 2:
            time.sleep(0.05)
    step("charge", note, at, "charge")

@task(retries=0)
def pay_below(at):
    pay.submit(fetch.submit(at)).result()

def pay_chained(at):
    pay.submit(fetch.submit(at)).result()

@task(retries=1, retry_backoff=0.01)
def order(at, how):
    if how == "chained":
        pay_chained(at)
    elif how == "nested":
        pay_below.submit(at).result()
    elif how == "batch":
        pay.map([at, at + "2"], [False, True]).result()
    elif how == "differs":
        pay.submit(at, salt=current().number).result()
    elif how == "in_step":
        step("all", pay_chained, at)
    elif how == "late":
        paid = pay_late.submit(at, os.environ["TITAN_JOB_ID"])
        while current().number == 1:
            os._exit(1) if Path(at + ".tries").exists() else time.sleep(0.05)
        paid.result()
    elif how == "own_error":
        pay.submit(at, False).result()
        try:
            assert current().number > 1
        except AssertionError:
            report.submit(at, "refund").result()
            raise
        report.submit(at, "thanks").result()
    else:
        try:
            pay.submit(at).result()
        except AssertionError:
            (report.options(after=[]) if how == "alert" else report).submit(at, how).result()
            raise

if __name__ == "__main__":
    orders = {how: order.submit(FOLDER + "/" + how, how) for how in WAYS}
    ends = {how: one.exception() for how, one in orders.items()}
    ends = {how: one and ("cannot be replayed" in str(one) or repr(one)) for how, one in ends.items()}
    print(json.dumps({how: [Path(FOLDER, how).read_text().strip(), ends[how]] for how in WAYS}))
"""

REFUSED = True
EXPECTED = {
    "chained": ["charge ship", None],
    "nested": ["charge ship", None],
    "batch": ["charge ship", None],
    "alert": ["charge alert ship", None],
    "refund": ["charge refund", "AssertionError()"],
    "own_error": ["charge ship refund", REFUSED],
    "late": ["charge", REFUSED],
    "differs": ["charge", REFUSED],
    "in_step": ["charge ship", None],
}


async def test_a_retried_parent_charges_once(shared, tmp_path):
    project = tmp_path / "project"
    project.mkdir()
    main = f"FOLDER, WAYS = {str(tmp_path)!r}, {[*EXPECTED]}\n{MAIN}"
    assert (await run_main(shared, project, PYPROJECT | {"main.py": main})).value == EXPECTED
