"""What people see of secrets: everything but the values."""

from __future__ import annotations

from titan.api.secrets import ListSecrets, ListSecretTimes, SecretView
from titan.fsm.secrets import reserved, uses
from titan.fsm.state.model import State


def list_secrets(state: State, _: ListSecrets) -> list[SecretView]:
    """By name."""
    needed_by: dict[str, dict[str, None]] = {}
    declared = ((use.secret, use.description) for use in uses.declared(state))
    for name, use in (*declared, *reserved.described(state)):
        needed_by.setdefault(name, {})[use] = None
    return [
        SecretView(
            name=name,
            allowed=one.allowed,
            set_ms=one.set_ms,
            set_by=one.set_by,
            used_ms=one.used_ms,
            used_by=one.used_by,
            needed_by=tuple(needed_by.get(name, ())),
        )
        for name, one in sorted(state.secrets.items())
    ]


def list_secret_times(state: State, _: ListSecretTimes) -> dict[str, int]:
    """Answers `ListSecretTimes`."""
    return {name: one.first_set_ms for name, one in sorted(state.secrets.items())}
