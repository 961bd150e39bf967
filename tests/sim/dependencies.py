"""I27: a detached call starts only when its inputs allow it, gets their results, and ends by itself.

Clients build chains and chords, also on archived runs, and cancel and repair their calls. That every call
ends, and that no dependency is forgotten, is checked with all other jobs. In odd seeds, the masters
pack every waiting call.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from tests.sim.declaring import declare
from titan import limits
from titan.api.repairs import RepairRun
from titan.api.runs import CancelRun, SubmitRun
from titan.api.states import JobState, RunState
from titan.fsm.state.model import Run, State
from titan.ids import JobId, RunId, new_run_id
from titan.sdk.async_client import AsyncClient
from titan.sdk.open_runs.edges import Elsewhere, copy_spec

if TYPE_CHECKING:
    from tests.sim.world import World

FIRST_SEED: Final = 45  # the tests of `breaks.py` rely on what the seeds before it do
_CALLS_MAX: Final = 12
_CALL: Final = JobId("a")  # also a job of the runs of `archive.py`


class Dependencies:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"dependencies {world.seed}")
        if world.seed >= FIRST_SEED and world.seed % 2:
            limits.UNPACKED_RUNS_MAX = 0  # type: ignore[misc]
        self.runs: list[RunId] = []  # that somebody has tried to start
        self._inputs: dict[RunId, list[RunId]] = {}  # of the acknowledged calls
        self._disturbed: set[RunId] = set()  # cancelled or repaired

    async def tend(self, client: AsyncClient) -> None:
        """Now and then, submit, cancel or repair a call."""
        if self._world.seed < FIRST_SEED or self._rng.random() >= 0.25:
            return
        with self._world.expecting("nothing_failed"):
            if not self._inputs or (len(self._inputs) < _CALLS_MAX and self._rng.random() < 0.75):
                await self._submit(client)
                return
            self._disturbed.add(run := self._rng.choice(list(self._inputs)))
            repair = RepairRun(run=run, action="rerun")
            await client._session.write(self._rng.choice((repair, repair, CancelRun(run=run))))

    async def _submit(self, client: AsyncClient) -> None:
        rng, run = self._rng, new_run_id()
        self.runs.append(run)
        known = [*list(self._inputs)[-3:], *self._world.workload.archive._acked[:2]]
        inputs = rng.sample(known, min(len(known), rng.choice((0, 1, 1, 4))))
        copies = [copy_spec(source, Elsewhere(source, _CALL)) for source in inputs]
        call = declare(
            id=_CALL,
            argv=(b"/bin/true",),
            depends_on=tuple(map(JobId, inputs)),
            trigger=rng.choice(("all_success", "all_success", "all_done")),
            delay_ms=rng.choice((0, 300)),
            retries=0,
        )
        await client._session.write(
            SubmitRun(run=run, name="chain", jobs=(call, *copies), is_detached=True)
        )
        self._inputs[run] = inputs

    def judge(self, state: State) -> Iterator[str]:
        """Yield what is wrong at the end."""
        for name, inputs in self._inputs.items():
            run = state.runs[name]
            if run.jobs[_CALL].state is JobState.COMPLETED and run.state is not RunState.COMPLETED:
                yield f"I27 the call {name} has completed, but its run is {run.state}"
            for source in inputs:
                yield from self._judge_input(state, run, source)

    def waiting(self, state: State) -> str:
        """Say what the masters have yet to clear away."""
        return "dependencies are listed" if state.dependents or state.archived_inputs else ""

    def _judge_input(self, state: State, run: Run, source: RunId) -> Iterator[str]:
        world, copy = self._world, run.jobs[JobId(source)]
        ran = [one for one in world.executions.all if one.job == _CALL]
        commits = world.witness.commits
        made = [one for one in ran if one.run == source and one.attempt in commits.succeeded]
        if copy.attempts:
            yield f"I27 the input {source} of {run.id} had a process"
        if copy.state is JobState.COMPLETED:
            world.happened(
                "input passed on" if source in state.runs else "archived input passed on"
            )
            if copy.output not in [commits.outputs.get(one.attempt, one.output) for one in made]:
                yield f"I27 {run.id} got {copy.output!r} from {source}, which made {made}"
        elif made and self._disturbed.isdisjoint((source, run.id)):
            yield f"I27 {source} has completed, but for {run.id} {copy.reason}"
        starts = (one.started_s for one in ran if one.run == run.id)
        for started_s in starts if run.jobs[_CALL].trigger == "all_success" else ():
            if not any(one.ended_s <= started_s for one in made):
                yield f"I27 {run.id} started at {started_s}, before its input {source}: {made}"
