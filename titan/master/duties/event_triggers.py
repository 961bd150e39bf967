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
from titan.fsm.dates.calendars import steps_due
from titan.fsm.dates.needs import beside, date_trigger
from titan.fsm.expressions.trigger_data import event_of, id_of
from titan.fsm.state.model import State
from titan.fsm.state.triggers import Trigger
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
        """Process the oldest events of every trigger."""
        state = self.term.state
        for trigger in [one for one in state.triggers.values() if one.waiting]:
            found = [
                command_for(state, trigger, subject)
                for subject in list(islice(trigger.waiting, AT_ONCE))
            ]
            await asyncio.gather(*[self.term.submit(command) for command in found])


@dataclass
class DateTriggers(LeaderService):
    """Releases and starts the runs whose dates have what they depend on."""

    now_ms: Callable[[], int]
    period_s = 0.1
    _idle: dict[str, object] = field(default_factory=dict, init=False)

    def is_dormant(self) -> bool:
        return not self.term.state.ledgers

    async def tick(self) -> None:
        """Advance due dates. An idle trigger is skipped until a ledger changes, or for a few seconds."""
        state, now_ms = self.term.state, self.now_ms()
        idle, self._idle = self._idle, {}
        for count, pipeline in enumerate(list(state.ledgers), start=1):
            if count % CALENDARS_PER_TURN == 0:
                await asyncio.sleep(0)
            if (trigger := date_trigger(state, pipeline)) is None:
                continue
            names = (pipeline, *(beside(pipeline, one) for one in trigger.spec.upstream))
            seen = (
                # An entry that is still being applied may change a ledger again.
                [min(state.ledgers[name].changed, state.index) for name in names],
                (trigger.revision, trigger.is_paused, len(state.pauses)),
                now_ms // IDLE_MS,
            )
            steps = (
                [] if idle.get(pipeline) == seen else [*steps_due(state, trigger, now_ms=now_ms)]
            )
            if steps:
                await asyncio.gather(*map(self.term.submit, steps))
            else:
                self._idle[pipeline] = seen


def command_for(state: State, trigger: Trigger, subject: str) -> TakeEvent:
    """Evaluate an event, and build the command that applies the verdict."""
    verdict = evaluate(trigger, lambda: event_of(state, trigger, subject))
    return TakeEvent(
        name=trigger.name,
        revision=trigger.revision,
        id=id_of(subject, trigger.waiting[subject]),
        outcome=verdict.outcome,
        parameters=verdict.parameters,
        what=f"{trigger.spec.on} {subject}"[:NAME_CHARS_MAX],
        why=verdict.why,
    )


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
