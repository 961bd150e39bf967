"""Calls from a master to other systems: one HTTP sender, and ways to keep work off the event loop."""

from __future__ import annotations

import asyncio
import os
import ssl
import sys
import threading
import time
from collections.abc import Callable, Container, Mapping
from concurrent.futures import Future
from email.utils import parsedate_to_datetime
from typing import Final, TypeVar
from urllib.parse import urlsplit

import msgspec

from titan.config import is_loopback
from titan.errors import Unavailable
from titan.limits import WEBHOOK_ANSWER_BYTES_MAX, WEBHOOK_TRY_TIMEOUT_S
from titan.master.process.children import child
from titan.spec.stores import scrubbed

T = TypeVar("T")
RETRYABLE: Final = frozenset((408, 409, 425, 429, *range(500, 600)))


class DeliveryError(Exception):
    """The receiver did not accept a message. The text is shown to users and contains no URL.

    `is_final`: a retry cannot help. `after_s`: the earliest retry. `body`: the start of the response.
    """

    def __init__(
        self, why: str, *, is_final: bool = False, after_s: float = 0.0, body: bytes = b""
    ) -> None:
        super().__init__(why)
        self.is_final, self.after_s, self.body = is_final, after_s, body


async def post(
    url: str,
    body: bytes,
    *,
    headers: Mapping[str, str],
    retryable: Container[int] = RETRYABLE,
    tls: ssl.SSLContext | None = None,
) -> tuple[str, bytes]:
    """POST once. Returns the status line and the start of a 2xx response, or raises `DeliveryError`.

    Redirects are not followed. Proxy environment variables apply, except to loopback addresses.
    """
    import aiohttp  # slow, and a master that serves HTTP has it already

    try:
        host = urlsplit(url).hostname or ""
        async with (
            asyncio.timeout(WEBHOOK_TRY_TIMEOUT_S),
            aiohttp.ClientSession(trust_env=not is_loopback(host), headers=headers) as session,
            session.post(url, data=body, ssl=tls or True, allow_redirects=False) as response,
        ):
            content = await response.content.read(WEBHOOK_ANSWER_BYTES_MAX)
    except TimeoutError:
        raise DeliveryError(f"{host} did not respond within {WEBHOOK_TRY_TIMEOUT_S:g} s") from None
    except (aiohttp.ClientError, OSError, ValueError) as error:
        if isinstance(error, ValueError) and not isinstance(error, OSError):
            raise DeliveryError("invalid URL or header", is_final=True) from None
        raise DeliveryError(f"{host} cannot be reached: {why_of(error)}") from None
    status = scrubbed(f"{response.status} {response.reason or ''}".strip(), ())
    if 200 <= response.status < 300:
        return status, content
    raise DeliveryError(
        f"{status}: redirects are not followed" if response.status < 400 else status,
        is_final=response.status not in retryable,
        after_s=retry_after_s(response.headers.get("Retry-After", ""), now_s=time.time()),
        body=content,
    )


def retry_after_s(value: str, *, now_s: float) -> float:
    """Parse `Retry-After` (RFC 9110, 10.2.3), seconds or a date, into seconds; 0 if it is neither."""
    if value.strip().isdecimal():
        return float(value)
    try:
        return max(0.0, parsedate_to_datetime(value).timestamp() - now_s)
    except (ValueError, OverflowError):
        return 0.0


def why_of(error: Exception) -> str:
    """Describe a connection failure without the error's own text, which may contain the address."""
    number = getattr(error, "errno", None)
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"its certificate is not trusted: {error.verify_message}"
    if isinstance(number, int) and number > 0 and not isinstance(error, ssl.SSLError):
        return os.strerror(number)
    return type(error).__name__


def in_thread(work: Callable[[], T], *, name: str) -> asyncio.Future[T]:
    """Run `work` in a daemon thread: if it hangs, it blocks neither the shared executor nor exit."""
    result: Future[T] = Future()
    result.set_running_or_notify_cancel()

    def run() -> None:
        try:
            result.set_result(work())
        except BaseException as error:  # raised again where it is awaited
            result.set_exception(error)

    threading.Thread(target=run, name=name, daemon=True).start()
    return asyncio.wrap_future(result)


async def in_process(module: str, request: object, *, returns: type[T]) -> T:
    """Run `python -m module`, which reads MessagePack from stdin and writes it to stdout.

    For CPU-bound work, which in a thread would compete with Raft for the GIL. Cancelling kills it.
    """
    async with child((sys.executable, "-P", "-m", module)) as process:
        process.stdin.write(msgspec.msgpack.encode(request))
        process.stdin.close()
        output = await process.stdout.read()
        if code := await process.wait():
            raise Unavailable(f"{module} exited with code {code}; see the master's log")
    return msgspec.msgpack.decode(output, type=returns)
