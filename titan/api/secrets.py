"""The vault: secrets that jobs use and nobody reads back. Handlers: `titan/fsm/secrets`.

What enters the log is sealed by a key that lies beside it (`titan/security/keyring.py`). Clients send a
value by `PutSecret`, a message, to the leader, which seals it.
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.base import ClientCommand, Command, Query
from titan.spec.version_gates import Since


class KeepSecret(Command, frozen=True, kw_only=True, tag="secret.set"):
    """Add a secret or replace one. Answers "made" or "changed". `allowed`: patterns of names of pipelines
    and runs; None leaves what there is, and everybody may use a new one."""

    since: ClassVar[int] = Since.SECRETS
    name: str
    sealed: bytes
    key: str  # of the key ring, by which it was sealed
    allowed: tuple[str, ...] | None = None
    by: str = ""


class ResealSecret(Command, frozen=True, kw_only=True, tag="secret.reseal"):
    """The same value under another key. Refused when the secret was set since `revision`."""

    since: ClassVar[int] = Since.SECRETS
    name: str
    revision: int
    sealed: bytes
    key: str


class FinishRotation(Command, frozen=True, kw_only=True, tag="secret.rotate"):
    """Every secret is sealed by this key by now, and others can be dropped; refused when one is not.
    Answers how many there are."""

    since: ClassVar[int] = Since.SECRETS
    key: str


class RemoveSecret(ClientCommand, frozen=True, kw_only=True, tag="secret.remove"):
    """Forget a secret. Jobs that name it fail before they start."""

    since: ClassVar[int] = Since.SECRETS
    name: str


class ListSecrets(Query, frozen=True, kw_only=True, tag="secrets"):
    """Every secret by name, without its value → list[SecretView]."""


class SecretView(msgspec.Struct, frozen=True, kw_only=True):
    """A secret as people see it. `allowed` () means every pipeline; `used_by` is a pipeline or run."""

    name: str
    allowed: tuple[str, ...]
    set_ms: int
    set_by: str
    used_ms: int  # 0: never
    used_by: str
