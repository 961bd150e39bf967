"""Packed calls: a machine that packs shows exactly what one shows that does not."""

from __future__ import annotations

import gc
import random
import sys
import tracemalloc
from collections.abc import Iterator
from typing import Any

import pytest

from tests.fsm import logs
from tests.fsm.driver import MachineDriver, job
from tests.fsm.invariants import validate
from tests.sizes import LONG
from titan import limits
from titan.api import activity, calls, code, jobs, mutations, names, repairs, runs, security, tasks
from titan.api.base import Query
from titan.api.cluster import AdvanceTime
from titan.api.commands import ENTRY_FORMAT, Entry, Proposal, encode_entry
from titan.api.namespaces import ListNamespaces
from titan.errors import TitanError
from titan.fsm.files.blob_refs import all_references
from titan.fsm.kernel import timers
from titan.fsm.kernel.events import CallRepacked, TimerSet
from titan.fsm.machine import Machine
from titan.fsm.namespaces.reading import seen_from
from titan.fsm.queries.views import read
from titan.fsm.state import lines
from titan.fsm.state.model import TABLES, State
from titan.fsm.state.packed import packed
from titan.ids import Digest, RunId
from titan.spec.model import Call

NEVER = 1 << 40


def queries(state: State, dice: random.Random) -> Iterator[Query]:
    yield from (tasks.ListTasks(), tasks.GetTask(name="mail"), activity.ListDetachedTasks())
    yield from (runs.ListRuns(limit=20), runs.ListRuns(labels=("team=data",)), ListNamespaces())
    yield from (activity.SearchRuns(state="PENDING"), activity.GetActivity(since_ms=0))
    yield from (activity.ListPipelineSummaries(), activity.GetPipelineHistory(name="mail"))
    yield from (names.MatchName(text="mail"), security.ListOwned(name="bob"))
    for phase in ("waiting", "delayed", "retrying"):
        yield repairs.PlanRepair(repair=repairs.Repair(task="mail", calls=phase, action="cancel"))
    yield repairs.PlanRepair(repair=repairs.Repair(task="test", code="."))
    yield from (activity.GetPipelineHistory(name="ask"), runs.ListRuns(name="ask"))
    for name in dice.sample(list(state.runs), min(4, len(state.runs))):
        first = next(iter(state.runs[name].jobs))
        yield from (runs.GetRun(run=name), jobs.ListJobs(run=name), calls.GetCall(run=name))
        yield from (jobs.GetJob(run=name, job=first), jobs.GetJobSpec(run=name, job=first))
        yield from (mutations.GetGraph(run=name), code.GetCode(run=name))


def answer(state: State, query: Query, namespace: str) -> object:
    try:
        return read(seen_from(state, namespace), query)
    except TitanError as error:
        return error.code, str(error)


def compare(plain: State, packing: State, dice: random.Random) -> None:
    validate(packing)
    assert list(packing.runs) == list(plain.runs)
    for table in TABLES.keys() - {"timers"}:
        assert getattr(packing, table) == getattr(plain, table), table
    assert all_references(packing) == plain.blob_refs
    namespace = dice.choice(["", *plain.namespaces])
    for query in queries(seen_from(plain, namespace), dice):
        assert answer(packing, query, namespace) == answer(plain, query, namespace), query


