"""Fan-outs that tolerate failures: the job after them has merged exactly the items that completed, also
after a repair. The faults of the simulation make the items fail. Draws from a source of its own."""

from __future__ import annotations

import json
import os
import random
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.sim.children import Execution
from tests.sim.declaring import declare
from titan.api.mutations import MutateRun, RerunFailed
from titan.api.runs import SubmitRun
from titan.errors import NotFound, TitanError
from titan.fsm.state.model import Run, State
from titan.ids import JobId, RunId, new_run_id
from titan.sdk.async_client import AsyncClient

if TYPE_CHECKING:
    from tests.sim.world import World

_RUNS_MAX: Final = 2
_ITEMS: Final = [f"each.{index}" for index in range(4)]


class FanOuts:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"fan-outs {world.seed}")
        self.runs: dict[RunId, int] = {}  # → how many items may fail
        world.executions.on_working.append(self._work)

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Now and then: submit one, or repair one."""
        draw = self._rng.random()
        try:
            if draw < 0.03 and len(self.runs) < _RUNS_MAX:
                await client._session.write(self._submission())
            elif draw > 0.99 and self.runs:
                run = self._rng.choice(list(self.runs))
                await client._session.write(MutateRun(run=run, edits=(RerunFailed(),)))
        except TitanError as error:
            self._world.expect(error, NotFound, "nothing_failed")  # its submission may be under way
            self._world.note(f"{name} may not have submitted or repaired a fan-out: {error}")

    def _submission(self) -> SubmitRun:
        run = new_run_id()
        self.runs[run] = self._rng.choice((1, 2, 3))
        each = declare(
            id=JobId("each"),
            argv=(b"/bin/true",),
            foreach_items=json.dumps(_ITEMS).encode(),
            artifacts_out=("*.part",),
            retries=0,
            allow_failure=str(self.runs[run]),
            fail_fast=self._rng.random() < 0.5,
        )
        merge = declare(
            id=JobId("merge"),
            argv=(b"/bin/true",),
            depends_on=(each.id,),
            artifacts_in=("each:*.part",),
            retries=50,
            retry_backoff_ms=20,
            retry_backoff_cap_ms=200,
        )
        return SubmitRun(run=run, name="fan-out", jobs=(each, merge))

    def _work(self, execution: Execution, cwd: Path) -> None:
        if execution.run not in self.runs or not cwd.is_dir():
            return
        if execution.job == "merge":
            execution.output = json.dumps(sorted(one.stem for one in cwd.glob("*.part"))).encode()
        elif self._rng.random() < 0.8:  # otherwise it fails for lack of its artifact
            (cwd / f"{execution.job}.part").write_text(execution.job)
            os.utime(cwd / f"{execution.job}.part", (1, 1))  # artifacts carry their time

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        for name, allowed in self.runs.items():
            if (run := state.runs.get(name)) is not None:
                yield from self._judge(run, allowed)

    def _judge(self, run: Run, allowed: int) -> Iterator[str]:
        states = {name: run.jobs[JobId(name)].state for name in _ITEMS if name in run.jobs}
        failed = [name for name, state in states.items() if state == "FAILED"]
        if (run.jobs[JobId("each")].state == "FAILED") != (len(failed) > allowed):
            yield f"fan-out {run.id} is {run.state} with {allowed} allowed failures: {states}"
        elif run.state == "COMPLETED":
            merged = json.loads(run.jobs[JobId("merge")].output)
            if merged != [name for name in _ITEMS if name not in failed]:
                yield f"fan-out {run.id} has merged {merged} of {states}"
            if failed:
                self._world.happened("failed item tolerated")
