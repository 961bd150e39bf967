"""Logs of what cluster version 11 has added and random logs do not reach, for `record.py`."""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from tests.fsm import test_cleanups as cleanups
from tests.fsm import test_dependencies as dependencies
from tests.fsm import test_notice_summaries as summaries
from tests.fsm import test_sleeping as sleeping
from tests.fsm import test_transient as transient
from tests.fsm.driver import MachineDriver, job
from tests.fsm.test_replicas import Fleet
from titan.api.commands import VERSION
from titan.api.jobs import FinishAttempt
from titan.api.runs import CancelRun
from titan.api.services import NotePublishedPorts
from titan.api.transient import ReleaseResults, StoreResult
from titan.api.workers import DescribeWorker
from titan.fsm.machine import Machine
from titan.ids import WorkerId
from titan.limits import UNPACKED_RUNS_MAX
from titan.spec.model import Call
from titan.spec.service import PublishedPort


def logs() -> list[list[bytes]]:
    scenarios: list[Callable[[], MachineDriver]] = [
        _sleeping_service,
        _transient_futures,
        _cleanup,
        _repaired_chain,
        _slow_channel,
    ]
    return [_log_of(scenario()) for scenario in scenarios]


def backlog() -> tuple[list[bytes], int]:
    """Return a log of many detached calls, and a place where some of them are packed."""
    machine, runs = MachineDriver(), []
    for number in range(UNPACKED_RUNS_MAX + 100):
        call = Call("app", "mail", str(number).encode())
        mail = job("mail", argv=(), call=call, delay_ms=60_000 * (number % 2))
        runs.append(machine.submit([mail], name="mail", is_detached=True))
    assert machine.state.backlog.forms
    middle = len(machine.log)
    machine.do(CancelRun(run=runs[-3]))
    machine.wait(60_000)
    for run in runs[-2:]:
        machine.run_job(run, "mail")
    return _log_of(machine), middle


def _log_of(driver: MachineDriver) -> list[bytes]:
    """A helper that has changed the state without a command would record another scenario."""
    again = Machine()
    for index, payload in enumerate(driver.log, start=1):
        again.apply(index, payload)
    assert again.digest == driver.machine.digest
    return driver.log


def _describe(machine: MachineDriver, worker: str) -> None:
    ports = {"ports": (31_000, 31_009), "publish_ports": (8000, 8999)}
    where = {"worker": WorkerId(worker), "host": "10.0.0.1", "machine": f"m-{worker}"}
    machine.do(DescribeWorker(reads=VERSION, **where, **ports))


def _sleeping_service() -> MachineDriver:
    """A service with a published port sleeps and is woken."""
    machine = MachineDriver()
    fleet = Fleet(machine)
    for worker in fleet.workers:
        _describe(machine, worker)
    opened = PublishedPort(host="127.0.0.1", port=8080, is_open=True)
    machine.do(NotePublishedPorts(worker=fleet.workers[0], ports=(opened,)))
    fleet.deploy(sleeping.web(publish=8080), seconds=3)
    machine.do(sleeping.SLEEP)
    machine.do(replace(sleeping.SLEEP, confirmed=sleeping.route(machine).sleep))
    fleet.run(2)
    machine.do(sleeping.WAKE)
    fleet.run(2)
    assert fleet.serving() == ["v1"]
    return machine


def _transient_futures() -> MachineDriver:
    """A dropped result is recomputed and stored for its reader, and then released."""
    case = transient.Case(transient.future_call("a"), transient.call("b", "a", transient=False))
    case.finish("a", transient.value("a"))
    case.finish("b", output=b"1")
    case.drop("a")
    case.machine.do(StoreResult(run=case.run, job="a"))
    case.finish("a", transient.value("a"))
    case.machine.do(ReleaseResults(run=case.run, jobs=("a",)))
    transient.store(case, "a", attempt=case.machine.state.held_results[case.run]["a"].attempt)
    return case.machine


def _cleanup() -> MachineDriver:
    """A suspended task is cancelled, and woken to run its compensation."""
    machine = MachineDriver()
    _describe(machine, machine.join())
    run = machine.submit([job("a")])
    machine.do(cleanups.SUSPEND, attempt=cleanups.renting(machine, run))
    machine.do(CancelRun(run=run, clean_up=True))
    attempt = machine.assign(run, "a")
    for command in cleanups.BEGIN, cleanups.RELEASE:
        machine.do(command, attempt=attempt)
    machine.do(FinishAttempt(attempt=attempt, exit_code=0))
    return machine


def _repaired_chain() -> MachineDriver:
    """The first of two detached calls fails, and both run after their repair."""
    machine = MachineDriver()
    first = dependencies.detached(machine)
    second = dependencies.detached(machine, first)
    dependencies.finish(machine, first, 1)
    for run in first, second:
        dependencies.repair(machine, run)
    dependencies.finish(machine, first, output=b"1")
    dependencies.finish(machine, second)
    return machine


def _slow_channel() -> MachineDriver:
    """A channel falls behind and gets a summary."""
    machine = MachineDriver()
    summaries.listen(machine, failed=0)
    summaries.ended(machine, 20, error="KeyError")
    assert summaries.deliver(machine, each_ms=30_000)[-1].count > 1
    return machine
