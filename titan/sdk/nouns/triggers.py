"""`client.triggers`: events that start saved pipelines."""

from __future__ import annotations

import builtins
from collections.abc import Mapping
from typing import Any

import msgspec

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
from titan.sdk.caller import owner
from titan.sdk.listing import selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.model import TriggerSpec


class Triggers(Noun[M]):
    """The operations of `titan triggers`."""

    @verb
    async def list(
        self, pipeline: str = "", *, limit: int | None = None, state: str = "", search: str = ""
    ) -> builtins.list[TriggerView]:
        """Returns all triggers, or those of one pipeline, sorted by name, each with its last event."""
        found = await self._session.read_all(ListTriggers(pipeline=pipeline), TriggerView)
        return selected("triggers list", found, limit=limit, state=state, search=search)

    @verb
    async def get(self, name: str) -> TriggerView:
        """Returns a trigger with its recent events and their outcomes. Raises `NotFound`."""
        return await self._session.read(GetTrigger(name=name), TriggerView)

    @verb
    async def set(self, pipeline: str, triggers: Mapping[str, Any]) -> builtins.list[str]:
        """Replaces all event triggers of a saved pipeline. Returns their full names.

        `triggers` maps names to definitions as in YAML, such as
        `{"push": {"webhook": "github", "secret": "HOOK"}}`. Raises `InvalidSpec` with all validation
        errors, or `NotFound` if the pipeline does not exist.
        """
        command = SetTriggers(pipeline=pipeline, triggers=_read(triggers), owner=owner())
        return list(await self._session.write(command))

    @verb
    async def delete(self, name: str) -> bool:
        """Deletes a trigger. Returns whether it existed. Runs that it started continue."""
        return bool(await self._session.write(DeleteTrigger(name=name)))

    @verb
    async def pause(self, name: str, *, reason: str = "") -> bool:
        """Pauses a trigger, so that events start no runs.

        Returns False if it was already paused. Raises `NotFound`.
        """
        command = PauseTrigger(name=name, is_paused=True, reason=reason)
        return bool(await self._session.write(command))

    @verb
    async def resume(self, name: str, *, reason: str = "") -> bool:
        """Resumes a trigger for new events. Raises `NotFound`."""
        command = PauseTrigger(name=name, is_paused=False, reason=reason)
        return bool(await self._session.write(command))

    @verb
    async def test(self, name: str, event: Any, *, event_type: str = "") -> TrialView:
        """Evaluates a sample event and returns the outcome, without starting a run.

        `event` is a value or JSON bytes. `event_type` is the sender's event type, such as "push". Raises
        `NotFound`.
        """
        data = event if isinstance(event, bytes) else msgspec.json.encode(event)
        return await self._session.read(
            TryTrigger(name=name, event=data, kind=event_type), TrialView
        )


def _read(triggers: Mapping[str, Any]) -> dict[str, TriggerSpec]:
    from titan.spec.triggers import read

    if all(isinstance(one, TriggerSpec) for one in triggers.values()):
        return dict(triggers)
    try:
        return read(triggers)
    except ValueError as error:
        raise InvalidSpec(f"triggers: {error}") from None
