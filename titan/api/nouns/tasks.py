"""`client.tasks`: the counts, failures and pauses of each task's detached calls."""

from __future__ import annotations

import builtins
import shlex

from titan.api.nouns.run_changes import RunChanges
from titan.api.operations.declarations import Change, Lookup
from titan.api.operations.lists import containing, matching
from titan.api.operations.verbs import Asynchronous, M, Noun
from titan.api.rules import Can
from titan.api.tasks import GetTask, ListTasks, TaskView
from titan.errors import NotFound
from titan.spec.namespaces import as_option


class Tasks(Noun[M]):
    """The operations of `titan tasks`."""

    @Lookup("GET /tasks")
    async def list(self, *, limit: int | None = None, search: str = "") -> builtins.list[TaskView]:
        """List the tasks that have detached calls, with their oldest wait and throughput.

        The counts include archived calls.
        """
        return matching(
            await self._session.read(ListTasks(), list[TaskView]), containing(search), limit=limit
        )

    @Lookup("GET /tasks/{name}")
    async def get(self, name: str) -> TaskView:
        """Show why a task's calls wait, and its failures by exception and line.

        Raises `NotFound`.
        """
        return await self._session.read(GetTask(name=name), TaskView)

    @Change(
        permission=Can.OPERATE,
        done="task {name} is paused; to resume: titan tasks resume {name!q}{here}",
    )
    async def pause(self, name: str, *, reason: str = "") -> bool:
        """Hold a task's queued and future calls.

        Running calls continue.

        Returns True. Raises `NotFound` if the task has no detached calls.
        """
        try:
            await self.get(name)
        except NotFound as error:
            here = as_option(self._session.current_namespace)
            command = f"titan pause --pipeline {shlex.quote(name)}{here}"
            raise NotFound(str(error), hint=f"to hold its future calls anyway: {command}") from None
        return await self._noun(RunChanges[Asynchronous]).pause(pipeline=name, reason=reason)

    @Change(
        permission=Can.OPERATE,
        done="task {name} is resumed",
        unchanged="task {name} had no pause of its own",
    )
    async def resume(self, name: str, *, reason: str = "") -> bool:
        """Let a paused task's calls start.

        Returns whether it was paused. Raises `NotFound`.
        """
        runs = self._noun(RunChanges[Asynchronous])
        if await runs.resume(pipeline=name, reason=reason):
            return True
        pause = (await self.get(name)).pause
        if pause is None or not pause.pipeline.endswith(f".{name}"):  # It may have the module too.
            return False
        return await runs.resume(pipeline=pause.pipeline, reason=reason)
