"""Tokens: for machines that join (with the digest of the cluster's authority), and for programs.

A token is shown once. The cluster keeps its id and the SHA-256 of its secret: 128 random bits need no
slow hash. `Token.parse` tells a token that was cut off from a wrong one, since people copy them by hand.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
import zlib
from dataclasses import dataclass
from typing import Final

from titan.wire.distrust import distrust

JOIN: Final = "join"  # for machines: `role` says master or worker, `authority` the digest to expect
ACCESS: Final = "access"  # for people's sessions, programs and tasks

OFFLINE: Final = "new"  # as the authority of a token that was made before its cluster

_ALPHABET: Final = "0123456789abcdefghjkmnpqrstvwxyz"  # Crockford's base 32: no i, l, o, u
_ID_CHARS: Final = 10
_SECRET_BYTES: Final = 16


@dataclass(frozen=True, slots=True)
class Token:
    """A token as its owner has it. `str()` is what people copy; `repr` never shows the secret."""

    kind: str
    id: str
    secret: bytes
    role: str = ""
    authority: str = ""  # 64 hex digits

    def __str__(self) -> str:
        parts = ["titan", self.kind, *([self.role, self.authority] if self.kind == JOIN else [])]
        body = "-".join([*parts, self.id, _encode(self.secret)])
        return f"{body}-{_checksum(body)}"

    def __repr__(self) -> str:
        return f"<token {self.kind} {self.id}>"

    @property
    def digest(self) -> bytes:
        """What the cluster keeps."""
        return hashlib.sha256(self.secret).digest()

    @classmethod
    def draw(cls, kind: str, *, role: str = "", authority: str = "") -> Token:
        """A new one."""
        name = "".join(secrets.choice(_ALPHABET) for _ in range(_ID_CHARS))
        return cls(kind, name, secrets.token_bytes(_SECRET_BYTES), role=role, authority=authority)

    @classmethod
    def parse(cls, text: str) -> Token:
        """Read what somebody pasted. Raises `UserError` that says whether it is cut off or no token."""
        text = text.strip().strip("'\"")
        parts = text.split("-")
        if parts[0] != "titan" or len(parts) < 2 or parts[1] not in (JOIN, ACCESS):
            raise distrust("no_token")
        count = 7 if parts[1] == JOIN else 5
        body, _, checksum = text.rpartition("-")
        if len(parts) != count or checksum != _checksum(body):
            raise distrust("token_cut")
        role, authority = (parts[2], parts[3]) if parts[1] == JOIN else ("", "")
        return cls(parts[1], parts[-3], _decode(parts[-2]), role=role, authority=authority)


def matches(secret: bytes, digest: bytes) -> bool:
    """Whether it is the secret that was hashed; takes as long for a wrong one."""
    return hmac.compare_digest(hashlib.sha256(secret).digest(), digest)


def proof_of(authority: str, *, token_digest: bytes) -> bytes:
    """Return how a cluster shows the holder of an offline token that this authority is its own."""
    return hmac.digest(token_digest, f"authority {authority}".encode(), "sha256")


def _checksum(body: str) -> str:
    return f"{zlib.crc32(body.encode()):08x}"


def _encode(secret: bytes) -> str:
    return secret.hex()


def _decode(text: str) -> bytes:
    try:
        return bytes.fromhex(text)
    except ValueError:
        raise distrust("token_cut") from None
