"""`titan top`: what fits on a small screen, what keys do, and what a pipe gets."""

from __future__ import annotations

import asyncio

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.fleet import Depth, FleetStatus, Queues, WorkerHealth
from titan.cli.display.screen import keys_in
from titan.cli.monitor.top_pages import Choice, page
from titan.cli.text import columns_of
from titan.fsm.queries import overview
from titan.fsm.queries.views import run_view
from titan.ids import RunId, WorkerId
from titan.master.leader.fleet_status import _overview

WAITS = Depth(requirement=("GPU",), jobs=3, code="capability", text="no worker offers GPU")


def fleet(*, opened: str = "") -> FleetStatus:
    """Nine runs, of which the oldest still goes on, and 21 workers."""
    machine = MachineDriver()
    for number in range(20):
        machine.join(f"w{number:02}", name=f"worker-{number}", slots=2)
    first = machine.submit(
        [job("a-name-that-is-much-too-long-for-any-column-of-a-table"), job("b")]
    )
    machine.assign(first, "b", "w07")
    for number in range(8):
        run = machine.submit([job(f"j{number}", retries=0)])
        machine.run_job(run, f"j{number}", exit_code=number % 2)
    whole = asyncio.run(_overview(machine.state, "default"))
    if opened:
        about = run_view(machine.state, machine.state.runs[RunId(opened)])
        whole = whole.__class__(
            **{name: getattr(whole, name) for name in whole.__struct_fields__}
            | {"run": about, "jobs": overview.jobs_of(machine.state, about.id)}
        )
    health = WorkerHealth(
        worker=WorkerId("w07"), last_seen_ms=1, load_milli=1500, memory_free_mb=9, disk_free_mb=7
    )
    waiting = Queues(
        ready=4, requirements=(WAITS,), others=1, held=2, unpaid=0, waiting=0, placed=1
    )
    return FleetStatus(
        leader="10.0.0.1:9090", now_ms=1, workers=(health,), queues=waiting, overview=whole
    )


def text(seen: FleetStatus, choice: Choice, **size: int) -> list[str]:
    return ["".join(piece.text for piece in line) for line in page(seen, choice, **size)]


@pytest.mark.parametrize(("width", "height"), [(80, 24), (40, 10), (200, 60), (10, 3)])
def test_a_page_has_the_size_of_the_screen(width: int, height: int) -> None:
    first = f"r-{1:020d}"
    for choice in (Choice(), Choice(run=first, is_open=True)):
        lines = text(fleet(opened=first), choice, width=width, height=height)
        assert len(lines) == height
        assert max(map(columns_of, lines)) <= width


def test_a_small_screen_shows_what_goes_on_and_who_does_it() -> None:
    lines = text(fleet(), Choice(), width=80, height=24)
    assert "10.0.0.1:9090  21 workers  1 of 41 slots busy" in lines[0]
    assert "3 GPU: no worker offers GPU" in lines[3]
    row = next(line for line in lines if line.startswith("›"))
    assert row.split()[1:4] == [f"r-{1:020d}", "test", "RUNNING"]  # though it is the oldest
    assert "worker-7" in next(line for line in lines if "online" in line)  # the busiest
    assert "q quit" in lines[-1]


def test_keys_choose_a_run_open_it_and_sort() -> None:
    seen, choice = fleet(), Choice()
    text(seen, choice, width=80, height=24)
    for key in keys_in("\x1b[B" + "j" + "\x1b[A"):
        choice.press(key, seen.overview)
    assert choice.run == f"r-{9:020d}"
    for key in keys_in("ss\r"):
        choice.press(key, seen.overview)
    assert choice.is_open
    assert "by failed jobs" in text(seen, Choice(run_order=2), width=80, height=24)[4]
    choice.press(*keys_in("\x1b"), seen.overview)
    assert not choice.is_open


def test_an_open_run_shows_first_what_runs() -> None:
    first = f"r-{1:020d}"
    lines = text(fleet(opened=first), Choice(run=first, is_open=True), width=80, height=24)
    assert first in lines[0]
    assert lines[4].split()[:3] == ["b", "RUNNING", "worker-7"]


def test_a_pipe_gets_everything_once() -> None:
    lines = text(fleet(), Choice())
    assert sum("online" in line for line in lines) == 21
    assert not any("quit" in line for line in lines)


def test_of_a_large_run_only_what_runs_is_looked_at() -> None:
    machine = MachineDriver()
    run = machine.submit([job(f"j{number}") for number in range(2_001)])
    machine.assign(run, "j2000")
    assert [one.id for one in overview.jobs_of(machine.state, run)] == ["j2000"]
