"""Open runs, to which a client adds jobs over time. Owns `Run.open_until_ms`.

An open run does not finish whenever its jobs have, so it notifies, fires triggers and enters retention
once. Being open is a lease: the run of a client that died finishes by itself.
"""

from __future__ import annotations

from titan.api.calls import KeepRunOpen
from titan.fsm.graph import propagation
from titan.fsm.jobs import lifecycle
from titan.fsm.kernel import timers
from titan.fsm.kernel.events import RunChanged
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome
from titan.fsm.results import tolerance
from titan.fsm.state.model import Run, State
from titan.ids import RunId
from titan.limits import OPEN_RUN_MS_MAX


@handles(KeepRunOpen)
def keep_run_open(state: State, cmd: KeepRunOpen, at: Stamp) -> Outcome:
    """Renew or end the lease. Answers whether the run is open: one that is not does not become so."""
    run = state.runs.get(cmd.run)
    if run is None or not run.open_until_ms:
        return Applied(False)
    refusal = propagation.why_not_now(state, run)
    if refusal is not None:
        return refusal
    turn = Turn(state, at)
    if cmd.handled:
        tolerance.tolerate_handled(turn, run, cmd.handled)
        lifecycle.refresh_run(turn, run)
    if cmd.open_ms > 0:
        lease(turn, run, open_ms=cmd.open_ms)
    else:
        close(turn, (run.id,))
    return turn.done(cmd.open_ms > 0)


def lease(turn: Turn, run: Run, *, open_ms: int) -> None:
    """Keep the run open for so long from now, within the limit."""
    due_ms = turn.at.now_ms + min(open_ms, OPEN_RUN_MS_MAX)
    if due_ms != run.open_until_ms:
        run.open_until_ms = due_ms
        timers.set_timer(turn.state, timers.OPEN_RUN, run.id, due_ms=due_ms)


def close(turn: Turn, key: tuple[str, ...]) -> None:
    """The run finishes when its jobs have, which may be now."""
    run = turn.state.runs[RunId(key[0])]
    run.open_until_ms = 0
    lifecycle.refresh_run(turn, run)
    if not run.ended_ms:  # its view has changed all the same
        turn.events.append(RunChanged(run.id, run.state.value, over=False))
