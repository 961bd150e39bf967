"""Finds which workers can replay the records of a task, and the held tasks, for which there is none.

The planner and queries ask here, and apply never does. See "Held tasks" in `titan/fsm/DESIGN.md`.
"""

from __future__ import annotations

from itertools import islice

from msgspec.structs import replace

from titan.api import old_records
from titan.api.states import JobState
from titan.api.steps import CALL_ENTRY, PLAIN_KEYS
from titan.fsm.inputs.added_jobs import earlier_calls
from titan.fsm.inputs.identity import input_identity
from titan.fsm.inputs.inheritance import Inheritance, inheritance
from titan.fsm.inputs.progress import changes_since
from titan.fsm.kernel.handlers import Budget, Stamp, Turn
from titan.fsm.results.callers import progress_of, steps_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.rules.worker_policies import allows, could_ever_fit, is_old, is_open_for, traits_of
from titan.fsm.state.inputs import Progress
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.watched import read_only
from titan.limits import SUMMARY_JOBS_READ_MAX
from titan.spec import editions
from titan.spec.version_gates import Since
from titan.spec.worker_policy import JobTraits


def traits_with_records(state: State, run: Run, job: Job) -> JobTraits:
    """Return the job's traits, with the version of worker that finds its records."""
    traits, progress = traits_of(state, run, job), progress_of(run, job)
    if progress is not None and PLAIN_KEYS in progress.history:
        return traits._replace(worker_version=Since.STEP_KEYS)
    return traits


def may_have_held_task(state: State, run: Run) -> bool:
    """Tell cheaply whether `first_held_task` could find one."""
    return not run.ended_ms and (run.id in state.steps or bool(run.inputs and run.inputs.progress))


def first_held_task(state: State, run: Run) -> Job | None:
    """Return a held task of the run. In a large run, it may not be found."""
    names = (run.inputs and run.inputs.progress) or state.steps.get(run.id, {})
    jobs = filter(None, map(read_only(run.jobs).get, islice(names, SUMMARY_JOBS_READ_MAX)))
    return next((job for job in jobs if is_held_task(state, run, job)), None)


def is_held_task(state: State, run: Run, job: Job) -> bool:
    """Tell whether the job has old records, and no worker that could replay them may run it."""
    if not inherits_old_records(state, run, job):
        return False
    traits = traits_of(state, run, job)
    return not suits_old_worker(run, job) or not any(
        is_open_for(one, job.demand) and could_ever_fit(one, job.demand) and allows(one, traits)
        for one in filter(is_old, state.workers.values())
    )


def suits_old_worker(run: Run, job: Job) -> bool:
    """Tell whether a worker of the previous release may try the job's old records."""
    progress = progress_of(run, job)
    return progress is not None and old_records.suits_previous_release(progress.history)


def inherits_old_records(state: State, run: Run, job: Job) -> bool:
    """Tell whether the job waits for an attempt whose records this release cannot replay."""
    if not job.attempts or job.state is not JobState.PENDING:
        return False
    before, steps = progress_of(run, job), steps_of(state, run, job)
    history = {} if before is None else before.history
    if (before is None and not steps) or old_records.is_checked(history):
        return False
    edition = decode_spec(job).edition
    has_steps = old_records.has_old_steps(steps.values(), history=history, edition=edition)
    if before is None:
        return has_steps
    has_entries = old_records.has_old_entries(history)
    has_calls = not editions.is_current(edition) and _has_old_calls(state, run, job, before)
    if not (has_steps or has_entries or has_calls):
        return False
    inherits = _next_inheritance(state, run, job, before)
    keeps_calls = inherits.calls == "all" or (inherits.calls != "none" and not before.has_futures)
    return (
        (has_steps and inherits.steps)
        or (has_entries and inherits.history in ("all", "observations"))
        or (has_calls and keeps_calls)
    )


def _has_old_calls(state: State, run: Run, job: Job, before: Progress) -> bool:
    """A function has its job's edition. That spares a map of such tasks a search of the run for each."""
    if decode_spec(job).call is not None:
        return any(key.startswith(CALL_ENTRY) for key in before.history)
    call = old_records.first_reused_call(earlier_calls(state, run, job)) if run.is_grown else None
    return call is not None and not editions.is_current(
        decode_spec(read_only(run.jobs)[call]).edition
    )


def _next_inheritance(state: State, run: Run, job: Job, before: Progress) -> Inheritance:
    assert run.inputs is not None
    # An identity memoizes digests in its run, which only apply may change.
    scratch = replace(run, inputs=replace(run.inputs, results=dict(run.inputs.results)))
    turn = Turn(state, Stamp(state.index, state.now_ms, state.epoch, Budget()))
    changes = changes_since(run, job, before, input_identity(turn, scratch, job))
    return inheritance(state, run, job, before, changes)
