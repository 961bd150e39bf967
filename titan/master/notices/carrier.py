"""What every way to send a message promises."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol, TypeAlias

from titan.master.notices.message import Message

Fill: TypeAlias = Callable[[str], str]  # puts secrets into a text that refers to them


class Carrier(Protocol):
    """Brings messages to addresses of some schemes."""

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Try once; what the other side said. Raises `DeliveryError`."""
