"""Pauses: what the commands of `titan/api/pauses.py` do."""

from __future__ import annotations

from titan.api.pauses import ListPauses, PauseRun, PauseStarts, PauseView
from titan.fsm.kernel.events import PausesChanged, RunChanged
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.pauses import held_timers
from titan.fsm.rules.pauses import key_of, view_of
from titan.fsm.sharing import claims
from titan.fsm.state.model import State
from titan.fsm.state.records import Pause
from titan.ids import RunId
from titan.limits import NAME_CHARS_MAX, NOTICE_CHARS_MAX, PAUSES_MAX
from titan.spec.messages import msg
from titan.spec.namespaces import plain


@handles(PauseRun)
def pause_run(state: State, cmd: PauseRun, at: Stamp) -> Outcome:
    """Hold one run, or let it go on."""
    run = state.runs.get(cmd.run)
    if run is None:
        return Rejected("unknown_run", msg("run {} not found", cmd.run))
    if cmd.is_paused and run.ended_ms:
        return Rejected("invalid", msg("run {} has already finished", cmd.run))
    outcome = _set(state, cmd, at, key=key_of(run=cmd.run))
    if isinstance(outcome, Applied) and outcome.events:  # whoever shows the run shows this as well
        shown = RunChanged(run.id, run.state.value, bool(run.ended_ms))
        return Applied(outcome.value, events=(*outcome.events, shown))
    return outcome


@handles(PauseStarts)
def pause_starts(state: State, cmd: PauseStarts, at: Stamp) -> Outcome:
    """Hold a pipeline or everything, or let it go on."""
    if len(plain(cmd.pipeline)) > NAME_CHARS_MAX:
        return Rejected("too_large", msg("a name can have at most {} characters", NAME_CHARS_MAX))
    return _set(state, cmd, at, key=key_of(pipeline=cmd.pipeline, namespace=at.namespace))


def _set(state: State, cmd: PauseRun | PauseStarts, at: Stamp, *, key: str) -> Outcome:
    turn = Turn(state, at)
    known = state.pauses.get(key)
    if not cmd.is_paused:
        if known is None:
            return Applied(False)
        end_pause(turn, key)
    elif known is None and len(state.pauses) >= PAUSES_MAX:
        return Rejected("limit", f"at most {PAUSES_MAX} pauses at once; pause everything instead")
    else:
        since_ms = at.now_ms if known is None else known.since_ms
        reason, by = cmd.reason[:NOTICE_CHARS_MAX], cmd.by[:NAME_CHARS_MAX]
        parked = [] if known is None else known.parked
        state.pauses[key] = Pause(reason=reason, by=by, since_ms=since_ms, parked=parked)
    turn.events.append(PausesChanged())
    return turn.done(True)


def end_pause(turn: Turn, key: str) -> None:
    """Removes a pause and releases what it held back."""
    held_timers.release(turn.state, turn.state.pauses.pop(key))
    claims.pause_ended(turn)


def run_forgotten(state: State, run: RunId) -> None:
    """The run is no longer in the state."""
    if pause := state.pauses.pop(key_of(run=run), None):
        held_timers.release(state, pause)


def list_pauses(state: State, _: ListPauses) -> list[PauseView]:
    """Answers `ListPauses`."""
    return [view_of(state, key) for key in state.pauses]
