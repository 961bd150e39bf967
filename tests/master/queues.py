"""Detached calls on a replica with a real archive."""

from __future__ import annotations

from typing import Any

import msgspec

from tests.fsm.driver import MachineDriver, job
from titan.ids import RunId
from titan.spec.call_marks import RAISED


def queued(
    machine: MachineDriver, count: int = 1, name: str = "mail", **fields: Any
) -> list[RunId]:
    """Submit calls a millisecond apart. `options` has the fields of their job."""
    spec, calls = job("call", **{"retries": 0} | fields.pop("options", {})), []
    for _ in range(count):
        machine.now_ms += 1
        calls.append(machine.submit([spec], name=name, is_detached=True, **fields))
    return calls


def ended(machine: MachineDriver, count: int = 1, *, error: str = "", **fields: Any) -> list[RunId]:
    """Submit calls and run them once. `error` is an exception and its place: `KeyError a.py:1`."""
    kind, _, place = error.partition(" ")
    raised = RAISED + msgspec.msgpack.encode({"classes": [["builtins", kind]], "place": place})
    calls = queued(machine, count, **fields)
    for call in calls:
        machine.now_ms += 1
        machine.run_job(call, "call", int(bool(error)), output=raised if error else b"")
    return calls
