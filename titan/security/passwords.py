"""Passwords: hashed by scrypt (RFC 7914) with the parameters beside the hash, so that these can grow."""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
import unicodedata
from typing import Final

from titan.errors import UserError

CHARS_MIN: Final = 10
CHARS_MAX: Final = 1024  # hashing a longer one would only cost time
_N: Final = 2**15  # with _R and _P 32 MiB and some 50 ms for each try
_R: Final = 8
_P: Final = 1
_MEMORY_BYTES_MAX: Final = 128 * _N * _R * 2


def hashed(password: str) -> str:
    """What the cluster keeps. Raises `UserError` for one that is too short or too long."""
    if not CHARS_MIN <= len(password) <= CHARS_MAX:
        raise UserError(f"a password must have {CHARS_MIN} to {CHARS_MAX} characters")
    salt = secrets.token_bytes(16)
    made = _derive(password, salt, n=_N, r=_R, p=_P)
    return f"scrypt${_N}${_R}${_P}${_text(salt)}${_text(made)}"


def is_right(password: str, kept: str) -> bool:
    """Whether it is the password; as slow for a wrong one, and for `kept` "" (nobody of that name)."""
    if not kept:
        _derive(password[:CHARS_MAX], b"nobody of that name", n=_N, r=_R, p=_P)
        return False
    _, n, r, p, salt, made = kept.split("$")
    found = _derive(password[:CHARS_MAX], base64.b64decode(salt), n=int(n), r=int(r), p=int(p))
    return hmac.compare_digest(found, base64.b64decode(made))


def _derive(password: str, salt: bytes, *, n: int, r: int, p: int) -> bytes:
    # Keyboards spell one letter in two ways: the same characters must give the same bytes.
    spelled = unicodedata.normalize("NFKC", password).encode("utf-8", "surrogatepass")
    return hashlib.scrypt(spelled, salt=salt, n=n, r=r, p=p, maxmem=_MEMORY_BYTES_MAX, dklen=32)


def _text(data: bytes) -> str:
    return base64.b64encode(data).decode()
