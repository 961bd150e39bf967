"""Keeps an encrypted copy of the key ring in the state, so that every backup has the keys it needs."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field

from titan.api.backups import EncryptedKeyring, StoreKeyring
from titan.errors import Unavailable
from titan.fsm.kernel.outcomes import Rejected
from titan.master.keys.escrow import is_escrowed
from titan.master.keys.exchange import KeyExchange
from titan.master.leader.services import LeaderService
from titan.security import recovery
from titan.security.keyring import Keyring, packed


@dataclass(eq=False)
class KeyEscrow(LeaderService):
    """Escrows the key ring. `KeyExchange.share` also calls `tick`, to store a new key before its use."""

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
