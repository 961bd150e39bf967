"""Workers by webhook: each call is one signed POST that may be repeated without a second effect.

    POST URL
    Content-Type: application/json
    Idempotency-Key: LAUNCH:ACTION          the same for every repeat, whoever leads
    Titan-Timestamp: 1764072000             seconds; receivers refuse old ones
    Titan-Signature: v1=HEX                 HMAC-SHA256 of "TIMESTAMP.BODY" by the pool's secret

    {"action": "launch", "launch_id": …, "pool": …, "capabilities": […], "slots": …, "resources": {…},
     "ephemeral": true, "idle_ms": …, "masters": ["host:port", …], "token": "…" in a safe cluster}

2xx means that it is done or under way. 408, 409 (the first try is still being served), 425, 429 and 5xx,
and no answer, are tried again until the deadline, not before `Retry-After`; anything else is final.
Redirects are never followed: the body is meant for one receiver. Proxies are those of the environment
(`HTTPS_PROXY`, `NO_PROXY`), except on the way to this machine.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import itertools
import logging
import random
import time
from collections.abc import Callable
from typing import Final

import msgspec

from titan.limits import WEBHOOK_DEADLINE_S
from titan.master.outbound import DeliveryError, post
from titan.master.providers.base import ProviderFailed, WorkerOrder

log = logging.getLogger(__name__)

_BACKOFF_FIRST_S: Final = 0.2
_BACKOFF_LAST_S: Final = 5.0


def signature(secret: str, timestamp: str, body: bytes) -> str:
    """The value of `Titan-Signature`."""
    signed = timestamp.encode() + b"." + body
    return "v1=" + hmac.new(secret.encode(), signed, hashlib.sha256).hexdigest()


class WebhookProvider:
    """Calls the URL of the order's pool."""

    def __init__(
        self,
        *,
        masters: Callable[[], tuple[str, ...]],
        token_of: Callable[[str], str] = lambda _: "",
        deadline_s: float = WEBHOOK_DEADLINE_S,
    ) -> None:
        self._masters = masters
        self._token_of = token_of  # by which the worker of a launch joins
        self._deadline_s = deadline_s

    async def launch(self, order: WorkerOrder) -> None:
        """Ask for a worker."""
        body = {
            "action": "launch",
            "launch_id": order.launch,
            "pool": order.pool,
            "capabilities": order.capabilities,
            "slots": order.slots,
            "resources": order.resources,
            "ephemeral": order.ephemeral,
            "idle_ms": order.idle_ms,
            "masters": self._masters(),
        }
        if token := self._token_of(order.launch):
            body["token"] = token
        await self._insist(order, "launch", msgspec.json.encode(body))

    async def end(self, order: WorkerOrder) -> None:
        """Tell that the worker is gone or will not be let in."""
        body = {"action": "terminate", "launch_id": order.launch, "pool": order.pool}
        await self._insist(order, "terminate", msgspec.json.encode(body))

    async def _insist(self, order: WorkerOrder, action: str, body: bytes) -> None:
        """POST until it is answered for good or the deadline passes."""
        last = "no answer"
        try:
            async with asyncio.timeout(self._deadline_s):
                for failures in itertools.count():
                    try:
                        return await self._once(order, action, body)
                    except DeliveryError as error:
                        if error.is_final:
                            why = f"the webhook of pool {order.pool} refused {action}: {error}"
                            raise ProviderFailed(why) from None
                        last, wait_s = str(error), error.after_s
                    log.info("%s of launch %s: %s", action, order.launch, last)
                    pause_s = min(_BACKOFF_FIRST_S * 2 ** min(failures, 10), _BACKOFF_LAST_S)
                    await asyncio.sleep(max(wait_s, pause_s * random.uniform(0.5, 1.0)))
        except TimeoutError:
            raise ProviderFailed(
                f"the webhook of pool {order.pool} did not accept {action} within "
                f"{self._deadline_s:g} s; last error: {last}"
            ) from None

    async def _once(self, order: WorkerOrder, action: str, body: bytes) -> None:
        timestamp = str(int(time.time()))
        headers = {
            "Content-Type": "application/json",
            "Idempotency-Key": f"{order.launch}:{action}",
            "Titan-Timestamp": timestamp,
            "Titan-Signature": signature(order.secret, timestamp, body),
        }
        await post(order.url, body, headers=headers)
