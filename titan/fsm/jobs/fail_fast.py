"""`fail_fast`: cancelling the other instances of a foreach job that can no longer complete.

The foreach job itself then fails as usual, so its children follow their trigger rules.
"""

from __future__ import annotations

from titan import limits
from titan.api.states import JobState
from titan.fsm.jobs import foreach, lifecycle
from titan.fsm.jobs.cancel import end_together
from titan.fsm.kernel.handlers import Turn
from titan.fsm.results import tolerance
from titan.fsm.state.watched import read_only
from titan.ids import JobId, RunId


def stop(turn: Turn, key: tuple[str, ...]) -> None:
    """Cancel as many as one entry can afford. The run is settled."""
    run, name = turn.state.runs[RunId(key[0])], JobId(key[1])
    del run.failing[name]
    jobs = read_only(run.jobs)
    instances = [jobs[one] for one in foreach.instances(run, name)]
    culprit = next((one for one in instances if tolerance.has_failed(run, one)), None)
    live = [one.id for one in instances if not one.state.is_over]
    if culprit is None or not live:  # it may have been retried meanwhile
        return
    now, reason = live[: limits.FOREACH_PER_ENTRY], f"fail_fast: '{culprit.id}' has failed"
    run.stopped.update(dict.fromkeys(now))
    end_together(turn, run, [(run.jobs[one], JobState.CANCELLED, reason) for one in now])
    turn.at.budget.left -= len(instances)
    if len(now) < len(live):
        tolerance.stop_soon(turn, run, name)
    lifecycle.refresh_run(turn, run)
