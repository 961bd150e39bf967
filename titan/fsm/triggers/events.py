"""What happens when something has happened: one run for each event, however often it comes.

Senders repeat what they have no answer to, and two masters may take the same event at once. The id of its
run follows from the trigger and the id of the event, and the trigger remembers those of the newest events:
whichever comes first starts the run, all others are told of it. A web hook whose run could not be started
is tried again when it is sent again: by then people may have mended what was wrong.
"""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.triggers import NoteTrigger, RejectDelivery, TakeEvent
from titan.fsm.channels import telling
from titan.fsm.dates.parameters import date_suppliers, note_event
from titan.fsm.inputs import dated
from titan.fsm.kernel.events import TriggerChanged
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.kernel.trigger_outbox import INSIDE, take
from titan.fsm.mutations.output_readers import why_unserved
from titan.fsm.pipelines.starting import start_saved
from titan.fsm.state.model import Run, State
from titan.fsm.state.triggers import Happened, Trigger, Waiting
from titan.fsm.state.watched import read_only
from titan.fsm.triggers.handlers import unknown
from titan.ids import JobId, RunId
from titan.limits import (
    ERROR_TEXT_BYTES_MAX,
    EVENT_ID_CHARS_MAX,
    NAME_CHARS_MAX,
    NOTICE_CHARS_MAX,
    TRIGGER_FILES_MAX,
    TRIGGER_HOPS_MAX,
    TRIGGER_REJECTIONS_KEPT,
    TRIGGER_REMEMBERED_MAX,
)
from titan.spec import portable
from titan.spec.inputs import date_given
from titan.spec.messages import msg
from titan.spec.triggers import FAILED, FILES, KEY, PIPELINE, REJECTED, SKIPPED, STARTED, WEBHOOK
from titan.spec.version_gates import Since

PAUSED: Final = "the trigger is paused"


@handles(TakeEvent)
def take_event(state: State, cmd: TakeEvent, at: Stamp) -> Outcome:
    """Answers the outcome, the run's id, why there is none, and whether the event had come before."""
    trigger = state.triggers.get(cmd.name)
    refusal = _why_not(trigger, cmd)
    if refusal is not None or trigger is None:
        return refusal or unknown(cmd.name)
    turn = Turn(state, at, [TriggerChanged(cmd.name)])
    if trigger.spec.on == WEBHOOK and trigger.rejected:
        _set_problem(turn, trigger, "")
    run = trigger.run_of(cmd.id)
    if run in trigger.seen:
        return turn.done([*_repeated(trigger, cmd.id, run), True])
    subject, waiting = _waiting(trigger, cmd.id)
    if trigger.spec.on in INSIDE and waiting is None:
        return Rejected("stale_event", msg("this event is no longer pending"))
    if subject in trigger.writes and subject != next(iter(trigger.writes)):
        return Rejected("stale_event", "an earlier write is still pending")
    found = _settle(turn, trigger, cmd, run, hops=0 if waiting is None else waiting.hops + 1)
    if waiting is not None and cmd.id == f"{subject}@{waiting.at}":
        take(trigger, subject)  # else it has changed again meanwhile
    if not _can_be_redelivered(state, trigger, found):
        if len(trigger.seen) >= _remembered_max(trigger):
            del trigger.seen[next(iter(trigger.seen))]
        trigger.seen[run] = bool(found.run)
    trigger.note(found)
    return turn.done([found.outcome, found.run, found.why, False])


def _why_not(trigger: Trigger | None, cmd: TakeEvent) -> Rejected | None:
    if trigger is None:
        return unknown(cmd.name)
    if cmd.revision != trigger.revision:
        return Rejected("stale_trigger", msg("'{}' was redefined", cmd.name))
    if not 0 < len(cmd.id) <= EVENT_ID_CHARS_MAX or len(cmd.what) > NAME_CHARS_MAX:
        return Rejected(
            "invalid", msg("an event's id must have 1 to {} characters", EVENT_ID_CHARS_MAX)
        )
    if cmd.outcome not in (STARTED, SKIPPED, FAILED):
        return Rejected("invalid", msg("unknown event outcome '{}'", cmd.outcome[:50]))
    is_full = trigger.spec.on == FILES and len(trigger.seen) >= TRIGGER_FILES_MAX
    if (
        is_full and trigger.run_of(cmd.id) not in trigger.seen
    ):  # one that is forgotten would come again
        return Rejected(
            "too_large", msg("'{}' already tracks {} files", cmd.name, TRIGGER_FILES_MAX)
        )
    return None


