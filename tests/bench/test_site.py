"""No step of a query or a leader service grows with the number of runs, apart from those listed here.

Queries and services are found automatically, so a new pass over all runs fails this test.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
import types
from functools import partial
from types import SimpleNamespace

import msgspec
import pytest

from bench.titan.site import Site, open_site
from titan import limits
from titan.api.runs import CancelRun
from titan.errors import NotFound, UserError
from titan.fsm import views
from titan.fsm.namespaces.reading import seen_from
from titan.ids import run_id_of
from titan.master.history.reading import Reading
from titan.master.http.activity import ActivityQuery, get_activity
from titan.security.permissions import EVERYBODY
from titan.wire.messages import Read

# These still read every run in one step. A `Scan` (`titan/fsm/activity/scan.py`) would divide them.
KNOWN_SCANS = {
    "CountDead", "GetGate", "GetPipelineHistory", "GetService", "GetServiceStatus", "ListDead",
    "ListDeadlocks", "ListGates", "ListNamespaces", "ListOwned", "ListServiceRevisions",
    "ListServices", "MatchName", "SearchRuns",
}  # fmt: skip
ARGUMENTS = {"run": run_id_of(1), "job": "a", "name": "task0", "limit": 5, "step_ms": 2**50}


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "RUNS_PER_TURN", 20)
    async with open_site(tmp_path, namespaces=2) as opened:
        await opened.add_pipelines(range(2))
        await opened.add_runs(range(100), sizes=1)
        yield opened


@types.coroutine
def longest_step(work):
    """Await the coroutine, and return the most lines that it executed between two waits."""
    steps, before = [], sys.gettrace()

    def count(_frame, _event, _argument):
        steps[-1] += 1
        return count

    with contextlib.suppress(StopIteration, NotFound, UserError):
        while True:
            steps.append(0)
            sys.settrace(count)
            try:
                awaited = work.send(None)
            finally:
                sys.settrace(before)
            yield awaited
    return max(steps)


def example(kind):
    """Return a query whose required fields are empty, or name something that exists."""
    fields = {}
    for field in msgspec.structs.fields(kind):
        if field.name in ARGUMENTS and (field.required or field.name == "limit"):
            fields[field.name] = ARGUMENTS[field.name]
        elif field.required:
            empty = getattr(field.type, "__supertype__", field.type)
            fields[field.name] = example(empty) if hasattr(empty, "__struct_fields__") else empty()
    return kind(**fields)


async def longest_steps(site: Site) -> dict[str, int]:
    master = site.master
    works = {
        kind.__name__: partial(master.reads._answer, example(kind), Read(query=b""), age_ms=0)
        for kind in views._READERS
    }
    works |= {
        type(service).__name__: service.tick for service in master._leader_services(site.term)
    }
    works["GetAttention"] = partial(site.term.look_at_attention, ("default", "team1"))
    works["/metrics"] = partial(master.make_http()._operations._of_cluster, EVERYBODY)
    return {name: await longest_step(work()) for name, work in works.items()}


async def test_no_new_step_grows_with_the_runs(site):
    await longest_steps(site)  # fills caches
    small = await longest_steps(site)
    await site.add_runs(range(100, 900), sizes=1)
    large = await longest_steps(site)
    growth = {name: large[name] - small[name] for name in large}
    scans = {name for name, lines in growth.items() if lines >= 800}
    assert scans == KNOWN_SCANS, str({name: growth[name] for name in scans ^ KNOWN_SCANS})


@pytest.mark.parametrize("namespace", ["default", "team1"])
async def test_answers_in_slices_equal_those_of_one_step(site, namespace):
    await site.add_workers(2)
    await site.end_jobs(3)
    await site.commit((number, CancelRun(run=run_id_of(number + 1))) for number in range(90, 95))
    for kind in views.SCANS:
        sliced = await Reading(site.master.history, namespace).answer(example(kind))
        assert sliced == views.read(seen_from(site.term.state, namespace), example(kind))


async def test_dashboards_share_an_answer_only_within_their_namespace(site, monkeypatch):
    monkeypatch.setattr(limits, "FRESH_ANSWER_ROWS_MAX", 10)
    monkeypatch.setattr(limits, "SHARED_ANSWER_S", 3600)
    api = site.master.make_http()._api

    def ask(namespace, **query):
        call = SimpleNamespace(query=ActivityQuery(**query))
        return get_activity(api.inside(namespace, by=EVERYBODY), call)

    first, *others = await asyncio.gather(*(ask("default") for _ in range(20)))
    assert all(answer is first for answer in others)
    await site.add_runs(range(100, 103), sizes=1)
    assert (await ask("default")).live_total == 50
    assert (await ask("default", consistent=True)).live_total == 52
    monkeypatch.setattr(limits, "SHARED_ANSWER_S", 0)
    assert (await ask("team1")).live_total == 51
    await site.add_runs(range(103, 104), sizes=1)
    assert (await ask("team1")).live_total == 52
