"""Counts the steps, checkpoints and signals that a change keeps or discards. Only previews use it."""

from __future__ import annotations

from collections import Counter
from collections.abc import Container, Mapping

from msgspec.structs import replace

from titan.api.mutations import Rerun
from titan.api.states import JobState
from titan.api.steps import CountSteps, StepCounts
from titan.errors import Conflict
from titan.fsm.files import checkpoints
from titan.fsm.inputs import sources
from titan.fsm.inputs.identity import context_of, has_same_inputs
from titan.fsm.inputs.inheritance import (
    ANY_CODE,
    NOTHING,
    Changes,
    Inheritance,
    inheritance,
    lineage,
)
from titan.fsm.inputs.progress import has_other_arguments, has_other_upstream, has_saved
from titan.fsm.inputs.steps_below import count_work, steps_in_subruns, unfinished_subruns
from titan.fsm.jobs import foreach
from titan.fsm.kernel.handlers import Budget, Stamp, Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.mutations import edits
from titan.fsm.mutations.edits import Draft
from titan.fsm.repairs.handlers import Checked, affected
from titan.fsm.repairs.kept_steps import gets_other_code, jobs_with_progress
from titan.fsm.results.callers import has_futures, is_left_behind, progress_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.inputs import Identity, Progress
from titan.fsm.state.model import Job, State
from titan.fsm.state.watched import read_only
from titan.fsm.tasks import signals
from titan.ids import JobId
from titan.limits import EDITS_PER_MUTATION_MAX


def steps_of_repair(found: Checked) -> StepCounts:
    is_replaced = bool(found.result.new_run)
    return _count(found.draft, again=found.again, kept=found.kept, is_replaced=is_replaced)


def count_steps(state: State, query: CountSteps) -> tuple[int, ...]:
    """Answer `CountSteps`. Raises `Conflict` if it needs `--start-over`; other refusals count as 0."""
    counts = _of_edits(state, query)
    return counts if query.in_full else counts[:3]


def _of_edits(state: State, query: CountSteps) -> StepCounts:
    run = state.runs.get(query.run)
    if run is None or len(query.edits) > EDITS_PER_MUTATION_MAX:
        return StepCounts()
    if not (jobs_with_progress(state, run) or any(unfinished_subruns(state, run))):
        return StepCounts()
    retried = run.jobs.get(query.retry)
    if retried is not None and retried.state is JobState.COMPLETED and retried.id not in run.marks:
        alone = {retried.id, *foreach.to_retry(run, retried)}
        return _count(Draft(state, run), again=alone, kept={})
    asked = (Rerun(job=query.retry),) if query.retry else query.edits
    draft = edits.draft(state, run, asked, budget=Budget())
    if isinstance(draft, Rejected):
        return StepCounts()
    if refusal := draft.why_repeats_steps():
        raise Conflict(refusal.why, reason=refusal.code)
    if not (draft.failed or any(run.jobs[name].state.is_over for name in draft.fates)):
        return _count(draft, again=(), kept={})
    named, following = affected(draft)
    rerun = (name for name in named if draft.fates.get(name, "rerun") == "rerun")
    return _count(draft, again={*rerun, *following}, kept={})


