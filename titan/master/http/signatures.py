"""Whose web hook this is: the signatures of senders, each by its own scheme, and how it names events.

- github: `X-Hub-Signature-256: sha256=HEX`, of the body. Without a time: TLS keeps it from being replayed.
- gitlab: a signing token as `standard`, or the older secret token, which travels as it is:
  `X-Gitlab-Token`.
- stripe: `Stripe-Signature: t=SECONDS,v1=HEX,…`, of "SECONDS.BODY".
- slack: `X-Slack-Signature: v0=HEX` and `X-Slack-Request-Timestamp`, of "v0:SECONDS:BODY".
- standard: standardwebhooks.com: `webhook-id`, `webhook-timestamp`, `webhook-signature: v1,BASE64 …`, of
  "ID.SECONDS.BODY", with a key `whsec_BASE64`.

All but the secret token are HMAC-SHA256. Everything is compared in constant time.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final, NamedTuple

from titan.errors import AccessDenied
from titan.limits import EVENT_ID_CHARS_MAX, EVENT_LATE_S

_KEY: Final = "whsec_"


class Request(NamedTuple):
    """What has come. `headers` are asked in any case."""

    headers: Mapping[str, str]
    body: bytes
    now_s: float


class Names(NamedTuple):
    """How the sender calls the event: the same id whenever it sends it again."""

    id: str
    kind: str


def check(sender: str, request: Request, secret: str) -> None:
    """Raise `AccessDenied` unless whoever knows the secret has signed this, not long ago."""
    try:
        _CHECKS[sender](request, secret)
    except AccessDenied:
        trimmed = secret.removeprefix("\ufeff").strip()  # as it was before an editor saved it
        if trimmed in ("", secret):
            raise
        _CHECKS[sender](request, trimmed)


def names(sender: str, request: Request, data: Any) -> Names:
    """The event's id and kind. One without an id is known by what it says."""
    ident, kind = _NAMES[sender](request.headers, data if isinstance(data, dict) else {})
    if not isinstance(ident, str) or not 0 < len(ident) <= EVENT_ID_CHARS_MAX:
        ident = f"sha256:{hashlib.sha256(request.body).hexdigest()}"
    return Names(str(ident), str(kind or "")[:100])


# --- signatures -----------------------------------------------------------------------------------


def _github(request: Request, secret: str) -> None:
    given = _header(request, "X-Hub-Signature-256")
    _compare([given.removeprefix("sha256=")], _hex(secret, request.body))


def _gitlab(request: Request, secret: str) -> None:
    if "webhook-signature" in request.headers:
        _standard(request, secret)
    else:
        _compare([_header(request, "X-Gitlab-Token")], secret)


def _stripe(request: Request, secret: str) -> None:
    parts = [
        part.strip().partition("=") for part in _header(request, "Stripe-Signature").split(",")
    ]
    time = next((value for name, _, value in parts if name == "t"), "")
    _check_time(request, time)
    signed = time.encode() + b"." + request.body
    _compare([value for name, _, value in parts if name == "v1"], _hex(secret, signed))


def _slack(request: Request, secret: str) -> None:
    time = _header(request, "X-Slack-Request-Timestamp")
    _check_time(request, time)
    signed = b"v0:" + time.encode() + b":" + request.body
    given = _header(request, "X-Slack-Signature")
    _compare([given.removeprefix("v0=")], _hex(secret, signed))


def _standard(request: Request, secret: str) -> None:
    ident, time = _header(request, "webhook-id"), _header(request, "webhook-timestamp")
    _check_time(request, time)
    try:
        key = base64.b64decode(secret.removeprefix(_KEY), validate=True)
    except ValueError:
        raise AccessDenied(
            "this trigger's secret is not a valid signing token",
            hint=f"the expected format is {_KEY}BASE64",
        ) from None
    signed = f"{ident}.{time}.".encode(errors="replace") + request.body
    digest = base64.b64encode(hmac.new(key, signed, hashlib.sha256).digest()).decode()
    given = _header(request, "webhook-signature").split()
    _compare([one.removeprefix("v1,") for one in given if one.startswith("v1,")], digest)


def _hex(secret: str, signed: bytes) -> str:
    return hmac.new(secret.encode(), signed, hashlib.sha256).hexdigest()


def _header(request: Request, name: str) -> str:
    value = request.headers.get(name, "")
    if not value:
        raise AccessDenied(
            f"the header {name} is missing",
            hint="configure the sender to sign requests with this trigger's secret",
        )
    return value


def _check_time(request: Request, time: str) -> None:
    if not (time.isascii() and time.isdecimal() and len(time) <= 12):
        raise AccessDenied("the signature has no timestamp")
    if abs(request.now_s - int(time)) > EVENT_LATE_S:
        raise AccessDenied(
            f"the signature's timestamp is off by more than {EVENT_LATE_S} s",
            hint="check the clocks of both sides",
        )


def _compare(given: Iterable[str], wanted: str) -> None:
    """Senders sign with the old secret and the new one while it changes."""
    if not any(hmac.compare_digest(one.encode(errors="replace"), wanted.encode()) for one in given):
        raise AccessDenied(
            "invalid signature",
            hint="the sender and this trigger must use the same secret",
        )


# --- names ----------------------------------------------------------------------------------------

_Names = tuple[Any, Any]


def _of_github(headers: Mapping[str, str], _data: dict[str, Any]) -> _Names:
    return headers.get("X-GitHub-Delivery"), headers.get("X-GitHub-Event")


def _of_gitlab(headers: Mapping[str, str], data: dict[str, Any]) -> _Names:
    ident = headers.get("Idempotency-Key") or headers.get("X-Gitlab-Event-UUID")
    return ident, data.get("object_kind") or headers.get("X-Gitlab-Event")


def _of_stripe(_headers: Mapping[str, str], data: dict[str, Any]) -> _Names:
    return data.get("id"), data.get("type")


def _of_slack(_headers: Mapping[str, str], data: dict[str, Any]) -> _Names:
    """Events, slash commands and clicks."""
    inner = data.get("event")
    kind = inner.get("type") if isinstance(inner, dict) else data.get("type") or data.get("command")
    return data.get("event_id") or data.get("trigger_id"), kind


def _of_standard(headers: Mapping[str, str], data: dict[str, Any]) -> _Names:
    return headers.get("webhook-id"), data.get("type")


_CHECKS: Final[dict[str, Callable[[Request, str], None]]] = {
    "github": _github,
    "gitlab": _gitlab,
    "stripe": _stripe,
    "slack": _slack,
    "standard": _standard,
}
_NAMES: Final[dict[str, Callable[[Mapping[str, str], dict[str, Any]], _Names]]] = {
    "github": _of_github,
    "gitlab": _of_gitlab,
    "stripe": _of_stripe,
    "slack": _of_slack,
    "standard": _of_standard,
}
