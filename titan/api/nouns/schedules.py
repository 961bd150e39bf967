"""`client.schedules`: reading, pausing and deleting schedules. The SDK sets and runs them."""

from __future__ import annotations

import builtins
from typing import Final

from titan.api.operations.declarations import Change, Effect, Lookup, PlannedChange
from titan.api.operations.lists import equal, in_state
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.api.schedules import (
    DeleteSchedule,
    GetSchedule,
    ListSchedules,
    PauseSchedule,
    ScheduleView,
)

_ONE: Final = "/schedules/{name}"


class Schedules(Noun[M]):
    """The operations of `titan schedules`."""

    @Lookup()
    async def list(
        self, *, limit: int | None = None, state: str = "", pipeline: str = "", search: str = ""
    ) -> builtins.list[ScheduleView]:
        """List schedules, sorted by name, without their history.

        - `state`: only those that are active, or paused.
        """
        filters = in_state(state, ("active", "paused")), equal("pipeline", pipeline)
        return await self._session.select(
            ListSchedules(search=search), ScheduleView, *filters, limit=limit
        )

    @Lookup()
    async def get(self, name: str) -> ScheduleView:
        """Show a schedule with its recent history.

        Raises `NotFound`.
        """
        return await self._session.read(GetSchedule(name=name), ScheduleView)

    @PlannedChange(
        f"DELETE {_ONE}",
        Can.SAVE_PIPELINES,
        answer=Effect,
        done="{name} is deleted",
        unchanged="there is no schedule {name}; nothing was deleted",
    )
    async def delete(self, name: str) -> bool:
        """Delete a schedule.

        The runs that it has started continue.

        Returns whether it existed.
        """
        return bool(await self._write(DeleteSchedule(name=name)))

    @Change(f"POST {_ONE}/pause", Can.SAVE_PIPELINES, answer=Effect)
    async def pause(self, name: str, *, reason: str = "") -> bool:
        """Pause a schedule.

        The runs that it has started continue.

        Returns False if it was already paused. Raises `NotFound`.
        """
        return bool(await self._write(PauseSchedule(name=name, is_paused=True, reason=reason)))

    @Change(f"POST {_ONE}/resume", Can.SAVE_PIPELINES, answer=Effect)
    async def resume(self, name: str, *, reason: str = "") -> bool:
        """Resume a schedule.

        Missed runs follow its catchup policy.

        Returns whether it was paused. Raises `NotFound`.
        """
        return bool(await self._write(PauseSchedule(name=name, is_paused=False, reason=reason)))
