"""Carries secrets to the leader, which alone encrypts and decrypts them (`titan/master/keys`)."""

from __future__ import annotations

from titan.wire.messages.base import Message, RequestRules, Scoped


class PutSecret(Scoped, frozen=True, kw_only=True, tag="secret.put"):
    """Call → `WriteDone`, whose value is "made" or "changed". `allowed`: see `KeepSecret`."""

    rules = RequestRules("operate", "set secrets", at_leader=True)

    name: str
    value: str
    allowed: tuple[str, ...] | None = None
    who: str = ""

    def __repr__(self) -> str:
        return f"<put the secret {self.name}>"  # for nobody's log


class RotateSecrets(Message, frozen=True, kw_only=True, tag="secret.rotate"):
    """Call → `WriteDone` once every secret is encrypted by a new key; its value says how many."""

    rules = RequestRules("operate", "rotate secrets", at_leader=True)

    who: str = ""
