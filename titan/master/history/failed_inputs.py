"""Finds what must be repaired before a detached call whose input has failed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from titan import limits
from titan.api.states import JobState, RunState
from titan.fsm.backlog.phases import job_of
from titan.fsm.graph.dependents import RUNS_AFTER_FAILURE
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Run
from titan.ids import RunId
from titan.spec.dependencies import Source, is_dependency, source_of

LoadRun = Callable[[RunId], Awaitable[Run | None]]


class Advice(NamedTuple):
    """`runs` can be repaired together, and inputs come first. It is empty if no repair can help."""

    text: str
    runs: tuple[RunId, ...]


async def advice_for(call: RunId, *, load: LoadRun) -> Advice | None:
    """Return None unless an input is known to stand in the way of a rerun."""
    run = await load(call)
    if run is None or not run.is_detached or not job_of(run).upstream_failed:
        return None
    search = _Search(load)
    is_complete = await search.add(run)
    if search.lost is not None:
        return Advice(f"the input {search.lost} cannot be repaired, so submit the calls again", ())
    if search.runs in ([], [call]):
        return None
    if is_complete:
        return Advice("it can continue if its inputs are repaired with it", tuple(search.runs))
    return Advice("repair its inputs first, beginning with these", tuple(search.runs))


@dataclass
class _Search:
    """Lists each run after its inputs, so that a list which a limit cuts short can still be repaired."""

    load: LoadRun
    runs: list[RunId] = field(default_factory=list)
    lost: Source | None = None
    reads: int = 0

    async def add(self, run: Run) -> bool:
        """Return whether the run and all the inputs that it lacks are listed."""
        call = job_of(run)
        needs_inputs = run.is_detached and call.trigger not in RUNS_AFTER_FAILURE
        for name in call.parents if needs_inputs and not call.history else ():
            row = run.jobs.get(name)
            if row is None or row.state is JobState.COMPLETED:
                continue
            spec = decode_spec(row)
            if is_dependency(spec) and not await self._add_input(source_of(spec), reader=run):
                return False
        if len(self.runs) >= limits.INPUT_ADVICE_RUNS_MAX:
            return False
        self.runs.append(run.id)
        return True

    async def _add_input(self, source: Source, *, reader: Run) -> bool:
        self.reads += 1
        if self.reads > limits.INPUT_ADVICE_READS_MAX:
            return False
        run = await self.load(source.run)
        job = None if run is None else run.jobs.get(source.job)
        # A newer run has only reused the idempotency key of the input.
        if run is not None and job is not None and run.created_ms <= reader.created_ms:
            if job.state is JobState.COMPLETED or not job.state.is_over or run.id in self.runs:
                return True
            if run.state in (RunState.FAILED, RunState.CANCELLED) or not run.ended_ms:
                return await self.add(run)
        if job_of(reader).trigger == "any_success":
            return True
        self.lost = source
        return False
