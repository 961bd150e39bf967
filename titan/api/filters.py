"""Filters whose values are a closed set. They ignore case, and refuse a word that nothing can match."""

from __future__ import annotations

__lazy_modules__ = ["titan.api.commands", "titan.api.shown"]

from collections.abc import Iterable
from typing import Final

from titan.api.commands import KINDS
from titan.api.shown import ACTIONS
from titan.api.states import RunState
from titan.errors import UserError

PAUSED: Final = "PAUSED"  # selects unfinished runs that a pause holds, whatever their state
RUN_STATES: Final = (*RunState, PAUSED)

# What `Audit` rules compute from their command, and so do not declare.
_COMPUTED_KINDS: Final = ("master", "environment")
_COMPUTED_ACTIONS: Final = (
    "master.add", "master.remove", "leader.transfer", "environment.remove", "security.recover",
    "run.resume", "pause.end", "schedule.resume", "trigger.resume", "gate.approve", "gate.reject",
)  # fmt: skip


def state_named(word: str, states: Iterable[str]) -> str:
    """The state in capitals; "" for any. Raises `UserError` for an unknown one."""
    known = [str(one) for one in states]
    if word and not isinstance(word, str):
        raise UserError("state takes one state", hint=f"use one of {', '.join(known)}")
    if word and word.upper() not in known:
        raise UserError(f"unknown state {word[:50]!r}", hint=f"use one of {', '.join(known)}")
    return word.upper()


def audit_kind(word: str) -> str:
    """The kind as the audit log has it, also for a plural."""
    kind = word.lower().removesuffix("s")
    return "team" if kind == "namespace" else kind


def audit_action(word: str) -> str:
    """The action as the audit log has it, also for the name that people are shown."""
    action = word.lower()
    return next((stored for stored, shown in ACTIONS.items() if shown == action), action)


def may_be_about(action: str, kind: str) -> bool:
    """Whether an entry with this action, or with any for "", can be about that kind of object."""
    rules = (one.rules.audit for one in KINDS if one.__struct_config__.tag == action)
    return all(not rule or not isinstance(rule.kind, str) or rule.kind == kind for rule in rules)


def check_audit_filters(*, kind: str, action: str) -> None:
    """Raises `UserError` for an unknown word. For empty results only: another release may have more."""
    rules = {str(one.__struct_config__.tag): one.rules.audit for one in KINDS if one.rules.audit}
    kinds = {one.kind for one in rules.values() if isinstance(one.kind, str)}
    actions = {*rules, *(one.action for one in rules.values() if isinstance(one.action, str))}
    for what, word, all_words in (
        ("kind", kind, {*kinds, *_COMPUTED_KINDS}),
        ("action", action, {*actions, *_COMPUTED_ACTIONS}),
    ):
        known = sorted(one for one in all_words if one and "{" not in one)
        if word and word not in known:
            known = sorted(ACTIONS.get(one, one) for one in known)
            near = [one for one in known if one.startswith(word.partition(".")[0] + ".")] or known
            raise UserError(f"unknown {what} {word[:50]!r}", hint=f"use one of {', '.join(near)}")
