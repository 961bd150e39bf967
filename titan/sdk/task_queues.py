"""The detached calls of each task: counts, failures and pauses."""

from __future__ import annotations

import shlex

from titan.api.tasks import GetTask, ListTasks, TaskView
from titan.errors import NotFound
from titan.sdk.pauses import PausesApi
from titan.spec.namespaces import as_option
from titan.spec.version_gates import Since


class TaskQueuesApi(PausesApi):
    """Tasks, as their operator sees them."""

    async def _list_tasks(self) -> list[TaskView]:
        """Returns the tasks that have detached calls, by name. Counts include archived calls."""
        await self._need_version(Since.TASKS, what="listing tasks")
        return await self._read(ListTasks(), list[TaskView])

    async def _get_task(self, name: str) -> TaskView:
        """Returns a task with its groups of failures and its last hour. Raises `NotFound`."""
        await self._need_version(Since.TASKS, what="showing a task")
        return await self._read(GetTask(name=name), TaskView)

    async def _pause_task(self, name: str, *, reason: str = "") -> bool:
        """Holds a task's detached calls, also future ones. Running calls continue. Returns True.

        Raises `NotFound` if the task has no detached calls.
        """
        try:
            await self._get_task(name)
        except NotFound as error:
            command = f"titan pause --pipeline {shlex.quote(name)}{as_option(self.namespace)}"
            raise NotFound(str(error), hint=f"to hold its future calls anyway: {command}") from None
        return await self.pause(pipeline=name, reason=reason)

    async def _resume_task(self, name: str, *, reason: str = "") -> bool:
        """Removes a task's pause. Returns whether it was paused. Raises `NotFound`."""
        if not (was_paused := await self.resume(pipeline=name, reason=reason)):
            await self._get_task(name)
        return was_paused
