"""Notes that masters give away and take back: sessions, and sign-ins that are under way.

A note is encrypted by a key that each master derives from the key ring it shares with the others, so
whoever holds one can neither read nor change it, and any master can open it. Nothing of it is kept here.
"""

from __future__ import annotations

import base64
import secrets
from typing import Final, TypeVar

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from titan.errors import NotSignedIn
from titan.security.keyring import SECRETS, Keyring, KeyringMissing

PREFIX: Final = "titan-note."
_NONCE_BYTES: Final = 12
_Note = TypeVar("_Note", bound=msgspec.Struct)


class Seals:
    """Seals notes of one purpose: what was sealed for another, or as another kind, cannot be opened."""

    def __init__(self, keyring: Keyring, *, purpose: str) -> None:
        self._keyring = keyring
        self._purpose = purpose.encode()

    def seal(self, note: msgspec.Struct) -> str:
        """The note as text for a cookie or a header. Raises `KeyringMissing`."""
        # The oldest key is the one that all masters have had time to get.
        known = [(key.made_ms, key.id) for key in self._keyring.keys if key.kind == SECRETS]
        key_id = min(known, default=(0, ""))[1]
        nonce = secrets.token_bytes(_NONCE_BYTES)
        body = self._cipher(key_id).encrypt(
            nonce, msgspec.msgpack.encode(note), _about(key_id, type(note))
        )
        return f"{PREFIX}{key_id}.{base64.urlsafe_b64encode(nonce + body).decode().rstrip('=')}"

    def open(self, text: str, kind: type[_Note]) -> _Note:
        """The note again. Raises `NotSignedIn` for whatever this cluster has not sealed."""
        key_id, _, body = text.removeprefix(PREFIX).rpartition(".")
        try:
            sealed = base64.urlsafe_b64decode(body + "=" * (-len(body) % 4))
            plain = self._cipher(key_id).decrypt(
                sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], _about(key_id, kind)
            )
            return msgspec.msgpack.decode(plain, type=kind)
        except (ValueError, InvalidTag, KeyringMissing, msgspec.DecodeError):
            raise NotSignedIn(
                "the session does not belong to this cluster", hint="sign in"
            ) from None

    def _cipher(self, key_id: str) -> AESGCM:
        key = self._keyring.get(key_id).value
        info = b"titan " + self._purpose
        return AESGCM(HKDF(algorithm=SHA256(), length=32, salt=None, info=info).derive(key))


def _about(key_id: str, kind: type) -> bytes:
    return f"{key_id} {kind.__name__}".encode()
