"""In edition 3, only a job's declaration decides whether its date and index are in its cache key."""

from __future__ import annotations

import json

import pytest

from tests.fsm.driver import MachineDriver, job
from tests.fsm.test_dated_cache import LOAD, command, runs_on
from tests.fsm.test_inputs import play
from tests.fsm.test_run_dates import by_key_alone, starting
from tests.master.test_bundle_scans import as_zip, scan_bundle
from titan.api.jobs import AssignAttempt
from titan.api.pipelines import SavePipeline
from titan.master.dispatch.orders import run_message

CACHED = {"cache_ms": 10**6, "edition": 3}


@pytest.fixture
def machine():
    driver = MachineDriver()
    driver.join()
    return driver


@pytest.mark.parametrize("text", ["grep a b", "sed a b", "echo $TITAN_RUN_DATE"])
@pytest.mark.parametrize("ignored", [{}, {"cache_ignores": ("date",)}])
def test_the_date_counts_unless_it_is_ignored(machine, monkeypatch, text, ignored):
    by_key_alone(monkeypatch)
    jobs = command("up", "true", edition=3), command("a", text, "up", **CACHED, **ignored)
    machine.do(SavePipeline(name="p", jobs=jobs))
    ran = [runs_on(machine, day) for day in ("2026-12-01", "2026-12-02", "2026-12-02")]
    assert ran == [True, not ignored, False]


def test_an_expression_counts_although_the_date_is_ignored(machine, monkeypatch):
    by_key_alone(monkeypatch)
    machine.do(
        SavePipeline(name="p", jobs=(command("a", LOAD, cache_ignores=("date",), **CACHED),))
    )
    assert [runs_on(machine, day) for day in ("2026-12-01", "2026-12-02")] == [True, True]


def test_a_job_still_receives_the_date_that_its_cache_ignores(machine):
    machine.do(SavePipeline(name="p", jobs=(command("a", "x", cache_ignores=("date",), **CACHED),)))
    run = machine.run(machine.do(starting(machine, "2026-12-01")))
    machine.wait(1)
    machine.do(AssignAttempt(run=run.id, job="a", worker="w1"))
    order = run_message(machine.state, machine.state.attempts[run.jobs["a"].live], epoch=0)
    assert order.env["TITAN_RUN_DATE"] == "2026-12-01"


@pytest.mark.parametrize("text", [b"wc $TITAN_ITEM_TEXT", b"convert $TITAN_ITEM_TEXT"])
@pytest.mark.parametrize("ignored", [{}, {"cache_ignores": ("index",)}])
def test_the_index_counts_unless_it_is_ignored_and_the_project_is_not_searched(
    machine, text, ignored
):
    fields = {"argv": (), "shell": text, **CACHED, **ignored}
    for items in ("bc", "abc"):
        each = job("e", foreach_items=json.dumps(list(items)).encode(), **fields)
        ran = play(machine, machine.submit([each], name="p", bundle="a" * 64))
        assert not machine.state.scans
    assert ran == (["e.0"] if ignored else ["e.0", "e.1", "e.2"])


@pytest.mark.parametrize(
    ("edition", "text", "counts"), [(2, "make", True), (3, "make", False), (3, "x Makefile", True)]
)
def test_the_name_of_a_program_adds_no_file_to_the_key(machine, edition, text, counts):
    cached = command("a", text, cache_ms=10**6, cache_files=("source",), edition=edition)
    machine.submit([cached], bundle="a" * 64)
    machine.wait(1)
    [scan] = machine.state.scans.values()
    projects = (as_zip({"source": "", "Makefile": content}) for content in "ab")
    first, second = (scan_bundle(project, scan.request).files for project in projects)
    assert (first != second) == counts
