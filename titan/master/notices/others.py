"""All other kinds of channels, by the library Apprise where it is installed: Telegram, Teams, Discord, …

Its addresses are documented by the library itself. It says no more than whether a message was taken.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Any

from titan.limits import NOTICE_TRY_TIMEOUT_S
from titan.master.notices.carrier import Fill
from titan.master.notices.message import Message
from titan.master.outbound import DeliveryError, in_thread
from titan.spec.channels import scheme_of

MISSING = "needs the library apprise on every master: pip install 'titan-cluster[notify]'"


class Others:
    """Sends to addresses of any other scheme."""

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Try once. Raises `DeliveryError`."""
        try:
            async with asyncio.timeout(2 * NOTICE_TRY_TIMEOUT_S):
                return await in_thread(lambda: _notify(fill(address), message), name="apprise")
        except TimeoutError:
            raise DeliveryError(f"{scheme_of(address)} did not answer in time") from None


def _notify(address: str, message: Message) -> str:
    try:
        import apprise
    except ImportError:
        raise DeliveryError(f"{scheme_of(address)}: {MISSING}", is_final=True) from None
    sender = apprise.Apprise()
    if not sender.add(address):
        raise DeliveryError(f"apprise knows no such address of {scheme_of(address)}", is_final=True)
    capture: Any = apprise.LogCapture  # it has no types
    with capture(level=logging.WARNING, fmt="%(message)s") as said:
        if sender.notify(title=message.title, body=message.body):
            return "taken"
        raise DeliveryError(said.getvalue().strip().rpartition("\n")[2] or "not taken")
