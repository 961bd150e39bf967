"""Web hooks: what other systems tell, checked by their signatures, judged here, and settled by the log.

The sender needs no login. It gets 2xx once the log has the event, 503 while no master leads: then it sends
the event again, and whichever master gets it, one run is started. A run that could not be started is 422;
sent again, the event is tried again.
"""

from __future__ import annotations

import asyncio
import time
from typing import Any, Final
from urllib.parse import parse_qs

import msgspec
from aiohttp import web

from titan.api.triggers import TakeEvent
from titan.errors import (
    AccessDenied,
    Conflict,
    InvalidSpec,
    LimitExceeded,
    NotFound,
    TitanError,
    Unavailable,
    UserError,
)
from titan.fsm.state.triggers import Trigger
from titan.ids import RunId
from titan.limits import EVENT_ANSWER_S, EVENT_BYTES_MAX
from titan.master.http.api import Api
from titan.master.http.endpoint import PUBLIC, Call, Endpoint
from titan.master.http.guard import HOOK
from titan.master.http.signatures import Request, check, names
from titan.security.permissions import MASTER
from titan.spec.triggers import FAILED, SKIPPED, WEBHOOK, Event, Verdict, judge
from titan.spec.typed_values import typed_json

_FORM: Final = "application/x-www-form-urlencoded"
_DECLARED_ANEW: Final = "stale_trigger"


class Taken(msgspec.Struct, frozen=True):
    """The event is in the log. `outcome`: started or skipped; `again`: it had come before."""

    outcome: str
    run: RunId
    why: str
    again: bool


async def take(api: Api, call: Call) -> Taken | web.Response:
    """The event starts a run of the trigger's pipeline, if its condition is true; sent again, no other."""
    body = await _body(call.request)
    request = Request(call.request.headers, body, time.time())
    try:
        async with asyncio.timeout(EVENT_ANSWER_S):
            while True:
                try:
                    return await _settle(api, call, request)
                except Conflict as error:
                    if error.reason != _DECLARED_ANEW:
                        raise
    except TimeoutError:
        raise _later("no answer from the leader") from None
    except TitanError as error:
        if error.retryable:
            raise _later(str(error)) from None
        raise


def _later(why: str) -> Unavailable:
    return Unavailable(f"the event was not taken: {why}", hint="send it again")


async def _body(request: web.Request) -> bytes:
    body = bytearray()
    async with asyncio.timeout(EVENT_ANSWER_S):
        async for piece in request.content.iter_any():
            body += piece
            if len(body) > EVENT_BYTES_MAX:
                raise LimitExceeded(f"an event has at most {EVENT_BYTES_MAX} bytes")
    return bytes(body)


async def _settle(api: Api, call: Call, request: Request) -> Taken | web.Response:
    await api.catch_up()
    trigger = api.state.triggers.get(call.path["trigger"])
    if trigger is None or trigger.spec.on != WEBHOOK:
        raise NotFound("there is no web hook of this name", hint="titan triggers list")
    sender, revision = trigger.spec.what, trigger.revision
    secret = await _secret(api, trigger)
    verdict, event, ident = await asyncio.to_thread(_judged, trigger, request, secret)
    if (
        sender == "slack" and event.kind == "url_verification"
    ):  # asked once, when it learns the address
        return web.json_response({"challenge": str(event.data.get("challenge", ""))})
    remote = call.request.remote or "unknown"
    mine = api.asked_by(f"webhook {sender} {remote}", what=0, by=MASTER)
    done = await mine.write(
        TakeEvent(
            name=trigger.name,
            revision=revision,
            id=ident,
            outcome=verdict.outcome,
            parameters=verdict.parameters,
            what=f"{event.kind or 'event'} from {remote}",
            why=verdict.why,
        )
    )
    outcome, run, why, again = done.value
    if outcome == FAILED:
        raise InvalidSpec(problems=(str(why),), hint="send it again once that is mended")
    return Taken(outcome, RunId(run), why, again)


async def _secret(api: Api, trigger: Trigger) -> str:
    assert api.gateway.secrets is not None
    try:
        return await api.gateway.secrets.value(
            trigger.spec.secret,
            user=trigger.pipeline,
            pipeline=trigger.pipeline,
            namespace=api.namespace,
        )
    except NotFound as error:  # not for the sender to know, nor to mend
        raise AccessDenied("the secret of this trigger is missing", hint=error.hint) from None


def _judged(trigger: Trigger, request: Request, secret: str) -> tuple[Verdict, Event, str]:
    """In a thread: an event may have megabytes. Raises `AccessDenied` before it reads any of it."""
    sender = trigger.spec.what
    check(sender, request, secret)
    data = _data(request)
    ident, kind = names(sender, request, data)
    event = Event(data, kind)
    if sender == "github" and kind == "ping":
        return Verdict(SKIPPED, {}, "GitHub has found the web hook"), event, ident
    return judge(trigger.spec, event), event, ident


def _data(request: Request) -> Any:
    """JSON, or the fields of a form; GitHub and Slack also put JSON into one of those."""
    body = request.body
    try:
        if request.headers.get("Content-Type", "").partition(";")[0].strip().lower() == _FORM:
            fields = {name: given[-1] for name, given in parse_qs(body.decode()).items()}
            if "payload" not in fields:
                return fields
            body = fields["payload"].encode()
        return typed_json(body)
    except ValueError as error:
        raise UserError(f"the event {error}") from None


ENDPOINTS: Final = (
    Endpoint("POST", HOOK, PUBLIC, take, "Tell a trigger that something has happened", Taken),
)
