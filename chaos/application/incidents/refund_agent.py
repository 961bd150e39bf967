"""Agents ask for a small refund and a large one. The first is approved twice, and the second rejected.

While they wait, they are moved to a new release, which is first replayed against one of their histories.
"""

from typing import Any

from chaos.application.checks import Call
from chaos.application.site import until
from chaos.application.trial import Trial

_REPLAY = "import sys, titan.testing as t; print(*t.replay(sys.argv[1]).steps, sep=',')"
_MODEL, _SMALL_REFUND = 1, 2  # the steps' numbers in the ledger


def happen(trial: Trial) -> None:
    calls = [trial.call("support.settle_complaint") for _ in range(trial.size(short=1, full=20))]
    small = [_request(trial, call, amount=5) for call in trial.submit(calls)]
    trial.maybe_kill()

    reply = _release(trial)
    replayed = trial.titan(calls[0].run, program=("-c", _REPLAY))
    trial.expect(replayed.splitlines()[-1], "model,request approval", what="the replayed steps")
    trial.titan("repair", "--task", "settle_complaint", "--code", ".", "--yes")
    trial.maybe_kill()

    for gate in small:
        trial.client.gates.approve(gate)
    large = [_request(trial, call, amount=5000) for call in calls]
    trial.titan("approve", small[0].run, small[0].id)
    trial.maybe_kill()
    for gate in large:
        trial.client.gates.reject(gate, comment="too much")
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the settled complaints")
    for call in calls:
        steps = {entry.step for entry in trial.ledger.of(call.key)}
        trial.expect(steps, {_MODEL, _SMALL_REFUND, reply}, what=f"the steps of {call.key}")


def _request(trial: Trial, call: Call, *, amount: int) -> Any:
    """Wait until the agent has asked for this refund and has left its process."""

    def look() -> list[Any]:
        gates = trial.client.gates.list(call.run)
        agent = trial.client.jobs.list(call.run)[0]
        return [gate for gate in gates if agent.state == "PENDING" and gate.id in agent.reason]

    (gate,) = until(look, what=f"the request of {call.key}")
    trial.expect(gate.message, f'refund(amount={amount}, order="{call.key}")', what="the request")
    return gate


def _release(trial: Trial) -> int:
    """Give the agent's last step the next number, and return that."""
    file = trial.project / "shop" / "support.py"
    head, _, tail = file.read_text().rpartition("number=")
    number = int(tail.rstrip(")\n")) + 1
    file.write_text(f"{head}number={number})\n")
    trial.restart_shop()
    return number
