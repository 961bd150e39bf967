"""What has happened inside the cluster reaches the triggers: runs that ended, keys that changed.

The state machine keeps what has happened until it was looked at (`titan/fsm/triggers/outbox.py`). This asks
the conditions and proposes what follows; the state machine takes each event once, whoever proposes it how
often. Owns no state.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from itertools import islice
from typing import Final

import msgspec

from titan.api.triggers import TakeEvent
from titan.fsm.state.model import State
from titan.fsm.state.triggers import Trigger
from titan.fsm.triggers.told import event_of, id_of
from titan.limits import NAME_CHARS_MAX
from titan.master.leader.services import LeaderService
from titan.spec.triggers import FAILED, SKIPPED, Event, Verdict, judge

log = logging.getLogger(__name__)

AT_ONCE: Final = 20  # events of one trigger that share a round


class EventTriggers(LeaderService):
    """Evaluates the events that are queued for triggers."""

    period_s = 0.1

    async def tick(self) -> None:
        """Process the oldest events of every trigger."""
        state = self.term.state
        for trigger in [one for one in state.triggers.values() if one.waiting]:
            found = [
                command_for(state, trigger, subject)
                for subject in list(islice(trigger.waiting, AT_ONCE))
            ]
            await asyncio.gather(*[self.term.submit(command) for command in found])


def command_for(state: State, trigger: Trigger, subject: str) -> TakeEvent:
    """What the event comes to, for the state machine to carry out."""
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
    """An event that cannot be evaluated fails alone, instead of blocking those behind it."""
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
