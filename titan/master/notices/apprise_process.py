"""Sends one notification with Apprise, in a subprocess of the leader (see `others.py`).

Importing Apprise takes longer than an election timeout, and its logging is global to the process.
"""

from __future__ import annotations

import importlib
import logging
import sys
from contextlib import redirect_stdout
from typing import Any

import msgspec

from titan.limits import NOTICE_PARTS_MAX


class Request(msgspec.Struct, frozen=True):
    """`more` ends a body that has to be truncated."""

    address: str
    title: str
    body: str
    more: str
    kind: str = "info"  # a value of `apprise.NotifyType`


class Result(msgspec.Struct):
    """`error` is "" on success. `status` and `retry_after` are from the last HTTP error, if any."""

    error: str = ""
    is_valid_address: bool = True
    status: int = 0
    retry_after: str = ""


def notify(request: Request) -> Result:
    """Send, split to the service's length limit unless the address sets `overflow`."""
    apprise, result = importlib.import_module("apprise"), Result()
    service = apprise.Apprise.instantiate(request.address)
    if service is None:
        return Result(is_valid_address=False)
    body = request.body or request.title  # Apprise refuses an empty body
    if "overflow=" not in request.address:
        service.overflow_mode = apprise.OverflowMode.SPLIT
        room = NOTICE_PARTS_MAX * service.body_maxlen
        if 0 < room < len(body):
            body = f"{body[: max(0, room - len(request.more) - 2)]}…\n{request.more}"
    _record_http_errors(result)
    with apprise.LogCapture(level=logging.WARNING, fmt="%(message)s") as logged:
        kind = apprise.NotifyType(request.kind)
        if not apprise.Apprise(service).notify(title=request.title, body=body, notify_type=kind):
            lines = dict.fromkeys(logged.getvalue().strip().splitlines())
            result.error = " ".join(lines) or "the service did not accept the message"
    return result


def _record_http_errors(result: Result) -> None:
    """Apprise does not return the HTTP status, which decides whether a retry can help."""
    session = importlib.import_module("requests").Session
    send = session.send

    def recording(*args: Any, **kwargs: Any) -> Any:
        result.status = 0
        response = send(*args, **kwargs)
        if not response.ok:
            result.status = response.status_code
            result.retry_after = response.headers.get("Retry-After", "")
        return response

    session.send = recording


if __name__ == "__main__":
    with redirect_stdout(sys.stderr):
        done = notify(msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Request))
    sys.stdout.buffer.write(msgspec.msgpack.encode(done))
