"""A secret in a step's error or arguments does not keep a task from replaying."""

import pytest

from tests.cluster.cluster import titan

pytestmark = pytest.mark.cluster

BOOKING = """
import os, sys
from pathlib import Path
from titan.sdk import current, step

def note(text, headers=None):
    with Path(sys.argv[1]).open("a") as ledger:
        ledger.write(text + " ")

def hotel(headers):
    error = ConnectionError("503")
    error.headers = headers  # as in the errors of requests and httpx
    raise error

def refund(amount):
    note(f"refunded-{amount + 0}")

headers = {"Authorization": f"Bearer {os.environ['PAY']}"}
step("charge", note, "charged", headers)
try:
    step("hotel", hotel, headers)
except ConnectionError as error:
    note("own" if error.headers == headers else error.headers["Authorization"].split()[1])
    step("refund", undoes="charge")(refund, AMOUNT)
    assert current().number > 2
"""


async def test_a_refund_is_corrected_after_the_secret_was_replaced(shared, tmp_path):
    project, ledger = tmp_path / "project", tmp_path / "ledger"
    how = {"env": {"TITAN_MASTERS": shared.addresses[0]}, "cwd": project}
    project.mkdir()
    await shared.client.secrets.set("PAY", "first-key")
    (project / "book.py").write_text(BOOKING.replace("AMOUNT", "'100'"))
    code, _, _ = await titan(
        "run", "--name", "book", "--secret", "PAY", "book.py", str(ledger), **how
    )
    assert (code, ledger.read_text()) == (1, "charged own ")

    await shared.client.secrets.set("PAY", "the-second-key")
    (project / "book.py").write_text(BOOKING.replace("AMOUNT", "100"))
    codes = [(await titan("rerun", "book", "--code", ".", "-f", **how))[0] for _ in range(2)]
    assert (codes, ledger.read_text()) == ([1, 0], "charged own ********* refunded-100 ********* ")
