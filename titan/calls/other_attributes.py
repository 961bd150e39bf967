"""The attributes of a dataclass or model that are not its fields, such as those of `__post_init__`.

The receiver's constructor makes them again, and so loses later changes. Their word in the tree of classes
(`notes.py`) holds the plain ones, which are restored, and a digest of the others, which is compared.
"""

from __future__ import annotations

import base64
import zlib
from collections.abc import Container
from typing import Any, Final

import msgspec

MARK: Final = " &"


def of(value: Any, fields: Container[str]) -> dict[str, Any]:
    """By name. A descriptor of the same name, such as a cached property, makes its value again."""
    found = getattr(value, "__dict__", {}) | (getattr(value, "__pydantic_private__", None) or {})
    return {
        name: one
        for name, one in found.items()
        if name not in fields
        and not name.startswith("__")
        and not hasattr(getattr(type(value), name, None), "__get__")
    }


def word_of(attributes: dict[str, Any]) -> tuple[str, bool]:
    """The word, and whether it holds them all."""
    plain = {name: one for name, one in attributes.items() if _is_plain(one)}
    digests = {name: _digest(one) for name, one in attributes.items() if name not in plain}
    data = msgspec.msgpack.encode((plain, digests))
    return MARK + base64.urlsafe_b64encode(data).decode() if attributes else "", not digests


def restore(made: Any, text: str) -> bool:
    """Returns whether it had to set any. Raises `ValueError` with the name of one that is different."""
    if not (word := text.partition(MARK)[2].partition(" ")[0]):
        return False
    plain, digests = msgspec.msgpack.decode(base64.urlsafe_b64decode(word))
    has = of(made, ())
    for name, digest in digests.items():
        if digest and (name not in has or _digest(has[name]) not in (0, digest)):
            raise ValueError(name)
    # An equal one stays: it may be the same object as a field.
    changed = {
        name: one for name, one in plain.items() if name not in has or repr(has[name]) != repr(one)
    }
    private = getattr(type(made), "__private_attributes__", ())
    for name, one in changed.items():
        (made.__pydantic_private__ if name in private else vars(made))[name] = one
    return bool(changed)


def _is_plain(value: Any) -> bool:
    try:
        return repr(msgspec.msgpack.decode(msgspec.msgpack.encode(value))) == repr(value)
    except (TypeError, ValueError, OverflowError, RecursionError, msgspec.MsgspecError):
        return False


def _digest(value: Any) -> int:
    """0 for what shows no content, such as a lock or a logger."""
    text = repr(sorted(map(repr, value))) if isinstance(value, set | frozenset) else repr(value)
    if "<" in text:
        return 1 + len(value) if isinstance(value, list | tuple | dict | set) else 0
    return 1 + zlib.crc32(text.encode(errors="replace"))
