"""Whether the schedules and triggers of a saved task can still start its new version.

An edit of a signature changes the parameters, while the schedule is kept from an earlier deploy.
"""

from __future__ import annotations

from titan.api.pipelines import SavePipeline
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state import lookups
from titan.fsm.state.model import State
from titan.spec import schedule_parameters
from titan.spec.inputs import fill, with_truths, without_date
from titan.spec.namespaces import plain
from titan.spec.triggers import why_not_filled


def why_not_startable(state: State, cmd: SavePipeline) -> Rejected | None:
    """`state` has the schedules and triggers that will be there with the new version."""
    if not any(job.call is not None and job.call.takes_parameters for job in cmd.jobs):
        return None
    for name, schedule in lookups.schedules(state).of(cmd.name).items():
        if schedule.version:
            continue
        given = schedule.spec.parameters | schedule.parameters
        if schedule_parameters.computed(given):
            wrong = schedule_parameters.problems(cmd.inputs, given, complete=True)
        else:
            _, wrong = fill(without_date(cmd.inputs), with_truths(cmd.inputs, given))
        if wrong:
            return _refusal("schedule", name, "; ".join(wrong))
    for name, trigger in lookups.triggers(state).of(cmd.name).items():
        if problem := why_not_filled(trigger.spec, cmd.inputs):
            return _refusal("trigger", name, problem)
    return None


def _refusal(kind: str, name: str, problem: str) -> Rejected:
    how = "deploy with --cron and --param" if kind == "schedule" else "change the trigger with it"
    return Rejected(
        "invalid_parameters",
        f"{kind} '{plain(name)}' could not start this version: {problem}; "
        f"give the parameter a default, or {how}",
    )
