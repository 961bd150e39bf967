"""Finds the `pipeline:` triggers that read a job's output. A marked job has none to give them."""

from __future__ import annotations

from collections.abc import Sequence

from titan.api.states import RunState
from titan.fsm.expressions.trigger_data import about_run
from titan.fsm.graph import marks
from titan.fsm.state.model import Run, State
from titan.fsm.state.triggers import Trigger
from titan.fsm.state.watched import read_only
from titan.spec import templates
from titan.spec.expressions import OF_EVENTS, parse
from titan.spec.operations import ExpressionError


def needs_output(trigger: Trigger, run: Run, path: Sequence[str]) -> bool:
    """Return whether the trigger reads this part of `event.outputs` when the run completes."""
    spec, wanted = trigger.spec, ("outputs", *path)
    when = parse(spec.when, OF_EVENTS) if spec.when else None
    if when is not None and when.reads("event", wanted):
        return True
    values = templates.expressions_in(spec.parameters, names=OF_EVENTS)
    if not any(one.reads("event", wanted) for _, one in values):
        return False
    if when is None or when.reads("event", ("outputs",)):
        return True
    kind = RunState.COMPLETED.value
    try:
        return when.holds({"event": about_run(run) | {"state": kind}, "kind": kind})
    except ExpressionError:
        return False


def why_unserved(state: State, trigger: Trigger, run: Run) -> str:
    """Return why a trigger that was set after a mark cannot evaluate the run's event, or ""."""
    jobs = read_only(run.jobs)
    marked = [jobs[name] for name in run.marks if name in jobs]
    names = (name for job in marked for name in (job.id, marks.place_of(job)[0]))
    for name in dict.fromkeys(names) if run.state is RunState.COMPLETED else ():
        for keys, by in marks.missing_outputs(state, run, jobs[name]):
            if needs_output(trigger, run, (name, *keys)):
                return f"job '{by}' was skipped or marked as succeeded, and has no output"
    return ""
