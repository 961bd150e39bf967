"""Delivers cluster events, such as ended runs and changed keys, to triggers.

The state machine keeps what has happened until it was looked at (`titan/fsm/kernel/trigger_outbox.py`).
This asks the conditions and proposes what follows; the state machine takes each event once, whoever
proposes it how often. Owns no state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice
from typing import Final

import msgspec

from titan.api.triggers import TakeEvent
from titan.fsm.dates import links
from titan.fsm.dates.calendars import open_dates
from titan.fsm.dates.links import date_trigger
from titan.fsm.dates.steps import steps_due
from titan.fsm.expressions.trigger_data import event_of, id_of
from titan.fsm.state.model import State
from titan.fsm.state.triggers import Ledger, Trigger
from titan.limits import CALENDARS_PER_TURN, NAME_CHARS_MAX
from titan.master.leader.services import LeaderService
from titan.spec.triggers import FAILED, SKIPPED, Event, Verdict, judge

log = logging.getLogger(__name__)

AT_ONCE: Final = 20  # events of one trigger that share a round
IDLE_MS: Final = 5000  # until a change that touches no ledger is noticed, as that of a schedule


class EventTriggers(LeaderService):
    """Evaluates the events that are queued for triggers."""

    period_s = 0.1

    def is_dormant(self) -> bool:
        return not self.term.state.triggers

    async def tick(self) -> None:
        """Process the oldest events of each trigger in turn, so as to keep up with a burst."""
        while await self._take_round():
            pass

    async def _take_round(self) -> bool:
        """Return whether a trigger has advanced and has more events."""
        state, has_more = self.term.state, False
        for trigger in [one for one in state.triggers.values() if one.waiting]:
            subjects = list(islice(trigger.waiting, AT_ONCE))
            found = [command_for(state, trigger, subject) for subject in subjects]
            await asyncio.gather(*[self.term.submit(command) for command in found])
            if trigger.waiting and any(subject not in trigger.waiting for subject in subjects):
                has_more = True
        return has_more


@dataclass
class DateTriggers(LeaderService):
    """Releases and starts the runs whose dates have what they depend on."""

    now_ms: Callable[[], int]
    period_s = 0.1
    _idle: dict[str, object] = field(default_factory=dict, init=False)
    _closed: dict[str, tuple[Ledger, int]] = field(default_factory=dict, init=False)

    def is_dormant(self) -> bool:
        return not self.term.state.ledgers

    async def tick(self) -> None:
        """Advance due dates. A ledger with nothing open is skipped until it changes."""
        state, now_ms = self.term.state, self.now_ms()
        closed = self._closed = {
            name: one
            for name, one in self._closed.items()
            if state.ledgers.get(name) is one[0] and one[0].changed == one[1]
        }
        idle, self._idle = self._idle, {}
        names = [name for name in state.ledgers if name not in closed]
        # However many pipelines wait, looking again takes the same share of the leader's time.
        round_number = now_ms // (IDLE_MS * (1 + len(names) // CALENDARS_PER_TURN))
        for count, pipeline in enumerate(names, start=1):
            if count % CALENDARS_PER_TURN == 0:
                await asyncio.sleep(0)
            if (ledger := state.ledgers.get(pipeline)) is None:
                continue
            trigger = date_trigger(state, pipeline)
            above = links.above(state, trigger) if trigger else []
            ledgers = (ledger, *filter(None, (state.ledgers.get(link.pipeline) for link in above)))
            seen = (
                # An entry that is still being applied may change a ledger again.
                [min(one.changed, state.index) for one in ledgers],
                trigger and (trigger.revision, trigger.is_paused, len(state.pauses)),
                round_number,
            )
            if idle.get(pipeline) == seen:
                self._idle[pipeline] = seen
            elif trigger is None or not open_dates(ledger.dates):
                closed[pipeline] = ledger, min(ledger.changed, state.index)
            elif steps := [*steps_due(state, trigger, now_ms=now_ms)]:
                await asyncio.gather(*map(self.term.submit, steps))
            else:
                self._idle[pipeline] = seen
                await asyncio.sleep(0)


def command_for(state: State, trigger: Trigger, subject: str) -> TakeEvent:
    """Evaluate an event, and build the command that applies the verdict."""
    verdict = evaluate(trigger, lambda: event_of(state, trigger, subject))
    write = trigger.writes.get(subject)
    if write is not None and write.is_deleted and _needs_value(state, trigger, verdict):
        verdict = Verdict(SKIPPED, {}, "the key was deleted, and the run needs its value")
    return TakeEvent(
        name=trigger.name,
        revision=trigger.revision,
        id=id_of(subject, trigger.waiting[subject]),
        outcome=verdict.outcome,
        parameters=verdict.parameters,
        what=f"{trigger.spec.on} {write.key if write else subject}"[:NAME_CHARS_MAX],
        why=verdict.why,
    )


def _needs_value(state: State, trigger: Trigger, verdict: Verdict) -> bool:
    saved = state.pipelines.get(trigger.pipeline)
    required = {name for name, one in saved.latest.inputs.items() if one.required} if saved else ()
    lacking = (name for name, value in verdict.parameters.items() if value is None)
    return verdict.outcome == FAILED or any(name in required for name in lacking)


def evaluate(trigger: Trigger, read: Callable[[], Event | None]) -> Verdict:
    """Evaluate an event. If that raises, the event fails alone instead of blocking those behind it."""
    try:
        event = read()
        if event is None:
            return Verdict(SKIPPED, {}, "the run has been deleted")
        verdict = judge(trigger.spec, event)
        msgspec.msgpack.encode(verdict)
    except Exception as error:
        log.exception("cannot evaluate an event of %s", trigger.name)
        return Verdict(FAILED, {}, f"internal error: {type(error).__name__}")
    return verdict
