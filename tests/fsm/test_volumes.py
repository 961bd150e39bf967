"""Volumes keep their invariants in random logs. Scenarios are in `tests/sched/test_volumes.py`."""

from tests.fsm.invariants import validate
from tests.fsm.logs import encoded
from tests.fsm.volume_logs import volume_log
from tests.golden.replay import took_effect
from titan.api.commands import KINDS
from titan.fsm.machine import Machine


def check(seed: int) -> set[type]:
    log, machine = encoded(volume_log(seed)), Machine()
    for index, entry in enumerate(log, 1):
        machine.apply(index, entry)
        validate(machine.state)
    restored = Machine()
    restored.restore(machine.freeze())
    assert restored.state == machine.state
    return took_effect(log)


def test_one_writer_on_the_right_worker_whatever_happens() -> None:
    seen = set().union(*map(check, (1, 2, 3)))
    assert {kind for kind in KINDS if kind.__module__ == "titan.api.volumes"} <= seen
