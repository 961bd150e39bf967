"""`client.tasks`: the counts, failures and pauses of each task's detached calls."""

from __future__ import annotations

import builtins
import shlex

from titan.api.tasks import GetTask, ListTasks, TaskView
from titan.errors import NotFound
from titan.sdk.listing import selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.namespaces import as_option


class Tasks(Noun[M]):
    """The operations of `titan tasks`."""

    @verb
    async def list(self, *, limit: int | None = None, search: str = "") -> builtins.list[TaskView]:
        """Returns the tasks that have detached calls, by name. Counts include archived calls."""
        return selected(
            "tasks list",
            await self._session.read(ListTasks(), list[TaskView]),
            limit=limit,
            search=search,
        )

    @verb
    async def get(self, name: str) -> TaskView:
        """Returns a task with its groups of failures and its last hour. Raises `NotFound`."""
        return await self._session.read(GetTask(name=name), TaskView)

    @verb
    async def pause(self, name: str, *, reason: str = "") -> bool:
        """Holds a task's detached calls, also future ones. Running calls continue. Returns True.

        Raises `NotFound` if the task has no detached calls.
        """
        try:
            await self.get(name)
        except NotFound as error:
            command = (
                f"titan pause --pipeline {shlex.quote(name)}{as_option(self._client.namespace)}"
            )
            raise NotFound(str(error), hint=f"to hold its future calls anyway: {command}") from None
        return await self._client.runs.pause(pipeline=name, reason=reason)

    @verb
    async def resume(self, name: str, *, reason: str = "") -> bool:
        """Removes a task's pause. Returns whether it was paused. Raises `NotFound`."""
        if await self._client.runs.resume(pipeline=name, reason=reason):
            return True
        pause = (await self.get(name)).pause
        if pause is None or not pause.pipeline.endswith(f".{name}"):  # It may have the module too.
            return False
        return await self._client.runs.resume(pipeline=pause.pipeline, reason=reason)
