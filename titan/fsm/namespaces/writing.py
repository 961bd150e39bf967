"""The one place where a client's command is confined to its namespace, before any handler sees it.

A run of another namespace does not exist for the command; its names are qualified on the way in and plain
again in the answer. A namespace begins with the first command that takes effect in it.
"""

from __future__ import annotations

from typing import Any

import msgspec

from titan.api.base import Command
from titan.api.commands import Proposal
from titan.api.rules import CLUSTER, RUN, Scope
from titan.api.waits import Wait
from titan.fsm.kernel.handlers import Stamp, handle
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.kernel.slices import Sliced, each
from titan.fsm.namespaces import generations
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE, AttemptId, RunId
from titan.limits import NAMESPACES_MAX
from titan.spec.messages import msg
from titan.spec.namespaces import MARK, plain_text, qualified, why_not_namespace
from titan.spec.version_gates import Since


def namespace_for(state: State, proposal: Proposal) -> str:
    """Where a proposal takes effect: where it says, else where the task that proposes runs."""
    if proposal.command.rules.scope is CLUSTER:
        return DEFAULT_NAMESPACE
    return proposal.namespace or _of_attempt(state, proposal.attempt) or DEFAULT_NAMESPACE


def apply_inside(state: State, proposal: Proposal, at: Stamp) -> Sliced[Outcome]:
    """Hand the command to its handler, confined to its namespace."""
    if proposal.command.rules.scope is CLUSTER:
        return (yield from handle(state, proposal.command, at))
    namespace = namespace_for(state, proposal)
    command = _why_not(state, namespace, at) or _confined(state, proposal.command, namespace)
    if isinstance(command, Rejected):
        return command
    assert isinstance(command, Command)
    if namespace == DEFAULT_NAMESPACE:
        return (yield from handle(state, command, at))
    outcome = yield from handle(state, command, msgspec.structs.replace(at, namespace=namespace))
    if isinstance(outcome, Rejected):
        return msgspec.structs.replace(outcome, why=plain_text(outcome.why, namespace))
    if outcome.value is not False:  # else there was nothing to delete
        generations.begin(state, namespace, now_ms=at.now_ms)
    if not outcome.steps:
        return Applied(_plain_value(outcome.value, namespace), outcome.events)
    values = yield from each(outcome.value, lambda value: _plain_value(value, namespace))
    return Applied(values, outcome.events, outcome.steps)


def _why_not(state: State, namespace: str, at: Stamp) -> Rejected | None:
    if at.attempt and (own := _of_attempt(state, at.attempt)) != namespace:
        why = msg(
            "a job can only act in the namespace of its run, {}, not in {}", own, namespace[:100]
        )
        return Rejected("other_namespace", why)
    return why_not_another(state, namespace)


def why_not_another(state: State, namespace: str) -> Rejected | None:
    """Why the namespace cannot be created; None also if it exists."""
    if namespace == DEFAULT_NAMESPACE or namespace in state.namespaces:
        return None
    if state.version < Since.NAMESPACES:
        return Rejected("not_yet", f"namespaces need version {Since.NAMESPACES} on every master")
    if problem := why_not_namespace(namespace):
        return Rejected("invalid", problem)
    if len(state.namespaces) >= NAMESPACES_MAX:
        why = msg(
            "there are {} namespaces; delete one with `titan namespaces delete`", NAMESPACES_MAX
        )
        return Rejected("too_large", why)
    return None


def _confined(state: State, command: Command | Wait, namespace: str) -> msgspec.Struct:
    """The command with qualified names, or why it cannot be given in the namespace."""
    scope = command.scope if isinstance(command, Wait) else command.rules.scope
    if refusal := _why_not_about(state, command, namespace, scope=scope):
        return refusal
    changes: dict[str, Any] = {}
    for field in scope.names:
        name = getattr(command, field)
        if name[:1] == MARK:
            return Rejected(
                "invalid", msg("{}: a name cannot begin with the character U+FDD0", field)
            )
        if namespace != DEFAULT_NAMESPACE:
            changes[field] = qualified(namespace, name)
    if field := scope.parts:
        changes[field] = tuple(
            [_confined(state, one, namespace) for one in getattr(command, field)]
        )
        for part in changes[field]:
            if isinstance(part, Rejected):
                return part
    return msgspec.structs.replace(command, **changes) if changes else command


def _why_not_about(state: State, command: Any, namespace: str, *, scope: Scope) -> Rejected | None:
    """Why the run or attempt that it names is out of reach, or that nobody has said what it is about."""
    fields = command.__struct_fields__
    if "attempt" in fields and _of_attempt(state, command.attempt) not in ("", namespace):
        return Rejected("attempt_not_live")
    if "run" in fields:
        if _of_run(state, command.run) not in ("", namespace):
            return Rejected("unknown_run", msg("run {} not found", command.run))
        if "stage" in fields and _of_run(state, command.stage) not in ("", namespace):
            return Rejected("unknown_run", msg("run {} not found", command.stage))
    elif namespace != DEFAULT_NAMESPACE and scope is RUN:
        tag = command.__struct_config__.tag
        return Rejected("invalid", msg("{} is only allowed in the default namespace", tag))
    return None


def _of_run(state: State, name: RunId) -> str:
    """The namespace of a run, also of one under construction; "" when there is none."""
    stage = state.stages.get(name)
    run = state.runs.get(name) if stage is None else stage.run
    return "" if run is None else run.namespace


def _of_attempt(state: State, number: AttemptId) -> str:
    attempt = state.attempts.get(number)
    return "" if attempt is None else state.runs[attempt.run].namespace


def _plain_value(value: Any, namespace: str) -> Any:
    if isinstance(value, list):
        return [_plain_value(one, namespace) for one in value]
    return plain_text(value, namespace) if isinstance(value, str) else value
