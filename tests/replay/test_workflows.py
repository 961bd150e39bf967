"""Ports of public workflows leave the same ledger if they are killed after every step."""

import asyncio
import re
from pathlib import Path
from typing import NamedTuple

import pytest

from titan.sdk import TitanJob

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

WORKFLOWS = Path(__file__).parent / "workflows"
BOOKINGS = ["create flight-1", "create car-2", "create payment-3"]


class Case(NamedTuple):
    command: str
    result: object
    ledger: list[str]
    signal: tuple[str, ...] = ()
    decision: str = ""


CASES = {
    "checkout": Case(
        "checkout.py",
        "paid",
        ["create order-1", "reserve widget", "ask for payment of order-1", "mark order-1 paid"],
        signal=("payment", "paid"),
    ),
    "checkout-unpaid": Case(
        "checkout.py",
        "cancelled",
        [
            *("create order-1", "reserve widget", "ask for payment of order-1"),
            *("release widget", "mark order-1 cancelled"),
        ],
        signal=("payment", "failed"),
    ),
    "transfer": Case(
        "transfer.py bob", "transferred", ["withdraw 250 from ada", "deposit 250 to bob"]
    ),
    "transfer-declined": Case(
        "transfer.py closed", "refunded", ["withdraw 250 from ada", "refund 250 to ada"]
    ),
    "trip": Case(
        "trip.py valid",
        "booked",
        [*BOOKINGS, "charge payment-3", "confirm flight-1", "confirm car-2"],
    ),
    "trip-declined": Case(
        "trip.py blocked",
        "cancelled",
        [*BOOKINGS, "cancel payment-3", "cancel car-2", "cancel flight-1"],
    ),
    "subscription": Case("subscription.py", 30, ["mail welcome", *["charge 10"] * 3, "mail ended"]),
    "expense": Case("expense.py", True, ["create expense-1", "pay expense-1"], decision="approve"),
    "fan-out": Case(
        "fan_out.py",
        10,
        [
            *("split", "fetch tea", "fetch milk", "fetch tea"),
            *("store tea", "store milk", "store tea", "publish 10"),
        ],
    ),
}


def lines_of(ledger):
    """Random IDs are numbered in the order of their first use."""
    numbers = {}

    def numbered(match):
        return str(numbers.setdefault(match[0], len(numbers) + 1))

    return re.sub(r"[0-9a-f]{32}", numbered, ledger.read_text()).splitlines()


async def play(cluster, case, ledger, *, is_killed):
    """Return the workflow's result, its ledger, and how many of its processes were killed."""
    client = cluster.client
    file, *args = case.command.split()
    env = {"LEDGER": str(ledger), "IS_KILLED": int(is_killed)}
    job = TitanJob("main", WORKFLOWS / file, args=args, env=env, retries=8, retry_backoff=0.01)
    run = (await client.runs.submit(ledger.name, [job], project=WORKFLOWS)).id
    if case.signal:
        await client.runs.signal(run, *case.signal)
    if case.decision:
        [gate] = await cluster.wait_until(lambda: client.gates.list(run), bool, timeout_s=120)
        await getattr(client.gates, case.decision)(run, gate.id)
    view = await cluster.wait_over(run, timeout_s=240)
    assert view.state == "COMPLETED", await client.jobs.logs(run, "main")
    kills = sum(one.retries_used for one in await client.jobs.list(run))
    return await client.jobs.output(run, "main"), lines_of(ledger), kills


@pytest.mark.parametrize("name", CASES)
async def test_a_workflow_that_is_killed_after_every_step_leaves_the_same_ledger(
    shared, tmp_path, name
):
    case = CASES[name]
    in_order = sorted if name == "fan-out" else list  # Its children run at once.
    outcomes = await asyncio.gather(
        play(shared, case, tmp_path / "uninterrupted", is_killed=False),
        play(shared, case, tmp_path / "killed", is_killed=True),
    )
    assert [(result, in_order(lines), kills) for result, lines, kills in outcomes] == [
        (case.result, in_order(case.ledger), 0),
        (case.result, in_order(case.ledger), len(case.ledger)),
    ]