@pytest.mark.parametrize("seed", range(200 if LONG else 3))
def test_packing_changes_nothing_that_is_visible(seed: int, monkeypatch) -> None:
    monkeypatch.setattr(lines, "_CHUNK_ROWS", 2)
    monkeypatch.setattr(limits, "PACKED_FORMS_MAX", 12 if seed % 4 == 3 else 1000)
    plain, packing, dice = Machine(), Machine(), random.Random(seed)
    most = held = 0
    frozen = frozen_at = None
    for index, entry in enumerate(logs.encoded(logs.backlog_log(seed, length=250)), start=1):
        seen = []
        for machine, threshold in ((plain, NEVER), (packing, 3)):
            monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", threshold)
            result = machine.apply(index, entry)
            told = [one for one in result.events if type(one) not in (CallRepacked, TimerSet)]
            seen.append((result.outcomes, told, machine.digest))
            if index % 7 == 0:
                timers.sweep(machine.state)
        assert seen[0] == seen[1]
        assert packing.state.next_due_ms == plain.state.next_due_ms
        most = max(most, sum(len(form.calls) for form in packing.state.backlog.forms.values()))
        held = max(held, len(packing.state.backlog.timed))
        if index % 25 == 0:
            compare(plain.state, packing.state, dice)
        if index % 60 == 0:
            packing.restore(packing.freeze())
            frozen, frozen_at = packing.freeze().at_once(), Machine()
            frozen_at.restore(plain.freeze())
        elif index % 60 == 30 and frozen and frozen_at:  # Entries have been applied meanwhile.
            (copy := Machine()).restore(frozen)
            compare(frozen_at.state, copy.state, dice)
    assert not plain.state.backlog.forms
    assert most >= 5
    assert held


def submit_calls(machine: Machine, count: int, **fields: Any) -> None:
    """Submit calls in entries of 50, without the checks of the driver."""
    state = machine.state
    for first in range(len(state.runs), len(state.runs) + count, 50):
        proposals = [
            Proposal(
                runs.SubmitRun(
                    run=RunId(f"r-{number:020d}"),
                    name="mail",
                    jobs=(
                        job("mail", argv=(), call=Call("app", "mail", b"%d" % number), **fields),
                    ),
                    bundle=Digest("ab" * 32),
                    is_detached=True,
                )
            )
            for number in range(first, first + 50)
        ]
        entry = Entry(ENTRY_FORMAT, 1, state.now_ms + 1, tuple(proposals))
        machine.apply(state.index + 1, encode_entry(entry))


@pytest.mark.parametrize("delay_ms", [0, 3_600_000])
def test_a_waiting_call_takes_less_than_500_bytes(delay_ms: int, monkeypatch) -> None:
    monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", 0)
    machine = MachineDriver().machine
    submit_calls(machine, 100, delay_ms=delay_ms)
    tracemalloc.start()
    try:
        submit_calls(machine, 500, delay_ms=delay_ms)
        timers.sweep(machine.state)
        gc.collect()  # It empties the free lists.
        size = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert size / 500 < 500


def test_nothing_is_packed_in_a_short_queue_or_an_older_cluster(monkeypatch) -> None:
    short, older = MachineDriver().machine, MachineDriver(version=10).machine
    submit_calls(short, 100)
    monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", 0)
    submit_calls(older, 100)
    for machine in (short, older):
        assert machine.state.backlog.whole is None
        assert not any(map(packed, machine.state.runs.values()))


def test_delayed_calls_leave_the_heap_of_timers_and_stay_packed_when_they_are_due(
    machine: MachineDriver, monkeypatch
) -> None:
    monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", 0)
    monkeypatch.setattr(timers, "_SWEEP_MIN", 64)
    machine.state.timers_sweep_at = 64
    submit_calls(machine.machine, 400, delay_ms=1000)
    assert len(machine.state.timers) < 200
    machine.now_ms += 2000
    while (machine.state.next_due_ms or NEVER << 4) <= machine.now_ms:
        machine.do(AdvanceTime())
    (form,) = machine.state.backlog.forms.values()
    assert len(form.ready) == 400


def test_a_snapshot_frees_the_calls_of_the_state_that_it_replaces(monkeypatch) -> None:
    monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", 0)
    submit_calls(machine := MachineDriver().machine, 100)
    (form,) = machine.state.backlog.forms.values()
    machine.restore(machine.freeze())
    gc.collect()
    unshared = object()
    assert sys.getrefcount(form) == sys.getrefcount(unshared)


def test_a_reader_cannot_change_a_packed_call(machine: MachineDriver, monkeypatch) -> None:
    monkeypatch.setattr(limits, "UNPACKED_RUNS_MAX", 0)
    submit_calls(machine.machine, 100)
    with pytest.raises(AttributeError):
        next(reversed(machine.state.runs.values())).cancelled = True
