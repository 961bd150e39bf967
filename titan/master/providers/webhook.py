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
from typing import Final

import msgspec

from titan.common.backoff import Backoff
from titan.limits import WEBHOOK_DEADLINE_S
from titan.master.process.outbound import DeliveryError, post
from titan.providers import (
    PoolConfig,
    Provider,
    ProviderContext,
    ProviderFailed,
    UserError,
    WorkerOrder,
)
from titan.providers.options import WORKER_ARGS
from titan.spec import portable

log = logging.getLogger(__name__)

_BACKOFF_S: Final = Backoff(0.2, cap=5.0)


def signature(secret: str, timestamp: str, body: bytes) -> str:
    """The value of `Titan-Signature`."""
    signed = timestamp.encode() + b"." + body
    return "v1=" + hmac.new(secret.encode(), signed, hashlib.sha256).hexdigest()


class _Options(msgspec.Struct):
    url: str


class WebhookProvider(Provider):
    """Calls the URL of the order's pool."""

    takeover_s = 0.0  # receivers ignore duplicates
    admin_only = False
    end_tries = 1  # each call has its own retries

    def __init__(self, context: ProviderContext, *, deadline_s: float = WEBHOOK_DEADLINE_S) -> None:
        super().__init__(context)
        self._deadline_s = deadline_s

    async def validate(self, pool: PoolConfig) -> None:
        """Require a secret and a usable URL."""
        url = pool.parse(_Options).url
        if WORKER_ARGS in pool.options:
            raise UserError(f"a webhook builds the worker's command, so it has no {WORKER_ARGS}")
        if not pool.secret:
            raise UserError("a webhook needs a secret to sign its requests")
        try:
            parts = portable.split_url(url)
            is_whole = parts.scheme in ("http", "https") and portable.has_host(parts)
        except ValueError:
            raise UserError("invalid webhook URL") from None
        if not is_whole or parts.username or parts.password:
            raise UserError(
                "the URL of a webhook must be http:// or https:// with a host and without a password"
            )

    async def launch(self, order: WorkerOrder) -> None:
        """Ask for a worker."""
        pool = order.pool
        body = {
            "action": "launch",
            "launch_id": order.launch,
            "pool": pool.name,
            "capabilities": pool.capabilities,
            "slots": pool.slots,
            "resources": pool.resources,
            "ephemeral": pool.ephemeral,
            "idle_ms": pool.idle_ms,
            "masters": order.masters,
        }
        if order.token:
            body["token"] = order.token
        await self._insist(order, "launch", msgspec.json.encode(body))

    async def end(self, order: WorkerOrder) -> None:
        """Tell that the worker is gone or will not be let in."""
        body = {"action": "terminate", "launch_id": order.launch, "pool": order.pool.name}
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
                            why = f"the webhook of pool {order.pool.name} refused {action}: {error}"
                            raise ProviderFailed(why) from None
                        last, wait_s = str(error), error.after_s
                    log.info("%s of launch %s: %s", action, order.launch, last)
                    pause_s = _BACKOFF_S.jittered(failures, draw=random.random())
                    await asyncio.sleep(max(wait_s, pause_s))
        except TimeoutError:
            raise ProviderFailed(
                f"the webhook of pool {order.pool.name} did not accept {action} within "
                f"{self._deadline_s:g} s; last error: {last}"
            ) from None

    async def _once(self, order: WorkerOrder, action: str, body: bytes) -> None:
        timestamp = str(int(time.time()))
        headers = {
            "Content-Type": "application/json",
            "Idempotency-Key": f"{order.launch}:{action}",
            "Titan-Timestamp": timestamp,
            "Titan-Signature": signature(order.pool.secret, timestamp, body),
        }
        await post(order.pool.options["url"], body, headers=headers)
