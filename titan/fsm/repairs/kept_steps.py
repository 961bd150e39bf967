"""Lets the tasks of a repair keep their steps, and gives new code to those that wait.

A task that keeps its steps has to prove that its new code replays. A waiting task does that too.
It is woken at once, so that code which does not replay fails
while the operator is still there, and can be replaced by the old code.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

from msgspec.structs import replace

from titan.api.mutations import UseCode
from titan.api.repairs import RepairRun
from titan.api.states import JobState, RunState
from titan.api.steps import WAIT_WORK
from titan.fsm.inputs import code
from titan.fsm.inputs.inheritance import ANY_CODE, START_OVER, lineage
from titan.fsm.inputs.progress import has_saved
from titan.fsm.jobs import waits
from titan.fsm.kernel.handlers import Turn
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.mutations.edits import Draft
from titan.fsm.pipelines.handlers import find_version
from titan.fsm.results.callers import has_steps, progress_of, steps_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.inputs import Identity, Progress
from titan.fsm.state.model import Job, Run, State, inputs_of
from titan.fsm.state.watched import read_only
from titan.fsm.tasks import signals
from titan.fsm.tasks.cleanups import is_woken
from titan.ids import JobId
from titan.spec.call_marks import BY_VALUE
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since


def with_default(state: State, run: Run, cmd: RepairRun) -> RepairRun:
    """Return the command as it acts on this run."""
    keeps = state.version >= Since.KEPT_STEPS and has_steps_to_keep(state, run, cmd)
    return replace(cmd, keep_completed=True) if keeps else cmd


def has_steps_to_keep(state: State, run: Run, cmd: RepairRun) -> bool:
    """Return whether the rerun has to keep completed work, so that unfinished jobs keep theirs.

    Whoever names a completed job, or gives a completed run a new version, asks for the repetition.
    """
    jobs = read_only(run.jobs)
    if cmd.action != "rerun" or cmd.start_over:
        return False
    if any(job and job.state is JobState.COMPLETED for job in map(jobs.get, cmd.jobs)):
        return False
    if run.suspended and (cmd.version or cmd.code):
        return True
    may_outdate = bool(cmd.version) and run.state is not RunState.COMPLETED
    with_progress = [jobs[name] for name in jobs_with_progress(state, run)]
    if may_outdate and state.version >= Since.KEPT_PROGRESS:
        unfinished = (job for job in with_progress if job.state is not JobState.COMPLETED)
        if any(has_saved(state, run, job) for job in unfinished):
            return True
    return any(
        may_outdate or any(task.state is not JobState.COMPLETED for task in lineage(run, job))
        for job in with_progress
        if has_steps(state, run, job)
    )


def jobs_with_progress(state: State, run: Run) -> dict[JobId, None]:
    """Return the jobs that may have something to keep. Signals and old steps have no `Progress`."""
    recorded = run.inputs.progress if run.inputs else ()
    jobs = read_only(run.jobs).values() if run.id in state.mail else ()
    signalled = (job.id for job in jobs if job.history and signals.has_unread(state, run, job))
    return dict.fromkeys((*recorded, *state.steps.get(run.id, ()), *signalled))


def why_not_kept(state: State, run: Run, cmd: RepairRun) -> Rejected | None:
    """Refuse to keep the steps of a named job that has completed, since their results are gone."""
    for job in map(read_only(run.jobs).get, cmd.jobs if cmd.keep_steps else ()):
        if job is not None and job.state is JobState.COMPLETED and has_steps(state, run, job):
            why = f"job '{job.id}' has completed, so its steps cannot be kept"
            return Rejected("invalid", f"{why}; to run them again, omit --keep-steps")
    return None


def movable(state: State, run: Run, cmd: RepairRun, *, edit: UseCode | None) -> list[JobId]:
    """Return the waiting tasks that the repair gives its version, or the code of `edit`."""
    if not cmd.keeps or state.version < Since.INHERITANCE:
        return []
    saved = qualified(run.namespace, run.pipeline)
    new = find_version(state, saved, cmd.version) if cmd.version else edit
    is_for_failed = cmd.old_code and run.state is RunState.FAILED and not cmd.jobs
    if new is None or isinstance(new, Rejected) or is_for_failed:
        return []
    found = []
    for job in waits.between_attempts(state, run):
        spec = decode_spec(job)
        is_selected = (not cmd.jobs or job.id in cmd.jobs) and not is_woken(run, job)
        is_imported = spec.call is None or spec.call.module != BY_VALUE
        is_other = code.follows_run(run, job, spec) and code.bundle_of(run, spec) != new.bundle
        if is_selected and is_imported and is_other:
            found.append(job.id)
    return found


def move(turn: Turn, run: Run, tasks: Iterable[JobId]) -> None:
    """Give the run's code to those tasks, after it has been replaced."""
    for name in tasks:
        code.move(run, run.jobs[name])
        waits.wake(turn, run, run.jobs[name])


