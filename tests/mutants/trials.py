"""Runs the tests of a fault without it and with it, and decides whether they have caught it."""

from __future__ import annotations

import contextlib
import enum
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from importlib.util import cache_from_source
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.mutants.table import Fault


class Verdict(enum.StrEnum):
    CAUGHT = "caught"
    SURVIVED = "SURVIVED"
    INCONCLUSIVE = "INCONCLUSIVE"  # With the fault, a test was skipped or could not run.
    BAD_BASELINE = "BAD BASELINE"  # Without the fault, a test does not pass.
    STALE = "STALE"  # The row does not fit the source.


class Session(NamedTuple):
    """The result of one pytest process."""

    exit_code: int
    outcomes: list[tuple[str, str]]
    output: str = ""

    def outcomes_of(self, test: str) -> set[str]:
        """Return the outcomes of all cases that a file, function or case selects."""
        return {
            outcome
            for case, outcome in self.outcomes
            if case == test or case.startswith((f"{test}[", f"{test}::"))
        }

    def has_passed(self, tests: Sequence[str]) -> bool:
        return not self.exit_code and all(self.outcomes_of(one) == {"passed"} for one in tests)

    def verdict(self, tests: Sequence[str]) -> Verdict:
        """Judge a session that ran with the fault."""
        found = list(map(self.outcomes_of, tests))
        if self.exit_code == pytest.ExitCode.TESTS_FAILED and all("failed" in one for one in found):
            return Verdict.CAUGHT
        return Verdict.SURVIVED if {"passed"} in found else Verdict.INCONCLUSIVE


class Trials:
    """Tries one fault at a time on the files below `root`."""

    def __init__(self, root: Path, *, python: Path, plugins: Sequence[str] = ()) -> None:
        self._root = root
        self._command = [python, "-m", "pytest", "--disable-plugin-autoload", "--tb=short"]
        for plugin in (*plugins, "tests.mutants.outcomes"):
            self._command += ["-p", plugin]
        self._baselines: dict[tuple[str, ...], Session] = {}

    def judge(self, fault: Fault) -> tuple[Verdict, str]:
        """Return the verdict, and the output that explains it."""
        path = self._root / fault.file
        try:
            faulty = fault.applied_to(path.read_text())
        except (OSError, ValueError) as error:
            return Verdict.STALE, str(error)
        if fault.tests not in self._baselines:
            self._baselines[fault.tests] = self.run(fault.tests)
        if not (baseline := self._baselines[fault.tests]).has_passed(fault.tests):
            return Verdict.BAD_BASELINE, baseline.output
        with replaced(path, faulty):
            session = self.run(fault.tests)
        return session.verdict(fault.tests), session.output

    def run(self, tests: Sequence[str]) -> Session:
        with tempfile.NamedTemporaryFile("r") as outcomes:
            done = subprocess.run(
                [*self._command, "-ra", f"--outcomes={outcomes.name}", *tests],
                cwd=self._root,
                env={**os.environ, "PYTHONDONTWRITEBYTECODE": ""},
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                errors="replace",
                check=False,
            )
            return Session(done.returncode, list(map(json.loads, outcomes)), done.stdout)


@contextlib.contextmanager
def replaced(path: Path, source: str) -> Iterator[None]:
    """Give a module another source until the context ends."""
    original = path.read_text()
    try:
        _write_module(path, source)
        yield
    finally:
        _write_module(path, original)


def _write_module(path: Path, source: str) -> None:
    path.write_text(source)
    # Python would trust the bytecode of a source that had the same size in the same second.
    Path(cache_from_source(path)).unlink(missing_ok=True)
