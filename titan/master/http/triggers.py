"""Triggers over HTTP: what they have taken, and setting them. Their web hooks are in `hooks.py`."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from titan.api.base import ClientCommand
from titan.api.rules import Can
from titan.api.triggers import (
    DeleteTrigger,
    GetTrigger,
    ListTriggers,
    PauseTrigger,
    SetTriggers,
    TrialView,
    TriggerView,
    TryTrigger,
)
from titan.errors import InvalidSpec
from titan.limits import HTTP_DECLARATION_VALUES_MAX, LIST_PAGE_MAX
from titan.master.http.api import Api
from titan.master.http.derived import reads
from titan.master.http.endpoint import Call, ChangeReason, Endpoint, Page, ReadQuery
from titan.master.http.schedules import Effect
from titan.spec.triggers import read as read_triggers


class TriggersQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`pipeline` filters triggers by pipeline; `after` is the cursor."""

    limit: int = LIST_PAGE_MAX
    after: str = ""
    search: str = ""
    pipeline: str = ""
    consistent: bool = False


class Wanted(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """All triggers of a pipeline, as in its file."""

    triggers: dict[str, Any]
    owner: str = ""


class Names(msgspec.Struct, frozen=True):
    """The pipeline's current triggers."""

    index: int
    triggers: list[str]


class Trial(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A sample event. `kind` is the sender's event type, such as `push`."""

    event: Any
    kind: str = ""


async def list_triggers(api: Api, call: Call) -> Page[TriggerView]:
    """By name, each with its last event."""
    query: TriggersQuery = call.query
    found, cursor = api.page(
        ListTriggers(
            limit=query.limit, after=query.after, search=query.search, pipeline=query.pipeline
        )
    )
    return Page(found, cursor)


async def try_trigger(api: Api, call: Call) -> TrialView:
    """What an event would lead to; nothing happens."""
    trial: Trial = call.body
    event = msgspec.json.encode(trial.event)
    query = TryTrigger(name=call.path["name"], event=event, kind=trial.kind)
    found: TrialView = await api.history.answer(query)
    return found


async def set_triggers(api: Api, call: Call) -> Names:
    """These, and no others that the pipeline had. One that stays keeps its events."""
    wanted: Wanted = call.body
    try:
        triggers = read_triggers(wanted.triggers)
    except ValueError as why:
        raise InvalidSpec(problems=tuple(str(why).split("; "))) from None
    command = SetTriggers(pipeline=call.path["name"], triggers=triggers, owner=wanted.owner)
    done = await api.write(command, key=call.idempotency_key)
    return Names(done.index, done.value)


async def pause(api: Api, call: Call) -> Effect:
    """It rests: what happens meanwhile starts nothing."""
    return await _pause(api, call, is_paused=True)


async def resume(api: Api, call: Call) -> Effect:
    """It goes on with what happens from now on."""
    return await _pause(api, call, is_paused=False)


async def _pause(api: Api, call: Call, *, is_paused: bool) -> Effect:
    name, reason = call.path["name"], call.body.reason
    return await _change(api, call, PauseTrigger(name=name, is_paused=is_paused, reason=reason))


async def delete(api: Api, call: Call) -> Effect:
    """Forget it; runs that it started go on."""
    return await _change(api, call, DeleteTrigger(name=call.path["name"]))


async def _change(api: Api, call: Call, command: ClientCommand) -> Effect:
    done = await api.write(command, key=call.idempotency_key)
    return Effect(done.index, bool(done.value))


_ALL: Final = "/api/v1/triggers"
_ONE: Final = "/api/v1/triggers/{name}"
_OF_PIPELINE: Final = "/api/v1/pipelines/{name}/triggers"
ENDPOINTS: Final[tuple[Endpoint, ...]] = (
    Endpoint("GET", _ALL, Can.VIEW, list_triggers, "List triggers", Page[TriggerView], TriggersQuery),
    reads(_ONE, GetTrigger, "Get a trigger", TriggerView, ReadQuery),
    Endpoint("DELETE", _ONE, Can.SAVE_PIPELINES, delete, "Delete a trigger", Effect),
    Endpoint("POST", f"{_ONE}/pause", Can.SAVE_PIPELINES, pause, "Pause a trigger", Effect,
             body=ChangeReason),
    Endpoint("POST", f"{_ONE}/resume", Can.SAVE_PIPELINES, resume, "Resume a trigger", Effect,
             body=ChangeReason),
    Endpoint("POST", f"{_ONE}/test", Can.VIEW, try_trigger, "Test a trigger with a sample event", TrialView,
             body=Trial, values_max=HTTP_DECLARATION_VALUES_MAX),
    Endpoint("PUT", _OF_PIPELINE, Can.SAVE_PIPELINES, set_triggers, "Set a pipeline's triggers",
             Names, body=Wanted),
)  # fmt: skip