def old_code(state: State, run: Run, cmd: RepairRun) -> UseCode | Rejected:
    """Return the code that recorded the latest step of the first selected task that has other code."""
    for job in read_only(run.jobs).values() if run.replaced_code else ():
        is_unfinished = job.history and not job.live and job.state is not JobState.COMPLETED
        if not is_unfinished or (cmd.jobs and job.id not in cmd.jobs):
            continue
        recorded = (step for step in steps_of(state, run, job).values() if step.work != WAIT_WORK)
        latest = max((step.attempt for step in recorded), default=0)
        version = code.version_before(run, job, recorded_by=latest)
        if version < code.version_of(run, job):
            old = run.replaced_code[version]
            return UseCode(
                bundle=old.bundle, bundle_times=old.bundle_times, source_file=old.source_file
            )
    why = f"run {run.id} has no failed or waiting task whose latest step is from older code"
    return Rejected("not_ready", why)


def kept_progress(
    draft: Draft, cmd: RepairRun, *, again: Container[JobId], moved: Container[JobId]
) -> dict[JobId, Progress]:
    """Return the records of the unfinished tasks as the repair leaves them. Changes nothing."""
    state, run, found = draft.state, draft.run, dict[JobId, Progress]()
    for name in jobs_with_progress(state, run) if cmd.start_over else ():
        if name in again:
            before = progress_of(run, read_only(run.jobs)[name])
            before = before or Progress(Identity(b"", b"", b""), attempt=0)
            found[name] = replace(before, history={START_OVER: b""}, history_bytes=0)
    if not (cmd.keeps or moved) or run.inputs is None or state.version < Since.INHERITANCE:
        return found
    for name, before in run.inputs.progress.items():
        job = read_only(run.jobs)[name]
        is_rerun = job.state.is_over and any(task.id in again for task in lineage(run, job))
        if job.state is JobState.COMPLETED or not (is_rerun or name in moved):
            continue
        if cmd.keep_steps or cmd.old_code or name in moved:
            found[name] = replace(before, keeps_steps=True, keeps_calls=True)
        elif (
            cmd.keeps
            and (before.has_futures or has_steps(state, run, job))
            and name not in draft.made
        ):
            found[name] = replace(before, keeps_calls=True)
            if gets_other_code(draft, job, before):
                found[name].identity = replace(before.identity, declared=ANY_CODE)
    return found


def keep(run: Run, records: Mapping[JobId, Progress]) -> None:
    """Store the result of `kept_progress`, before any job is reopened."""
    if records:
        inputs_of(run).progress.update(records)


def gets_other_code(draft: Draft, job: Job, before: Progress) -> bool:
    """Return whether a rerun of the job has another project than its last attempt."""
    run, spec = draft.run, decode_spec(job)
    bundle = run.bundle if draft.code is None else draft.code.bundle
    last = code.code_of(run, spec, attempt=before.attempt)
    return code.follows_run(run, job, spec) and last.bundle != bundle
