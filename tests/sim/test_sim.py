"""A short simulation on one core. `make sim` runs 300 longer seeds, in which every fault must occur."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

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
    lines = simulate("--json", *arguments, **environment).stdout.splitlines()
    found = [json.loads(line) for line in lines if line.startswith("{")]
    for report in found:
        del report["real_s"]
    return found


@pytest.mark.timeout(900)
def test_sixteen_seeds_hold_every_invariant() -> None:
    """Lower seeds have no open runs. CI runs them, and more."""
    done = simulate("--first", "41", "--seeds", "16", "--seconds", "4")
    assert done.returncode == 0, done.stdout[-8000:] + done.stderr[-2000:]
    assert "seeds: 16" in done.stdout


@pytest.mark.timeout(400)
def test_a_seed_repeats_itself_byte_for_byte_in_another_process() -> None:
    once = reports("--first", "42", "--seeds", "3", "--seconds", "4")
    # Another start, other seeds before it, and another size of environment: other addresses in memory.
    again = reports("--first", "41", "--seeds", "4", "--seconds", "4", PADDING="x" * 3000)
    assert len(once) == 3
    assert any("call in a warm process" in report["happened"] for report in once)
    assert again[1:] == once
    assert len({report["digest"] for report in again}) == 4


# The breaks that a few seeds find, and the invariant that notices each; `make mutants` tries all.
NOTICED_BY = {
    "early-answers": "",  # a key, or a run: what somebody asks for first
    "stale-reads": "I1",
    "files-once": "I7",
    "runs-again": "",  # I4, or I3 when both of them commit
    "results-once": "I7",
    "masters-differ": "I8",
    "unfenced-writes": "I4",
    "shared-names": "I12",
    "crowded-locks": "I4",
    "repeated-tokens": "I4",
    "partial-commits": "I3",
    "unfenced-commits": "I4",
    "foreign-dispatch": "I5",
    "stale-results": "I3",
    "no-sync": "",  # which invariant goes first depends on what the power cut took
}


@pytest.fixture(scope="module")
def last_violations() -> dict[str, list[str]]:
    """One process tries all breaks, because its start costs as much as a seed."""
    seeds = ("--first", "1", "--seeds", "30", "--seconds", "5", "--until-violated")
    found = reports("--break", ",".join(NOTICED_BY), *seeds)
    return {report["broken"]: report["violations"] for report in found}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", NOTICED_BY)
def test_a_product_broken_on_purpose_is_noticed(last_violations, name: str) -> None:
    violations = last_violations[name]
    assert any(NOTICED_BY[name] in violation for violation in violations), violations
