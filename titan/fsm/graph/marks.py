"""Marks: a person has skipped a job that did not complete, or marked it as succeeded. Owns `Run.marks`.

A mark lasts until the job is reopened. `titan/fsm/mutations/marking.py` decides who may get one.

A skip or a removal lasts until somebody names the job, so `RunInputs.skipped` keeps it too. A rerun may
still reopen the job, so that its descendants wait for its ancestors. It is then skipped again in its turn.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from titan.api.states import JobState, Mark
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.watched import read_only
from titan.ids import JobId
from titan.spec.manifest import Manifest

SKIP: Final = "skip"
SUCCEED: Final = "succeed"
REMOVE: Final = "remove"  # only in `RunInputs.skipped`
# What a change of a run does to such a job; "skip" is for one that has not started.
FATES: Final = {SKIP: "mark as skipped", SUCCEED: "mark as succeeded"}
ACTION_OF: Final = {fate: action for action, fate in FATES.items()}
STATE_OF: Final = {SKIP: JobState.SKIPPED, SUCCEED: JobState.COMPLETED}


def reason_of(mark: Mark) -> str:
    if mark.action == REMOVE:
        return "its addition was undone"
    if not mark.was:  # It had not started.
        words = f"skipped by {mark.by}" if mark.by else "skipped on request"
        return f"{words}: {mark.reason}" if mark.reason else words
    what = "skipped" if mark.action == SKIP else "marked as succeeded"
    by = f"by {mark.by}" if mark.by else "on request"
    words = f"{f'{mark.source} was ' if mark.source else ''}{what} {by} after it was {mark.was}"
    return f"{words}: {mark.reason}" if mark.reason else words


def skipped(run: Run) -> Mapping[JobId, Mark]:
    """Return the jobs that stay skipped. Only the marks of those that had ended say what they were."""
    return {} if run.inputs is None else run.inputs.skipped


def stays_closed(run: Run, job: Job) -> bool:
    """Return whether a rerun passes over a skipped job, because no other job has to wait for it."""
    mark = skipped(run).get(job.id)
    return mark is not None and (mark.action == REMOVE or not job.children)


def forget_skip(run: Run, job: JobId) -> None:
    """Let the job run again, because somebody has named it or it has another item."""
    if run.inputs is not None:
        run.inputs.skipped.pop(job, None)


def removed(run: Run) -> dict[JobId, None]:
    """Return the removed jobs whose IDs are free. Those with records beside the graph keep theirs."""
    jobs = (
        read_only(run.jobs)[name] for name, mark in skipped(run).items() if mark.action == REMOVE
    )
    return {
        job.id: None
        for job in jobs
        if job.state.is_over
        and not job.features & (Feature.SERVICE | Feature.INSTANCE)
        and not (job.id in run.foreach or job.id in run.gates)
    }


def files_of(state: State, run: Run, job: Job, action: str | None) -> Manifest | None:
    """Return the files that the job hands on with this mark: those that its failed attempt has left. A
    transient result is from before the failure, and a consumer would have it recomputed."""
    left = state.artifacts.get(run.id, {}).get(job.id) if action == SUCCEED else None
    return None if left is None or left.transient else left


def inherit(run: Run, job: Job, *, other: Run, source: JobId) -> str:
    """Copy the mark of `source` in another run to the job that takes its result, and return the reason."""
    mark = other.marks[source]
    run.marks[job.id] = replace(mark, source=mark.source or f"{other.id}/{source}")
    return reason_of(run.marks[job.id])


def place_of(job: Job) -> tuple[JobId, tuple[str, ...]]:
    """Return the job under whose name this output is read, and the keys below it; "" is a list position."""
    group = decode_spec(job).instance_of
    return (group, ("",)) if group else (job.id, ())


def is_left_out(job: Job, action: str) -> bool:
    """Return whether this skips a foreach instance, whose output is then neither gathered nor missed."""
    return action == SKIP and bool(decode_spec(job).instance_of)


def missing_outputs(state: State, run: Run, job: Job) -> Iterator[tuple[tuple[str, ...], JobId]]:
    """Return the parts that the job's output lacks because of marks, each with the marked job."""
    jobs, mark = read_only(run.jobs), run.marks.get(job.id)
    if job.id in run.foreach:
        for one in (jobs[name] for name in run.marks if name in jobs):
            if one is not job and place_of(one)[0] == job.id:
                yield from ((("", *keys), by) for keys, by in missing_outputs(state, run, one))
    elif mark is not None and not (mark.source and job.output):
        if not is_left_out(job, mark.action):
            yield (), job.id
    elif mark is not None:
        child = _subrun_behind(state, run, job)
        if child is None:
            yield (), job.id
            return
        inner = read_only(child.jobs)
        for name in dict.fromkeys(place_of(inner[one])[0] for one in child.marks if one in inner):
            if name in inner and not inner[name].children:
                found = missing_outputs(state, child, inner[name])
                yield from (((name, *keys), by) for keys, by in found)


def _subrun_behind(state: State, run: Run, job: Job) -> Run | None:
    """Return the sub-run whose outputs the job has, also if it took them from another run."""
    seen = {run.id}
    while (other := state.runs.get(decode_spec(job).result_from)) and other.id not in seen:
        seen.add(other.id)
        run, job = other, read_only(other.jobs).get(job.id, job)
    return state.runs.get(subrun_of(run, job))
