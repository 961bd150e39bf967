"""Tasks over HTTP. They are paused as pipelines of their name, and repaired through `repairs.py`."""

from __future__ import annotations

from typing import Final

from titan.api.tasks import GetTask, ListTasks, TaskView
from titan.master.http.derived import reads
from titan.master.http.endpoint import Page, ReadQuery

ENDPOINTS: Final = (
    reads("/api/v1/tasks", ListTasks, "Count detached calls by task", Page[TaskView], ReadQuery),
    reads("/api/v1/tasks/{name}", GetTask, "Get a task's queue and failures", TaskView, ReadQuery),
)
