"""Checks a key ring against the state: its encrypted copy, and the secrets that need it."""

from __future__ import annotations

from collections.abc import Iterator

from titan.errors import UserError
from titan.fsm.state.model import State
from titan.security.keyring import Keyring, KeyringMissing


def is_escrowed(state: State, keyring: Keyring) -> bool:
    """Return whether the state has all these keys, encrypted for the current recovery key."""
    stored = state.trust.keyring
    if stored is None or stored.recipient != state.trust.recovery_key:
        return False
    return not keyring.beside(stored.labels)


def unreadable_secrets(state: State, keyring: Keyring) -> Iterator[str]:
    """Yield the qualified names of the secrets that the key ring cannot decrypt."""
    for name, secret in state.secrets.items():
        try:
            keyring.decrypt(secret.sealed, key_id=secret.key, name=name)
        except (KeyringMissing, UserError):
            yield name
