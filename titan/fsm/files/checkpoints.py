"""Checkpoints: the files that a job's next attempt finds, as its attempts have published them last."""

from __future__ import annotations

from titan.api.files import PublishCheckpoint
from titan.fsm.files import blob_refs
from titan.fsm.graph import propagation
from titan.fsm.kernel import timers
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.state.model import Attempt, Job, Run, State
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
    blob_refs.hold(state, cmd.manifest.digests)
    if old is not None:
        blob_refs.release(turn, old.manifest.digests)
    state.checkpoints.setdefault(attempt.run, {})[attempt.job] = Checkpoint(
        cmd.manifest, cmd.attempt, cmd.taken_ms, at.now_ms, ranks=old.ranks if old else {}
    )
    return turn.done(True)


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


def job_is_over(turn: Turn, run: Run, job: Job) -> None:
    """The job has ended: its checkpoint is kept a while, in case it is run again."""
    state = turn.state
    checkpoint = state.checkpoints.get(run.id, {}).get(job.id)
    if checkpoint is not None:
        checkpoint.expires_ms = turn.at.now_ms + CHECKPOINT_KEEP_MS
        timers.set_timer(state, timers.CHECKPOINT, run.id, job.id, due_ms=checkpoint.expires_ms)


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
    if not of_run:
        del turn.state.checkpoints[run]


def run_is_forgotten(turn: Turn, run: RunId) -> None:
    """The run is gone: so are its checkpoints."""
    for checkpoint in turn.state.checkpoints.pop(run, {}).values():
        blob_refs.release(turn, checkpoint.digests)
