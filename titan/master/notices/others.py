"""All other kinds of channels, by the library Apprise where it is installed: Telegram, Teams, Discord, …

Its addresses are documented by the library itself.
"""

from __future__ import annotations

import asyncio
import time
from importlib.util import find_spec
from typing import Final

from titan.common.extras import install_hint
from titan.errors import Unavailable
from titan.limits import APPRISE_TIMEOUT_S
from titan.master.notices import apprise_process
from titan.master.notices.apprise_process import Request, Result
from titan.master.notices.message import Fill, Message, alert_key
from titan.master.process.outbound import RETRYABLE, DeliveryError, in_process, retry_after_s
from titan.spec import notify as kinds
from titan.spec.channels import scheme_of

_SEVERITIES: Final = {
    **dict.fromkeys((kinds.TEST, kinds.WAITING), "info"),
    **dict.fromkeys((kinds.LATE, kinds.CERTIFICATE, kinds.STORAGE, kinds.DISK_FULL), "warning"),
}


class Others:
    """Sends to addresses of any other scheme."""

    async def send(self, address: str, message: Message, *, fill: Fill) -> str:
        """Try once. Raises `DeliveryError`."""
        scheme = scheme_of(address)
        if find_spec("apprise") is None:
            raise DeliveryError(
                f"{scheme}: requires Apprise on every master: {install_hint('notify')}",
                is_final=True,
            )
        for request in requests_of(fill(address), message):
            await self._send(request, scheme=scheme)
        return "taken"

    async def _send(self, request: Request, *, scheme: str) -> None:
        try:
            async with asyncio.timeout(APPRISE_TIMEOUT_S):
                result = await in_process(apprise_process.__name__, request, returns=Result)
        except TimeoutError:
            raise DeliveryError(f"{scheme} timed out") from None
        except (Unavailable, OSError) as error:
            raise DeliveryError(str(error)) from None
        if not result.is_valid_address:
            hint = "; use workflows:// for Microsoft Teams" if scheme == "msteams" else ""
            raise DeliveryError(
                f"Apprise does not accept this {scheme}:// address{hint}", is_final=True
            )
        if result.error:
            raise DeliveryError(
                result.error,
                is_final=bool(result.status) and result.status not in RETRYABLE,
                after_s=retry_after_s(result.retry_after, now_s=time.time()),
            )


def requests_of(address: str, message: Message) -> list[Request]:
    """Return what to send. PagerDuty gets the last state of each alert, under a key that resolves it."""
    if scheme_of(address) != "pagerduty":
        return [_request(address, message)]
    base, _, own = address.partition("?")  # Later options take precedence.
    alerts = {alert_key(part): part for part in message.messages or (message,)}
    return [
        _request(f"{base}?action=map&dedup={key}&{own}".rstrip("&"), alert)
        for key, alert in alerts.items()
    ]


def _request(address: str, message: Message) -> Request:
    begun = {part.kind for part in message.messages or (message,) if not part.over}
    severities = {_SEVERITIES.get(kind, "failure") for kind in begun}
    worst = next((name for name in ("failure", "warning", "info") if name in severities), "success")
    return Request(address, message.title, message.body, message.next, worst)
