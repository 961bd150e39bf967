"""I15: runs with transient results complete, and never mix two versions of a result.

Each job writes the versions of all results that went into it, with its own. A deterministic job's version
is fixed; another's is its attempt. Draws from a source of its own.
"""

from __future__ import annotations

import json
import os
import random
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.sim.children import Execution
from tests.sim.declaring import declare
from titan.api.runs import SubmitRun
from titan.api.states import JobState
from titan.errors import TitanError
from titan.fsm.state.model import Run, State
from titan.ids import JobId, RunId, new_run_id
from titan.sdk.async_client import AsyncClient
from titan.spec.model import JobSpec

if TYPE_CHECKING:
    from tests.sim.world import World

_RUNS_MAX: Final = 2
_PARENTS: Final = {"a": "", "b": "a", "c": "a", "d": "bc", "e": "b", "f": "d"}
_LEAVES: Final = "ef"


class TransientRuns:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"transient {world.seed}")
        self.runs: dict[RunId, str] = {}  # → its nondeterministic jobs
        world.executions.on_working.append(self._work)

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Now and then: submit one."""
        if len(self.runs) >= _RUNS_MAX or self._rng.random() >= 0.03:
            return
        run = new_run_id()
        self.runs[run] = self._rng.choice(("", "", "a", "abd"))
        jobs = tuple(self._job(job) for job in _PARENTS)
        try:
            await client._session.write(SubmitRun(run=run, name="transient", jobs=jobs))
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} does not know whether {run} was submitted: {error}")

    def _job(self, name: str) -> JobSpec:
        return declare(
            id=JobId(name),
            argv=(b"/bin/true",),
            depends_on=tuple(map(JobId, _PARENTS[name])),
            artifacts_in=tuple(f"{parent}:{parent}.json" for parent in _PARENTS[name]),
            artifacts_out=() if name in _LEAVES else (f"{name}.json",),
            transient=True,
            retries=50,
            retry_backoff_ms=20,
            retry_backoff_cap_ms=200,
            delay_ms=self._rng.choice((0, 0, 500)),
        )

    def _work(self, execution: Execution, cwd: Path) -> None:
        if execution.run not in self.runs or not cwd.is_dir():
            return
        is_random = execution.job in self.runs[RunId(execution.run)]
        versions = [[execution.job, execution.attempt if is_random else 0]]
        for parent in _PARENTS[execution.job]:
            versions += json.loads((cwd / f"{parent}.json").read_text())
        text = json.dumps(versions)
        (cwd / f"{execution.job}.json").write_text(text)
        os.utime(cwd / f"{execution.job}.json", (1, 1))  # artifacts carry their modification time
        execution.output = text.encode() if execution.job in _LEAVES else b""

    def waiting(self, state: State) -> str:
        """What has yet to be freed. The inputs of failed jobs stay."""
        kept = {one.attempt for held in state.held_results.values() for one in held.values()}
        for run in state.held_results:
            if state.runs[run].state == "COMPLETED":
                return f"the results of {run} are not freed"
        for host in self._world.workers:
            assert host.worker is not None
            if left := {*host.worker._parts.transient.holdings.attempts} - kept:
                return f"{host.name} still holds the results of {sorted(left)}"
        return ""

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        for name, random_jobs in self.runs.items():
            if (run := state.runs.get(name)) is not None:
                yield from self._judge_ends(run, random_jobs)
                yield from _judge_versions(name, {one: run.jobs[one].output for one in _LEAVES})

    def _judge_ends(self, run: Run, random_jobs: str) -> Iterator[str]:
        for job in run.jobs.values():
            if job.id in run.reopened:
                self._world.happened("transient result recomputed")
            is_excused = "was lost 3 times" in job.reason or "cannot be recomputed" in job.reason
            if "differs" in job.reason and random_jobs:
                self._world.happened("recomputed result refused")
            elif job.state in (JobState.FAILED, JobState.DEAD) and not is_excused:
                yield f"I15 {run.id}/{job.id} is {job.state}: {job.reason}"


def _judge_versions(run: RunId, outputs: Mapping[str, bytes]) -> Iterator[str]:
    seen: dict[str, int] = {}
    for output in filter(None, outputs.values()):
        for job, version in json.loads(output):
            if seen.setdefault(job, version) != version:
                yield f"I15 {run} mixes two versions of {job}: {outputs}"
