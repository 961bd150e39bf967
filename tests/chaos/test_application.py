"""The short form of the scenario `application`, and its checks with ledgers that break them."""

import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import pytest

from bench.program import end
from chaos.application.checks import Call, check_calls, check_counts
from chaos.application.ledger import Entry
from tests.exec.other_users import why_no_job_users

TASK = "orders.place_order"


def entry(**fields):
    return Entry(TASK, "k", **{"receipt": 1, **fields})


def call(state="COMPLETED", **fields):
    return Call(TASK, "k", state=state, result=1, **fields)


@pytest.mark.parametrize(
    ("made", "entries", "broken"),
    [
        (call(), [entry()], []),
        (call(), [], ["outcome"]),
        (call(), [entry(receipt=2)], ["outcome"]),
        (call(inputs=[call()]), [entry(inputs=[5])], ["outcome"]),
        (call(""), [entry()], ["outcome"]),
        (call("FAILED"), [entry(receipt=0)], []),
        (call("FAILED"), [entry()], ["outcome"]),
        (call("FAILED", inputs=[call("FAILED")]), [], []),
        (call("CANCELLED"), [], ["outcome"]),
        (call("CANCELLED", is_cancelled=True), [], []),
        (call(), [entry(step=2, attempt=1), entry(step=2, attempt=2)], []),
        (call(), [entry(step=2, attempt=1), entry(step=1, attempt=2)], ["steps"]),
        (call(), [entry(secrets={"MAIL_KEY": "x"})], ["secrets"]),
    ],
)
def test_a_call_must_end_as_the_ledger_says(made, entries, broken):
    assert [one.check for one in check_calls([made], entries)] == broken


@pytest.mark.parametrize(("shown", "violations"), [(0, 1), (1, 0), (2, 1)])
def test_the_counts_must_be_those_of_the_driver(shown, violations):
    counts = Counter({("place_order", "COMPLETED"): shown})
    assert len(list(check_counts([call()], counts))) == violations


@pytest.mark.cluster
@pytest.mark.timeout(900)
@pytest.mark.skipif(bool(why_no_job_users()), reason=why_no_job_users())
def test_the_shop_lives_through_every_incident():
    with tempfile.TemporaryDirectory() as name:  # Other users cannot enter pytest's own folders.
        Path(name).chmod(0o755)
        words = [sys.executable, "-m", "chaos", "application", "--short", "--out", name]
        scenario = subprocess.Popen(words, cwd=Path(__file__).parents[2])
        try:
            assert scenario.wait() == 0
        finally:
            end(scenario, patience_s=120)
            for log in sorted(Path(name).glob("*.log")):
                sys.stderr.write(f"--- {log.name}\n{log.read_text()[-2000:]}")
