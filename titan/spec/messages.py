"""Messages of the state machine that were reworded after cluster version 6.

Up to version 6 the replica digest covers refusal texts, and the state stores job reasons and audit
details. Entries of those versions must therefore produce the original text, byte for byte.
"""

from __future__ import annotations

from titan.spec import portable
from titan.spec.messages_v6 import V6_TEXTS


def msg(template: str, /, *values: object) -> str:
    """Replace each `{}` with a value. Inside `portable.legacy()`, use the version 6 template.

    Other braces are literal. Call it where the text is needed, never at import time.
    """
    first, *rest = (V6_TEXTS[template] if portable.is_legacy() else template).split("{}")
    return first + "".join(f"{value}{text}" for value, text in zip(values, rest, strict=True))


def amount_of(amount: int, resource: str) -> str:
    """`1 gpu`, `2 gpus`, `1 licenses`: only Titan's own resources have a known singular."""
    is_single = amount == 1 and resource in ("gpus", "slots") and not portable.is_legacy()
    return f"{amount} {resource.removesuffix('s') if is_single else resource}"
