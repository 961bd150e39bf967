"""Parses a verified webhook body and evaluates the trigger. Runs as a subprocess for large bodies."""

from __future__ import annotations

import sys
from typing import Any, Final
from urllib.parse import parse_qsl

import msgspec

from titan.errors import UserError
from titan.master.http.signatures import Request, names
from titan.spec.model import TriggerSpec
from titan.spec.triggers import SKIPPED, Event, Verdict, judge
from titan.spec.typed_values import typed_json

_FORM: Final = "application/x-www-form-urlencoded"


class Payload(msgspec.Struct, frozen=True):
    """A request and the trigger that it is for."""

    spec: TriggerSpec
    headers: dict[str, str]  # names in lower case
    body: bytes


class Evaluated(msgspec.Struct, frozen=True):
    """What the event leads to. There is no verdict for a malformed body or for Slack's challenge."""

    verdict: Verdict | None = None
    id: str = ""
    kind: str = ""
    challenge: str = ""
    malformed: str = ""


class _Headers(dict[str, str]):
    def get(self, name: str, default: Any = None) -> Any:
        return super().get(name.lower(), default)


def evaluate(payload: Payload) -> Evaluated:
    """Blocks."""
    sender, request = payload.spec.what, Request(_Headers(payload.headers), payload.body, 0)
    try:
        data = _data(request)
    except UserError as error:
        return Evaluated(malformed=str(error))
    ident, kind = names(sender, request, data)
    if (sender, kind) == ("slack", "url_verification"):
        return Evaluated(challenge=str(data.get("challenge", "")))
    if (sender, kind) == ("github", "ping"):
        return Evaluated(Verdict(SKIPPED, {}, "GitHub ping received"), ident, kind)
    return Evaluated(judge(payload.spec, Event(data, kind)), ident, kind)


def _data(request: Request) -> Any:
    """JSON, or the fields of a form; GitHub and Slack also put JSON into one of those."""
    body = request.body
    try:
        if request.headers.get("Content-Type", "").partition(";")[0].strip().lower() == _FORM:
            fields = dict(parse_qsl(body.decode(), keep_blank_values=True))
            if "payload" not in fields:
                return fields
            body = fields["payload"].encode()
        return typed_json(body)
    except ValueError as error:
        raise UserError(f"the event {error}") from None


if __name__ == "__main__":
    given = msgspec.msgpack.decode(sys.stdin.buffer.read(), type=Payload)
    sys.stdout.buffer.write(msgspec.msgpack.encode(evaluate(given)))
