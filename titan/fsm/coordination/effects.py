"""Effects that may be part of a batch: the registry, and what a batch looks like while it is checked.

Every effect has two functions. `check(draft, command)` refuses it or answers a ticket; it sees the state
and, on the draft's pads, what the effects before it will do, and notes there what it will do itself. It
changes nothing else. Once the whole batch is checked, `apply(turn, command, ticket)` carries it out and
answers; it cannot refuse. A noun registers its effects in its own file, adds their commands to
`commands.effects.Effect`, and needs nothing else here.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple, TypeVar

import msgspec

from titan.api.base import Command
from titan.api.effects import CommitEffects
from titan.fsm.coordination.locks import why_not_held
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.state.model import State
from titan.limits import EFFECTS_PER_COMMIT_MAX
from titan.spec.messages import msg

T = TypeVar("T")


class Draft(msgspec.Struct):
    """A batch that is being checked."""

    state: State
    at: Stamp
    pads: dict[type, Any] = msgspec.field(default_factory=dict)

    def pad(self, kind: type[T]) -> T:
        """Return the batch's scratch record of type `kind`, creating it on first use."""
        found = self.pads.get(kind)
        if found is None:
            found = self.pads[kind] = kind()
        made: T = found
        return made


class Batchable(NamedTuple):
    """Holds the functions that check and apply one kind of effect; see the module."""

    check: Callable[[Draft, Any], Any]  # a ticket of any kind, or Rejected
    apply: Callable[[Turn, Any, Any], Any]


BATCHABLES: dict[type[Command], Batchable] = {}


def batchable(
    kind: type[Command],
    *,
    check: Callable[[Draft, Any], Any],
    apply: Callable[[Turn, Any, Any], Any],
) -> None:
    """Let a command be an effect of a batch."""
    assert kind not in BATCHABLES, f"{kind.__name__} is batchable twice"
    BATCHABLES[kind] = Batchable(check, apply)


def checked(draft: Draft, command: Command) -> Any:
    """Return the ticket of one more effect, or why the batch cannot have it."""
    known = BATCHABLES.get(type(command))
    if known is None:
        return Rejected("not_supported", f"{type(command).__name__} cannot be part of a batch")
    return known.check(draft, command)


@handles(CommitEffects)
def commit_effects(state: State, cmd: CommitEffects, at: Stamp) -> Outcome:
    """Check everything, then do everything. Answers what each effect answers, in order."""
    if len(cmd.effects) > EFFECTS_PER_COMMIT_MAX:
        why = msg(
            "{} effects; one commit can have at most {}", len(cmd.effects), EFFECTS_PER_COMMIT_MAX
        )
        return Rejected("too_large", why)
    refusal = why_not_held(state, cmd.lock, cmd.token)
    if refusal is not None:
        return refusal
    draft = Draft(state, at)
    tickets: list[Any] = []
    for place, effect in enumerate(cmd.effects, start=1):
        ticket = checked(draft, effect)
        if isinstance(ticket, Rejected):
            why = f"effect {place} of {len(cmd.effects)}: {ticket.why}"
            return msgspec.structs.replace(ticket, why=why)
        tickets.append(ticket)
    turn = Turn(state, at)
    return turn.done(
        [
            BATCHABLES[type(effect)].apply(turn, effect, ticket)
            for effect, ticket in zip(cmd.effects, tickets, strict=True)
        ]
    )
