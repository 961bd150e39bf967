"""A short simulation on one core. `make sim` runs more seeds, and `make fuzz` more of the breaks."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from tests.sim import __main__ as command
from tests.sim import runner, sometimes
from tests.sim.noticing import NOTICED_BY, is_noticed
from tests.sizes import LONG

ROOT = Path(__file__).resolve().parent.parent.parent


def simulate(*arguments: str, **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "tests.sim", "--at-once", "1", *arguments],
        cwd=ROOT,
        env={**os.environ, **environment},
        capture_output=True,
        text=True,
        check=False,
        timeout=900,
    )


def reports(*arguments: str, **environment: str) -> list[dict[str, Any]]:
    done = simulate("--json", *arguments, **environment)
    assert "tests.sim.calls.Calls" not in done.stderr, "the SDK searches the simulation's source"
    found = [json.loads(line) for line in done.stdout.splitlines() if line.startswith("{")]
    for report in found:
        del report["real_s"]
    return found


@pytest.fixture(scope="module")
def unbroken() -> list[dict[str, Any]]:
    """Lower seeds have no open runs. CI runs them, and more."""
    return reports("--first", "41", "--seeds", "4", "--seconds", "4")


@pytest.mark.timeout(900)
def test_seeds_hold_every_invariant(unbroken) -> None:
    found = {report["seed"]: report["violations"] for report in unbroken}
    assert found == {seed: [] for seed in range(41, 45)}


@pytest.mark.timeout(900)
def test_a_seed_repeats_itself_byte_for_byte_in_another_process(unbroken) -> None:
    # Another start, no seeds before it, and another size of environment: other addresses in memory.
    once = next(one for one in unbroken[1:] if "call in a warm process" in one["happened"])
    seed = ("--first", str(once["seed"]), "--seeds", "1", "--seconds", "4")
    assert reports(*seed, PADDING="x" * 3000) == [once]
    assert len({report["digest"] for report in unbroken}) == len(unbroken)


@pytest.mark.timeout(900)
def test_each_provoked_event_and_its_fault_exist(unbroken) -> None:
    events = {event for listed in sometimes.PROVOKED_BY.values() for event in listed}
    assert events <= {*sometimes.GUARDS, *sometimes.HAPPENED}
    assert set(sometimes.PROVOKED_BY) <= set(unbroken[0]["kinds"])


@pytest.mark.parametrize(("event", "code"), [("slow join", 0), ("future resolved", 1)])
def test_an_event_that_no_seed_shows_fails_the_search(monkeypatch, event: str, code: int) -> None:
    def run_seed(seed: int, *, faults: tuple[str, ...] = (), **_: object) -> runner.Report:
        return runner.Report(
            seed=seed,
            kinds=("add_master",),
            faults={"add_master": 1},
            guards=dict.fromkeys(sometimes.GUARDS, 1),
            happened={name: 1 for name in sometimes.HAPPENED if name != event or faults},
        )

    monkeypatch.setattr(runner, "run_apart", run_seed)
    monkeypatch.setattr(command, "run_many", lambda seeds, **_: map(run_seed, seeds))
    monkeypatch.setattr(sys, "argv", ["sim", "--seeds", "2", "--see-all"])
    monkeypatch.setenv("PYTHONHASHSEED", "0")
    assert command.main() == code


# These test the simulation, not the product. The short list has a check that runs during a seed, and
# one that runs at its end.
TRIED = list(NOTICED_BY) if LONG else ["masters-differ", "lost-futures"]
# Where the search begins. A wrong number costs only time.
FIRST_SEED = {
    "files-once": 2,
    "runs-again": 3,
    "unfenced-writes": 3,
    "crowded-locks": 7,
    "unfenced-commits": 5,
    "unsynced-packs": 3,
    "foreign-dispatch": 3,
    "no-sync": 2,
    "lost-futures": 41,
    "hasty-sleep": 45,
}


@pytest.fixture(scope="module")
def last_violations() -> dict[str, list[str]]:
    """One process tries all breaks, because its start costs as much as a seed."""
    breaks = ",".join(f"{name}@{FIRST_SEED.get(name, 1)}" for name in TRIED)
    found = reports("--break", breaks, "--seeds", "30", "--seconds", "5", "--until-violated")
    return {report["broken"]: report["violations"] for report in found}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", TRIED)
def test_a_product_broken_on_purpose_is_noticed(last_violations, name: str) -> None:
    violations = last_violations[name]
    # A break that merely raises an error would prove nothing about the invariants.
    assert is_noticed(name, violations), violations
