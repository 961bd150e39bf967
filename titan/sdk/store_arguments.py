"""What calls of the key-value store are given beside keys and values: `ANY`, and the lock of `if_lock`.

Apart from `store.py` because `import titan.sdk` must stay light.
"""

from __future__ import annotations

import enum
from typing import Final, Protocol, TypedDict


class AnyValue(enum.Enum):
    """Pass `ANY` as the expected value to wait until a key exists, whatever its value."""

    ANY = "any value"

    def __repr__(self) -> str:
        return "ANY"


ANY: Final = AnyValue.ANY


class HasToken(Protocol):
    """A lock that is held."""

    @property
    def name(self) -> str:
        """Of the lock."""

    @property
    def token(self) -> int:
        """Of the hold; 0 when it is not held."""


Fence = HasToken | tuple[str, int]  # a lock, or its name and fencing token


class FenceFields(TypedDict, total=False):
    """The fields of a command that name the lock."""

    lock: str
    token: int


def fence(held: Fence | None) -> FenceFields:
    """The fields for a write under this lock; none without one."""
    if held is None:
        return {}
    name, token = held if isinstance(held, tuple) else (held.name, held.token)
    if not name or token <= 0:
        raise ValueError("if_lock requires a lock that is held: acquire it first")
    return {"lock": name, "token": token}