def _can_be_redelivered(state: State, trigger: Trigger, event: Happened) -> bool:
    if trigger.is_paused and state.version >= Since.REDELIVERY_AFTER_PAUSE:
        return trigger.spec.on not in INSIDE
    return event.outcome == FAILED and trigger.spec.on == WEBHOOK


def _remembered_max(trigger: Trigger) -> int:
    return TRIGGER_FILES_MAX if trigger.spec.on == FILES else TRIGGER_REMEMBERED_MAX


def _waiting(trigger: Trigger, event: str) -> tuple[str, Waiting | None]:
    """The run or key that the event is about, as it waits: since then, or for a later change."""
    subject, _, at = event.rpartition("@")
    waiting = trigger.waiting.get(subject)
    if waiting is None or not portable.masked(at).isdecimal() or int(at) > waiting.at:
        return subject, None
    return subject, waiting


def _repeated(trigger: Trigger, event: str, run: RunId) -> tuple[str, str, str]:
    """Count it, as long as the event itself is remembered."""
    known = next((one for one in reversed(trigger.events) if one.id == event), None)
    if known is None:
        return (STARTED, run, "") if trigger.seen[run] else (SKIPPED, "", msg("duplicate event"))
    again = msgspec.structs.replace(known, repeats=known.repeats + 1)
    trigger.events = tuple([again if one is known else one for one in trigger.events])
    return known.outcome, known.run, known.why


def _settle(turn: Turn, trigger: Trigger, cmd: TakeEvent, run: RunId, *, hops: int) -> Happened:
    outcome, why = cmd.outcome, cmd.why
    is_of_run = trigger.spec.on == PIPELINE
    cause = turn.state.runs.get(RunId(cmd.id.rpartition("@")[0])) if is_of_run else None
    if trigger.is_paused:
        outcome, why = SKIPPED, PAUSED
    elif cause is not None and (unserved := why_unserved(turn.state, trigger, cause)):
        outcome, why = FAILED, unserved
    elif outcome == STARTED and hops > TRIGGER_HOPS_MAX:
        outcome, why = FAILED, msg("the limit of {} chained triggers is reached", TRIGGER_HOPS_MAX)
    if outcome == STARTED:
        date = cause.date if cause else ""
        given = "" if date else _date_given(turn.state, trigger, cmd)
        refusal = start_saved(
            turn,
            run,
            trigger.pipeline,
            parameters=cmd.parameters,
            owner=trigger.owner,
            token=trigger.token,
            generation=trigger.generation,
            set_at=trigger.revision,
            trigger=trigger.name,
            hops=hops,
            cause=cause.id if cause is not None and cause.date else "",
            no_cache=cause is not None and _is_repeated(turn.state, cause),
            is_uncached=cause is not None and (bool(cause.marks) or cause.is_uncached),
            repeats_date=bool(given),
            date=date or given,
            interval=None if cause is None else cause.interval,
        )
        why = "" if refusal is None else refusal.why
        outcome = FAILED if why else STARTED
        if refusal is None:
            note_event(turn.state.runs[run], trigger)
    return settled(turn, trigger, cmd.id, outcome, run, what=cmd.what, why=why)


def _date_given(state: State, trigger: Trigger, cmd: TakeEvent) -> str:
    """Return the date that the event gives the pipeline's date parameter, as a person could."""
    saved = state.pipelines.get(trigger.pipeline)
    if saved is None or state.version < Since.EVENT_DATES:
        return ""
    supplied = date_suppliers(state, trigger.pipeline)
    return date_given(saved.latest.inputs, cmd.parameters, supplied=supplied)


