"""Checkpoints: the files that a job's next attempt finds, as its attempts have published them last.

New files cover the signals that the attempt has got and the items that it has yielded. That is exact,
because the SDK publishes changed files before it takes the next signal or sends the next item.
"""

from __future__ import annotations

from titan.api.files import PublishCheckpoint
from titan.api.states import JobState
from titan.api.steps import POSITION_ENTRY
from titan.fsm.files import blob_refs
from titan.fsm.graph import propagation
from titan.fsm.kernel import timers
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.state.calls import CallRecord
from titan.fsm.state.inputs import Covered
from titan.fsm.state.model import Attempt, Job, Run, State, inputs_of
from titan.fsm.state.records import Checkpoint, RankCheckpoint
from titan.ids import AttemptId, JobId, RunId
from titan.limits import CHECKPOINT_KEEP_MS
from titan.spec.manifest import Manifest, why_not_manifest
from titan.spec.messages import msg
from titan.spec.version_gates import Since


@handles(PublishCheckpoint)
def publish_checkpoint(state: State, cmd: PublishCheckpoint, at: Stamp) -> Outcome:
    """Replace a job's checkpoint as a whole. Answers whether it was newer than what is there."""
    refusal = propagation.why_not_live(state, cmd.attempt)
    if refusal is not None:
        return refusal
    attempt = state.attempts[cmd.attempt]
    if attempt.rank and not (cmd.is_own or _is_on_old_worker(state, attempt)):
        return Applied(False)  # from an older SDK; the worker publishes the rank's own files
    problem = why_not_manifest(cmd.manifest)
    if problem:
        return Rejected("invalid", problem)
    unknown = blob_refs.first_unknown(state, cmd.manifest)
    if unknown is not None:
        return Rejected(
            "unknown_blob", msg("blob {} not found on any master; upload it first", unknown)
        )
    turn = Turn(state, at)
    if attempt.rank:
        return turn.done(_publish_for_rank(turn, attempt, cmd))
    old = state.checkpoints.get(attempt.run, {}).get(attempt.job)
    if old is not None and old.attempt == cmd.attempt and old.taken_ms > cmd.taken_ms:
        return turn.done(False)
    if state.version >= Since.POSITIONS and (not old or old.manifest != cmd.manifest):
        _note_covered(state, state.runs[attempt.run], attempt)
    blob_refs.hold(state, cmd.manifest.digests)
    if old is not None:
        blob_refs.release(turn, old.manifest.digests)
    state.checkpoints.setdefault(attempt.run, {})[attempt.job] = Checkpoint(
        cmd.manifest, cmd.attempt, cmd.taken_ms, at.now_ms, ranks=old.ranks if old else {}
    )
    return turn.done(True)


def _note_covered(state: State, run: Run, attempt: Attempt) -> None:
    progress = run.inputs.progress.get(attempt.job) if run.inputs is not None else None
    history = {} if progress is None else progress.history
    stream = run.jobs[attempt.job].call
    now = Covered(
        history.get(f"{POSITION_ENTRY}{attempt.number}", covered(state, run, attempt.job).position),
        stream.batches if stream is not None and stream.attempt == attempt.id else (),
    )
    if now.position or now.items:
        inputs_of(run).covered[attempt.job] = now
    elif run.inputs is not None:
        run.inputs.covered.pop(attempt.job, None)


def covered(state: State, run: Run, job: JobId) -> Covered:
    """Return what the job's checkpoint covers."""
    if run.inputs is None or job not in state.checkpoints.get(run.id, ()):
        return Covered()
    return run.inputs.covered.get(job, Covered())


def resume_stream(state: State, run: Run, job: Job, *, attempt: AttemptId) -> None:
    """Begin the attempt's stream with the items that its checkpoint covers."""
    if items := covered(state, run, job.id).items:
        size_bytes = sum(len(batch.data) + len(batch.notes) for batch in items)
        job.call = CallRecord(attempt, items, size_bytes)


def _is_on_old_worker(state: State, attempt: Attempt) -> bool:
    since = Since.RANK_CHECKPOINTS
    return state.version >= since and 0 < state.workers[attempt.worker].reads < since


def _publish_for_rank(turn: Turn, attempt: Attempt, cmd: PublishCheckpoint) -> bool:
    none_yet = Checkpoint(Manifest(), AttemptId(0), 0, turn.at.now_ms)
    whole = turn.state.checkpoints.setdefault(attempt.run, {}).setdefault(attempt.job, none_yet)
    old = whole.ranks.get(attempt.rank)
    if old is not None and old.attempt == cmd.attempt and old.taken_ms > cmd.taken_ms:
        return False
    blob_refs.hold(turn.state, cmd.manifest.digests)
    if old is not None:
        blob_refs.release(turn, old.manifest.digests)
    is_mixed = not cmd.is_own and attempt.number > 1  # the first attempt was given nothing
    whole.ranks[attempt.rank] = RankCheckpoint(cmd.manifest, cmd.attempt, cmd.taken_ms, is_mixed)
    return True


def job_is_over(turn: Turn, run: Run, job: Job, *, to: JobState) -> None:
    """Let the checkpoint of a completed job expire. Other jobs keep theirs for a rerun."""
    state = turn.state
    checkpoint = state.checkpoints.get(run.id, {}).get(job.id)
    is_needed = to is not JobState.COMPLETED and state.version >= Since.KEPT_PROGRESS
    if checkpoint is not None and not is_needed:
        checkpoint.expires_ms = turn.at.now_ms + CHECKPOINT_KEEP_MS
        timers.set_timer(state, timers.CHECKPOINT, run.id, job.id, due_ms=checkpoint.expires_ms)


def lasting(state: State, run: RunId) -> dict[JobId, Checkpoint]:
    """Return the checkpoints that last as long as the run's files."""
    of_run = state.checkpoints.get(run, {})
    return {job: checkpoint for job, checkpoint in of_run.items() if not checkpoint.expires_ms}


def job_runs_again(state: State, run: Run, job: Job) -> None:
    """The job is to run again: its checkpoint no longer expires."""
    checkpoint = state.checkpoints.get(run.id, {}).get(job.id)
    if checkpoint is not None:
        checkpoint.expires_ms = 0


def discard(turn: Turn, run: RunId, job: JobId) -> None:
    """Delete the job's checkpoint, if it has one."""
    of_run = turn.state.checkpoints.get(run, {})
    if job not in of_run:
        return
    blob_refs.release(turn, of_run.pop(job).digests)
    owner = turn.state.runs.get(run) if turn.state.version >= Since.POSITIONS else None
    if owner is not None and owner.inputs is not None:
        owner.inputs.covered.pop(job, None)
    if not of_run:
        del turn.state.checkpoints[run]


def run_is_forgotten(turn: Turn, run: RunId) -> None:
    """The run is gone: so are its checkpoints."""
    for checkpoint in turn.state.checkpoints.pop(run, {}).values():
        blob_refs.release(turn, checkpoint.digests)
