"""`client.triggers`: events that start saved pipelines."""

from __future__ import annotations

import builtins
from collections.abc import Mapping
from typing import Any

import msgspec

from titan.api.operations.declarations import Change, Changed, Effect, Lookup, PlannedChange
from titan.api.operations.lists import in_state
from titan.api.operations.verbs import M, Noun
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
from titan.limits import LIST_PAGE_MAX
from titan.spec.model import TriggerSpec
from titan.spec.triggers import read as read_triggers


class TriggerNames(Changed, frozen=True):
    """The pipeline's current triggers."""

    triggers: list[str]


class Triggers(Noun[M]):
    """The operations of `titan triggers`."""

    @Lookup("GET /triggers", page=LIST_PAGE_MAX)
    async def list(
        self, pipeline: str = "", *, limit: int | None = None, state: str = "", search: str = ""
    ) -> builtins.list[TriggerView]:
        """List triggers with their sources and latest events, sorted by name.

        - `state`: only those that are active, or paused.
        """
        query, keep = (
            ListTriggers(pipeline=pipeline, search=search),
            in_state(state, ("active", "paused")),
        )
        return await self._session.select(query, TriggerView, keep, limit=limit)

    @Lookup("GET /triggers/{name}")
    async def get(self, name: str) -> TriggerView:
        """Show a trigger's recent events and their results.

        Raises `NotFound`.
        """
        return await self._session.read(GetTrigger(name=name), TriggerView)

    @Change(
        "PUT /pipelines/{name}/triggers",
        Can.SAVE_PIPELINES,
        fields={"pipeline": "name"},
        answer=TriggerNames,
        signer="owner",
    )
    async def set(self, pipeline: str, triggers: Mapping[str, Any]) -> builtins.list[str]:
        """Replace all event triggers of a saved pipeline.

        - `triggers`: names with their definitions as in YAML, such as
          `{"push": {"webhook": "github", "secret": "HOOK"}}`.

        Returns their full names. Raises `InvalidSpec` with all validation errors, or `NotFound` if the
        pipeline does not exist.
        """
        command = SetTriggers(
            pipeline=pipeline, triggers=_read(triggers), owner=self._session.owner
        )
        return list(await self._write(command))

    @PlannedChange(
        "DELETE /triggers/{name}",
        Can.SAVE_PIPELINES,
        answer=Effect,
        done="{name} is deleted",
        unchanged="trigger {name} not found",
    )
    async def delete(self, name: str) -> bool:
        """Delete a trigger.

        The runs that it has started continue.

        Returns whether it existed.
        """
        return bool(await self._write(DeleteTrigger(name=name)))

    @Change(
        "POST /triggers/{name}/pause",
        Can.SAVE_PIPELINES,
        answer=Effect,
        done="{name} is paused",
        unchanged="{name} is already paused",
    )
    async def pause(self, name: str, *, reason: str = "") -> bool:
        """Pause a trigger.

        Events that occur while it is paused do not start runs.

        Returns False if it was already paused. Raises `NotFound`.
        """
        return bool(await self._write(PauseTrigger(name=name, is_paused=True, reason=reason)))

    @Change(
        "POST /triggers/{name}/resume",
        Can.SAVE_PIPELINES,
        answer=Effect,
        done="{name} is resumed",
        unchanged="{name} was not paused",
    )
    async def resume(self, name: str, *, reason: str = "") -> bool:
        """Resume a trigger for new events.

        Returns whether it was paused. Raises `NotFound`.
        """
        return bool(await self._write(PauseTrigger(name=name, is_paused=False, reason=reason)))

    @Lookup(
        "POST /triggers/{name}/test",
        fields={"event_type": "kind"},
        flags={"event": ""},
        is_large=True,
    )
    async def test(self, name: str, event: Any, *, event_type: str = "") -> TrialView:
        """Test an event against a trigger without starting a run.

        A paused trigger is tested as if it were resumed.

        - `event`: the sample event. In Python, it may also be JSON in bytes.
        - `event_type`: the sender's event type, such as push or payment_intent.succeeded.

        Raises `NotFound`.
        """
        data = event if isinstance(event, bytes) else msgspec.json.encode(event)
        return await self._session.read(
            TryTrigger(name=name, event=data, kind=event_type), TrialView
        )


def _read(triggers: Mapping[str, Any]) -> dict[str, TriggerSpec]:
    if all(isinstance(one, TriggerSpec) for one in triggers.values()):
        return dict(triggers)
    try:
        return read_triggers(triggers)
    except ValueError as why:
        raise InvalidSpec(problems=tuple(str(why).split("; "))) from None