def _count(
    draft: Draft,
    *,
    again: Container[JobId],
    kept: Mapping[JobId, Progress],
    is_replaced: bool = False,
) -> StepCounts:
    """`again` has the jobs that the draft reruns, and `kept` the records that it changes."""
    state, run = draft.state, draft.run
    asked = _Forecast(draft, again=again, kept=kept)
    below = steps_in_subruns(state, run).items()
    counts = Counter(
        repeated_steps=sum(count for name, count in below if is_replaced or name in again)
    )
    for name, subrun in unfinished_subruns(state, run):
        if is_replaced or name in again:
            counts["discarded_checkpoints"] += len(checkpoints.lasting(state, subrun.id))
            counts["discarded_signals"] += len(signals.unread(state, subrun.id))
    lost = {signal.seq for signal in signals.unread(state, run.id) if is_replaced}
    found: set[int] = set()
    for job in map(read_only(run.jobs).__getitem__, jobs_with_progress(state, run)):
        if not has_saved(state, run, job):
            continue
        if is_replaced and any(is_left_behind(run, one) for one in lineage(run, job)):
            continue  # The call that has replaced it counts.
        if (inherits := NOTHING if is_replaced else asked.of(job)) is None:
            continue
        counts["kept_steps" if inherits.steps else "repeated_steps"] += count_work(state, run, job)
        if job.state is JobState.COMPLETED:
            continue
        if job.id in state.checkpoints.get(run.id, ()):
            counts["kept_checkpoints" if inherits.checkpoint else "discarded_checkpoints"] += 1
        if inherits == NOTHING:
            lost.update(one.signal.seq for one in signals.outdated(state, run, job))
        else:
            found.update(signal.seq for signal in signals.unread(state, run.id, ("", job.id)))
    counts.update(discarded_signals=len(lost), kept_signals=len(found - lost))
    return StepCounts(**counts)


class _Forecast:
    """Asks `inheritance` about the run as the draft leaves it."""

    def __init__(
        self, draft: Draft, *, again: Container[JobId], kept: Mapping[JobId, Progress]
    ) -> None:
        self._draft, self._again, self._kept = draft, again, kept
        self._known: dict[JobId, Inheritance | None] = {}

    def of(self, job: Job) -> Inheritance | None:
        """Return what the job inherits, or None if the draft does not affect it."""
        for task in reversed(list(lineage(self._draft.run, job))):
            if task.id not in self._known:
                self._known[task.id] = self._inheritance(task)
        return self._known[job.id]

    def _is_rerun(self, job: Job) -> bool:
        return job.id in self._again

    def _inheritance(self, job: Job) -> Inheritance | None:
        draft, run, is_rerun = self._draft, self._draft.run, self._is_rerun(job)
        if job.added and not is_left_behind(run, job) and (above := self._known[job.added.by]):
            task = read_only(run.jobs)[job.added.by]
            if above.calls == "none" or (above.calls != "all" and has_futures(run, task)):
                return NOTHING
            is_unfinished = job.state.is_over and job.state is not JobState.COMPLETED
            is_rerun |= job.id in draft.left_to_tasks or (is_unfinished and task.state.is_over)
        if job.state.is_over and not is_rerun:
            return None
        before = self._kept.get(job.id) or progress_of(run, job)
        if before is None and job.history and has_saved(draft.state, run, job):
            before = Progress(Identity(b"", b"", b""), job.history[-1].attempt)
        if before is None or job.state is JobState.COMPLETED:
            return NOTHING if is_rerun else None
        changes = self._changes(job, before, is_rerun=is_rerun)
        if not (is_rerun or changes.declared or changes.upstream or job.id in self._kept):
            return None
        before = replace(before, ignores_context=False)
        return inheritance(draft.state, run, job, before, changes)

    def _changes(self, job: Job, before: Progress, *, is_rerun: bool) -> Changes:
        draft, state, run = self._draft, self._draft.state, self._draft.run
        made = draft.made.get(job.id, job)
        parameters = () if draft.code is None else draft.code.parameters
        turn = Turn(state, Stamp(state.index, state.now_ms, state.epoch, Budget()))
        ancestors = sources.ancestors(run, job) if self._again else ()
        return Changes(
            is_rerun=is_rerun,
            declared=(is_rerun and gets_other_code(draft, job, before))
            or (is_rerun and before.identity.declared == ANY_CODE)
            or any(name not in run.parameters for name in parameters)
            or (made is not job and not has_same_inputs(decode_spec(job), decode_spec(made))),
            context=is_rerun and before.identity.context != context_of(turn, run, made),
            arguments=has_other_arguments(job, before, made=made),
            upstream=any(map(self._is_rerun, ancestors))
            or (is_rerun and has_other_upstream(run, job, before)),
        )
