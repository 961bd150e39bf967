"""Secrets: what the commands of `titan/api/secrets.py` do. The state never has a value or a key."""

from __future__ import annotations

from msgspec.structs import replace

from titan.api.secrets import FinishRotation, KeepSecret, RemoveSecret, ResealSecret
from titan.fsm.kernel.handlers import Stamp, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.rules.namespace_capacity import limit_in
from titan.fsm.secrets import earlier, reserved
from titan.fsm.state.model import State
from titan.fsm.state.secrets import Secret
from titan.limits import (
    NAME_CHARS_MAX,
    SECRET_BYTES_MAX,
    SECRET_PATTERNS_MAX,
    SECRETS_MAX,
    WHO_CHARS_MAX,
)
from titan.spec.messages import msg
from titan.spec.namespaces import plain, spelt
from titan.spec.secrets import why_not_name

_SEAL_BYTES_MAX = 64  # what sealing adds: a nonce and a tag


@handles(KeepSecret)
def keep_secret(state: State, cmd: KeepSecret, at: Stamp) -> Outcome:
    """Who may use one that is there stays, unless the command says otherwise; so does its last use."""
    known = state.secrets.get(cmd.name)
    if refusal := _why_not(state, cmd, is_new=known is None):
        return refusal
    allowed = cmd.allowed if cmd.allowed is not None else known.allowed if known else ()
    values = known.values if known and cmd.repeats else ()
    state.secrets[cmd.name] = Secret(
        sealed=cmd.sealed,
        key=cmd.key,
        allowed=allowed,
        revision=at.index,
        set_ms=at.now_ms,
        set_by=cmd.by,
        used_ms=known.used_ms if known else 0,
        used_by=known.used_by if known else "",
        earlier=earlier.after_change(state, cmd.name, known) if known else (),
        repeats_ms=next((one.first_set_ms for one in values if one.revision == cmd.repeats), 0),
    )
    reserved.remember(state)
    return Applied("made" if known is None else "changed")


def _why_not(state: State, cmd: KeepSecret, *, is_new: bool) -> Rejected | None:
    if problem := why_not_name(plain(cmd.name)):
        return Rejected("invalid", problem)
    if len(cmd.sealed) > SECRET_BYTES_MAX + _SEAL_BYTES_MAX:
        return Rejected("too_large", msg("a secret can have at most {} bytes", SECRET_BYTES_MAX))
    limit = limit_in(state, SECRETS_MAX, formerly=1000)
    if is_new and len(state.secrets) >= limit:
        return Rejected("limit", msg("a cluster can have at most {} secrets; delete some", limit))
    allowed = cmd.allowed or ()
    if len(allowed) > SECRET_PATTERNS_MAX:
        return Rejected(
            "invalid", msg("a secret can have at most {} patterns", SECRET_PATTERNS_MAX)
        )
    if any(not 0 < len(pattern) <= NAME_CHARS_MAX for pattern in allowed):
        return Rejected("invalid", msg("a pattern must have 1 to {} characters", NAME_CHARS_MAX))
    if max(len(cmd.by), len(cmd.key)) > WHO_CHARS_MAX:
        return Rejected(
            "too_large", msg("the author can have at most {} characters", WHO_CHARS_MAX)
        )
    return None


@handles(ResealSecret)
def reseal_secret(state: State, cmd: ResealSecret, _at: Stamp) -> Outcome:
    """Nothing that people see changes."""
    known = state.secrets.get(cmd.name)
    if known is None or all(one.revision != cmd.revision for one in known.values):
        return Rejected("conflict", f"the secret {cmd.name[:100]} was set or removed meanwhile")
    if len(cmd.sealed) > SECRET_BYTES_MAX + _SEAL_BYTES_MAX or len(cmd.key) > WHO_CHARS_MAX:
        return Rejected("too_large", msg("a secret can have at most {} bytes", SECRET_BYTES_MAX))
    if known.revision == cmd.revision:
        known.sealed, known.key = cmd.sealed, cmd.key
    known.earlier = tuple(
        replace(one, sealed=cmd.sealed, key=cmd.key) if one.revision == cmd.revision else one
        for one in known.earlier
    )
    return Applied()


@handles(FinishRotation)
def finish_rotation(state: State, cmd: FinishRotation, _at: Stamp) -> Outcome:
    """Changes nothing: it is the proof that no other key is needed, and the order that the audit tells."""
    for name, secret in state.secrets.items():
        if any(one.key != cmd.key for one in secret.values):
            return Rejected(
                "conflict", f"the secret {spelt(name)} is not encrypted by the new key yet"
            )
    return Applied(len(state.secrets))


@handles(RemoveSecret)
def remove_secret(state: State, cmd: RemoveSecret, _at: Stamp) -> Outcome:
    """What its jobs have got already they keep."""
    if state.secrets.pop(cmd.name, None) is None:
        return Rejected("unknown_secret", msg("secret {} not found", cmd.name[:100]))
    return Applied()
