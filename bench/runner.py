"""Runs the sides of a case in turns and keeps what they found.

One repetition runs every side once, each in a process of its own with the machine to itself as far as that
goes; the next one runs them in the opposite order. So what else the machine does falls on all sides alike.
"""

from __future__ import annotations

import contextlib
import datetime
import json
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from bench import offline
from bench.cases import Case, Side
from bench.preparing import ROOT, TITAN, Missing, python_of
from bench.pythons import Python

PROGRAM_TIMEOUT_S = 2400  # B8 on a busy machine


@dataclass
class SideResult:
    """What one side found, repetition by repetition; `skipped` says why it found nothing."""

    skipped: str = ""
    versions: dict[str, str] = field(default_factory=dict)
    figures: dict[str, list[float]] = field(default_factory=dict)

    def add(self, found: Mapping[str, Any]) -> None:
        self.versions = dict(found["versions"])
        for key, value in found["figures"].items():
            self.figures.setdefault(key, []).append(value)

    def median(self, key: str) -> float | None:
        values = self.figures.get(key)
        return statistics.median(values) if values else None


@dataclass
class CaseResult:
    """All sides of one case in one run."""

    date: str
    machine: str
    load: tuple[float, ...]  # the average over one minute, before each program started
    repetitions: int
    sizes: dict[str, Any]
    sides: dict[str, SideResult]


def run_case(case: Case, *, repetitions: int, is_quick: bool, base: Python) -> CaseResult:
    """Measure all sides that can take part."""
    sizes = dict(case.quick if is_quick else case.sizes)
    sides: dict[str, SideResult] = {side.name: SideResult() for side in case.sides}
    pythons: dict[str, Path] = {}
    for side in case.sides:
        try:
            pythons[side.name] = python_of(side.system, base)
        except Missing as error:
            _skip(case, side, sides[side.name], str(error))
    load: list[float] = []
    for repetition in range(repetitions if TITAN in pythons else 0):
        for side in case.sides[:: -1 if repetition % 2 else 1]:
            result = sides[side.name]
            if result.skipped:
                continue
            load.append(round(os.getloadavg()[0], 1))
            prefix = () if case.rtt_ms is None else _network(pythons[TITAN], rtt_ms=case.rtt_ms)
            _measure(case, side, pythons[side.name], side.sized(sizes), result, prefix=prefix)
            if sides[TITAN].skipped:
                for other in case.sides:  # there is nothing to compare
                    sides[other.name].skipped = (
                        sides[other.name].skipped or "Titan's side was skipped"
                    )
    today = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%d %H:%M UTC")
    return CaseResult(today, machine(base), tuple(load), repetitions, sizes, sides)


def _network(python: Path, *, rtt_ms: float) -> tuple[str, ...]:
    return str(python), "-P", "-m", "bench.network", str(rtt_ms)


def _measure(
    case: Case,
    side: Side,
    python: Path,
    sizes: Mapping[str, Any],
    result: SideResult,
    *,
    prefix: Sequence[str],
) -> None:
    start = time.monotonic()
    try:
        found = run_program(python, side, sizes, prefix=prefix)
    except Missing as error:
        _skip(case, side, result, str(error))
        return
    result.add(found)
    shown = ", ".join(f"{key} {value:,.6g}" for key, value in found["figures"].items())
    print(f"{case.name} {side.name} ({time.monotonic() - start:.0f} s): {shown}", flush=True)


def _skip(case: Case, side: Side, result: SideResult, why: str) -> None:
    result.skipped = why
    print(f"{case.name} {side.name}: skipped: {why}", flush=True)


def run_program(
    python: Path, side: Side, sizes: Mapping[str, Any], *, prefix: Sequence[str] = ()
) -> dict[str, Any]:
    """Run a side's program once; what it printed. Raises `Missing` when it cannot."""
    argv = [*prefix, str(python), "-P", "-m", side.program, side.case, json.dumps(sizes)]
    with TemporaryDirectory(
        prefix="b-"
    ) as folder:  # short: sockets of peers have it in their names
        Path(folder).chmod(0o711)  # for jobs that run as another user
        env = os.environ | {"PYTHONPATH": str(ROOT), "TMPDIR": folder}
        env |= offline.environment(Path(folder))
        env.pop("PYTHONDONTWRITEBYTECODE", None)
        if side.system != TITAN:
            env["PATH"] = f"{python.parent}:{env['PATH']}"
        with Path(folder, "stderr").open("w+") as said:
            process = subprocess.Popen(
                argv,
                cwd=folder,
                env=env,
                stdout=subprocess.PIPE,
                stderr=said,
                start_new_session=True,
            )
            try:
                out, _ = process.communicate(timeout=PROGRAM_TIMEOUT_S)
            except subprocess.TimeoutExpired:
                raise Missing(f"it took longer than {PROGRAM_TIMEOUT_S} s") from None
            finally:
                _leave_nothing(process)
            if process.returncode:
                said.seek(0)
                text = said.read()
                sys.stderr.write(text[-4000:])
                raise Missing(_last_line(text) or f"exit code {process.returncode}")
    lines = [line for line in out.decode().splitlines() if line.startswith("{")]
    found: dict[str, Any] = json.loads(lines[-1])
    return found


def _leave_nothing(process: subprocess.Popen[bytes]) -> None:
    """End the program's whole group, so that nothing of one side runs beside the next."""
    with contextlib.suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def _last_line(text: str) -> str:
    lines = [line.strip() for line in text.replace(f"{ROOT}/", "").splitlines() if line.strip()]
    return lines[-1][:200] if lines else ""


def machine(python: Python) -> str:
    """One line about where this ran."""
    model = "unknown CPU"
    with contextlib.suppress(OSError):
        for line in Path("/proc/cpuinfo").read_text().splitlines():
            if line.startswith("model name"):
                model = line.partition(":")[2].strip()
                break
    return f"{os.cpu_count()} × {model}, Linux {os.uname().release}, {python}"
