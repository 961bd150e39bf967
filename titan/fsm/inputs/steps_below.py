"""Refuses a change that would repeat the recorded steps of unfinished work. Changes nothing.

Steps cannot be kept once an ancestor runs again or the job has other arguments, because their results come
from the old data. Nothing of an unfinished sub-run can be kept either, because its job starts a new one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from titan.api.states import JobState, RunState
from titan.api.steps import CLEANUP_AFTER_STEPS, CLEANUP_ALONE, STEP_BELOW, WAIT_WORK
from titan.fsm.files import checkpoints
from titan.fsm.graph import marks
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.inputs.inheritance import START_OVER, lineage
from titan.fsm.inputs.progress import has_other_arguments, has_other_upstream
from titan.fsm.inputs.sources import descendants
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.results.callers import is_left_behind, progress_of, steps_of, tolerated_count
from titan.fsm.sharing.object_lines import wanted_by
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.watched import read_only
from titan.ids import JobId
from titan.spec.version_gates import Since

_SHOWN_MAX: Final = 3


def count_work(state: State, run: Run, job: Job) -> int:
    """Count the job's recorded steps, without its waits and the marks of its cleanups."""
    return sum(
        step.work != WAIT_WORK and key not in (CLEANUP_ALONE, CLEANUP_AFTER_STEPS)
        for key, step in steps_of(state, run, job).items()
    )


def why_repeats_steps(
    state: State, run: Run, rerun: Collection[JobId], *, asking: int = 0
) -> Rejected | None:
    """Return why these jobs need `--start-over`. The job of the attempt `asking` wants to run again."""
    if not rerun or state.version < Since.KEPT_STEPS:
        return None
    tasks = {task.id: task for task in _unfinished(state, run) if not asking or task.live != asking}
    subruns = steps_in_subruns(state, run)
    below = descendants(run, rerun) if tasks or subruns else {}
    replaced = [name for name in subruns if name in rerun or name in below]
    replaced += [name for name in subruns_with_progress(state, run) if name in rerun]
    if name := next(iter(replaced), None):
        child = subrun_of(run, read_only(run.jobs)[name])
        loss = "repeat the recorded steps" if name in subruns else "discard the progress"
        why = f"this would {loss} of sub-run {child} of job '{name}'"
        resume = f"resume it with `titan rerun {child}` and then `titan rerun {run.id}`"
        remedy = f"titan rerun {run.id} --from {below.get(name, name)} --start-over"
        return Rejected("not_ready", f"{why}; {resume}, or use `{remedy}`")
    names = [name for name, task in tasks.items() if name in below and _would_lose(run, task)]
    if not names:
        return None
    shown = ", ".join(f"'{name}'" for name in names[:_SHOWN_MAX])
    more = f" and {len(names) - _SHOWN_MAX} more" if names[_SHOWN_MAX:] else ""
    why = f"this would repeat the recorded steps of unfinished job{'s' * (len(names) > 1)} {shown}"
    remedy = f"titan rerun {run.id} --from {below[names[0]]} --start-over"
    return Rejected("not_ready", f"{why}{more}; to allow that, use `{remedy}`")


def why_other_arguments(
    state: State, run: Run, rerun: Collection[JobId], *, made: Mapping[JobId, Job]
) -> Rejected | None:
    """Return why a person has to decide about a job's steps. `made` has the redeclared jobs."""
    if not (rerun or made) or state.version < Since.KEPT_PROGRESS:
        return None
    again = set(rerun)
    for task in _unfinished(state, run):
        before = progress_of(run, task)
        is_next = task.id in again or (task.id in made and not task.state.is_over)
        if before is None or before.keeps_steps or START_OVER in before.history or not is_next:
            continue
        is_other = has_other_arguments(task, before, made=made.get(task.id, task))
        if is_other and _would_lose(run, task):
            why = f"job '{task.id}' has recorded steps with another command, arguments or variables"
            remedy = "rerun it with --start-over to repeat them, or with --keep-steps to keep them"
            return Rejected("not_ready", f"{why}; {remedy} (before an edit, in a paused run)")
    return None


def unfinished_subruns(state: State, run: Run) -> Iterator[tuple[JobId, Run]]:
    """Yield each job whose sub-run has unfinished work, with that run and with each run below it."""
    runs = read_only(state.runs)
    for name in filter(runs.__contains__, state.families.get(run.root or run.id, ())):
        child = runs[name]
        while child.parent_run != run.id and child.parent_run in runs:
            child = runs[child.parent_run]
        job = read_only(run.jobs).get(child.parent_job)
        if job is None or job.state is JobState.PENDING or subrun_of(run, job) != child.id:
            continue
        if child.state is not RunState.COMPLETED or tolerated_count(child):
            yield job.id, runs[name]


def steps_in_subruns(state: State, run: Run) -> dict[JobId, int]:
    """Count the steps of the `unfinished_subruns` by job."""
    found: dict[JobId, int] = {}
    for name, below in unfinished_subruns(state, run):
        jobs = read_only(below.jobs)
        count = sum(count_work(state, below, jobs[one]) for one in state.steps.get(below.id, ()))
        if count := count + sum(map(_has_changed_state, jobs.values())):
            found[name] = found.get(name, 0) + count
    return found


def subruns_with_progress(state: State, run: Run) -> list[JobId]:
    """Return the jobs whose `unfinished_subruns` have checkpoints, unread signals or skipped jobs."""
    subruns = unfinished_subruns(state, run) if state.version >= Since.KEPT_PROGRESS else ()
    return [
        name
        for name, below in subruns
        if checkpoints.lasting(state, below.id) or below.id in state.mail or marks.skipped(below)
    ]


def _has_changed_state(job: Job) -> bool:
    """A call that runs now may still do so."""
    is_call = job.features & Feature.OBJECT and (job.live or job.state is JobState.COMPLETED)
    return bool(is_call and wanted_by(job).state)


def _unfinished(state: State, run: Run) -> Iterator[Job]:
    """Yield the jobs that have not completed, and that have steps or calls with steps."""
    for job in map(read_only(run.jobs).__getitem__, state.steps.get(run.id, ())):
        tasks = [task for task in lineage(run, job) if task.state is not JobState.COMPLETED]
        if tasks and not any(is_left_behind(run, one) for one in lineage(run, job)):
            yield from tasks if count_work(state, run, job) else ()
    for name, known in run.inputs.progress.items() if run.inputs else ():  # callers of objects
        task = read_only(run.jobs)[name]
        if STEP_BELOW in known.history and task.state is not JobState.COMPLETED:
            yield from () if any(is_left_behind(run, one) for one in lineage(run, task)) else [task]


def _would_lose(run: Run, task: Job) -> bool:
    """A running failure handler goes on, and an earlier rerun may have discarded the steps already."""
    if task.live and task.trigger == "any_failed":
        return False
    before = progress_of(run, task)
    return before is None or not has_other_upstream(run, task, before)