def _is_repeated(state: State, cause: Run) -> bool:
    """Whether the run has redone work, or done that of its date. What it has changed is in no cache key
    of the triggered run."""
    if state.version < Since.REPEATED_CAUSES:
        return False
    if JobId("") in cause.reopened or cause.rerun_of or cause.no_cache or cause.repeats_date:
        return True
    jobs = read_only(cause.jobs).values()
    return cause.uses_dates and any(dated.may_read_date(state, cause, one) for one in jobs)


def has_lost_write(state: State, trigger: Trigger) -> bool:
    """Whether a write has started no run since the trigger was set. No later write makes up for it."""
    return _counts_writes(state, trigger) and trigger.last_error_ms > trigger.set_ms


def _counts_writes(state: State, trigger: Trigger) -> bool:
    return trigger.spec.on == KEY and state.version >= Since.EVERY_EVENT


def settled(
    turn: Turn, trigger: Trigger, event: str, outcome: str, run: RunId, *, what: str, why: str
) -> Happened:
    """Tell the channels what became of an event."""
    if outcome == STARTED and not has_lost_write(turn.state, trigger):
        telling.event_started(turn, trigger, run=run)
    if outcome == FAILED:
        error = f"{what}: {why}" if _counts_writes(turn.state, trigger) else why
        _record_error(turn, trigger, error)
        telling.event_failed(turn, trigger, why=error)
    return Happened(
        id=event,
        at_ms=turn.at.now_ms,
        outcome=outcome,
        run=run if outcome == STARTED else RunId(""),
        what=what,
        why=why[:ERROR_TEXT_BYTES_MAX],
    )


@handles(NoteTrigger)
def note_trigger(state: State, cmd: NoteTrigger, at: Stamp) -> Outcome:
    """What the leader has found while it looked for files."""
    trigger = state.triggers.get(cmd.name)
    if trigger is None:
        return unknown(cmd.name)
    if cmd.revision != trigger.revision:
        return Rejected("stale_trigger", msg("'{}' was redefined", cmd.name))
    turn = Turn(state, at, [TriggerChanged(cmd.name)])
    _set_problem(turn, trigger, cmd.problem[:ERROR_TEXT_BYTES_MAX])
    for run in cmd.gone if trigger.spec.on == FILES else ():
        trigger.seen.pop(run, None)
    shown = [one for one in trigger.events if trigger.run_of(one.id) in trigger.seen]
    if cmd.gone and trigger.spec.on == FILES:
        trigger.events = tuple(shown)
    return turn.done()


@handles(RejectDelivery)
def reject_delivery(state: State, cmd: RejectDelivery, at: Stamp) -> Outcome:
    """The trigger counts as failing until a valid delivery arrives."""
    trigger = state.triggers.get(cmd.name)
    if trigger is None or trigger.spec.on != WEBHOOK:
        return unknown(cmd.name)
    turn, why = Turn(state, at, [TriggerChanged(cmd.name)]), cmd.why[:NOTICE_CHARS_MAX]
    what = f"request from {cmd.sender}"[:NAME_CHARS_MAX]
    others = [one for one in trigger.rejected if one.why != why][1 - TRIGGER_REJECTIONS_KEPT :]
    trigger.rejected = (*others, Happened("", at.now_ms, REJECTED, what=what, why=why))
    _set_problem(turn, trigger, f"a delivery was rejected: {why}")
    return turn.done()


def _set_problem(turn: Turn, trigger: Trigger, problem: str) -> None:
    trigger.problem = problem
    if not problem:
        telling.source_recovered(turn, trigger)
    elif turn.state.version >= Since.LAST_ERRORS:
        _record_error(turn, trigger, problem)
        telling.source_failed(turn, trigger)


def _record_error(turn: Turn, trigger: Trigger, error: str) -> None:
    if turn.state.version >= Since.LAST_ERRORS:
        trigger.last_error, trigger.last_error_ms = error[:ERROR_TEXT_BYTES_MAX], turn.at.now_ms
