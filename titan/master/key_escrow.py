"""Keeps an encrypted copy of the key ring in the state, so that every backup has the keys it needs."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from dataclasses import dataclass, field

from titan.api.backups import EncryptedKeyring, StoreKeyring
from titan.errors import Unavailable, UserError
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import State
from titan.master.key_exchange import KeyExchange
from titan.master.leader.services import LeaderService
from titan.security import recovery
from titan.security.keyring import Keyring, KeyringMissing, packed


@dataclass(eq=False)
class KeyEscrow(LeaderService):
    """`KeyExchange.share` also calls `tick`, so a new key is stored before anything uses it."""

    keyring: Keyring
    keys: KeyExchange
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    period_s = 0.5

    def __post_init__(self) -> None:
        self.keys.on_shared = self._tick_while_leading

    async def _tick_while_leading(self) -> None:
        if self.term.is_on:
            await self.tick()

    async def tick(self) -> None:
        """Encrypt the key ring again if it or the recovery key has changed."""
        async with self._lock:
            recipient = self.term.state.trust.recovery_key
            if not recipient or is_escrowed(self.term.state, self.keyring):
                return
            await self.keys.catch_up()  # a new leader may have missed a key
            data = recovery.encrypt(packed(self.keyring.beside(())), recipient=recipient)
            keyring = EncryptedKeyring(recipient=recipient, labels=self.keyring.labels, data=data)
            outcome = (await self.term.propose(StoreKeyring(keyring=keyring))).outcome
            if isinstance(outcome, Rejected):
                raise Unavailable(outcome.why)


def is_escrowed(state: State, keyring: Keyring) -> bool:
    """Whether the state has all these keys, encrypted for the current recovery key."""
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
