"""Which run is the result of a date, as backfills, repairs and people see it. `ledger.py` decides."""

from __future__ import annotations

from titan.api.origins import parameter_words
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.pipelines.parameters import chosen_parameters
from titan.fsm.schedules.dates import scheduled_parameters
from titan.fsm.state.model import Run, State
from titan.fsm.triggers import ledger, needs
from titan.spec.inputs import date_parameter, fill, with_truths
from titan.spec.model import SCHEDULED_TIME, Scalar
from titan.spec.namespaces import qualified
from titan.spec.shown_values import shown_parameters


def why_not_counted(state: State, run: Run) -> str:
    """Why the run cannot be the result of its date; "" if it can, or has no date."""
    if not run.date or run.parent_run or run.schedule:
        return ""
    if qualified(run.namespace, run.pipeline or run.name) not in state.pipelines:
        return ""
    if not run.pipeline:
        cause = "it is not a run of the saved pipeline"
    elif ledger.counts(state, run):
        return ""
    elif values := unusual_parameters(state, run):
        cause = f"it has {parameter_words(values)}"
    else:
        cause = "it lacks the usual parameters or interval"
    return f"it does not count as the result of {run.date}, because {cause}"


def unusual_parameters(state: State, run: Run) -> dict[str, Scalar]:
    """Those that differ from the defaults and from what the closest schedule gives, as they are shown."""
    pipeline = qualified(run.namespace, run.pipeline)
    if run.schedule or (saved := state.pipelines.get(pipeline)) is None:
        return {}
    inputs, given = saved.latest.inputs, chosen_parameters(state, run).sources.given
    day = date_parameter(inputs)
    dated: dict[str, Scalar] = {day: run.date} if day and run.date else {}
    schedules = needs.schedules_of(state, pipeline).values() if run.date else ()
    each = (scheduled_parameters(one, run.date, run.interval) for one in schedules)
    found = []
    for supplied in [one for one in each if not isinstance(one, Rejected)] or [{}]:
        usual = fill(inputs, with_truths(inputs, dated | supplied), complete=False, also=True)[0]
        names = [name for name in (*given, *supplied) if name != SCHEDULED_TIME]
        values = {name: run.parameters[name] for name in names if name in run.parameters}
        found.append({name: one for name, one in values.items() if one != usual.get(name)})
    return shown_parameters(min(found, key=len))[0]
