"""The tries of a node's `RetryPolicy`, which LangGraph counts only in memory.

A node may choose a fallback by `node_attempt`, so one that was killed goes on with the same number.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import Any, Final

from langgraph.runtime import Runtime

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents.attempt_notes import AttemptNotes

_NUMBER_OF: Final = ContextVar[Callable[[int], int]]("a try that begins", default=int)


@singleton
def install() -> None:
    """LangGraph calls this method before each try."""
    usual = Runtime.patch_execution_info

    def patch(runtime: Runtime[Any], **fields: Any) -> Any:
        if "node_attempt" in fields:
            fields["node_attempt"] = _NUMBER_OF.get()(fields["node_attempt"])
        return usual(runtime, **fields)

    setattr(Runtime, "patch_execution_info", patch)  # noqa: B010


class NodeTries:
    """Those of one graph call."""

    def __init__(self, token: str) -> None:
        self._notes, self._lock = AttemptNotes("node tries", token), threading.Lock()
        self._earlier: dict[str, int] | None = None  # failed tries, by task

    @contextlib.contextmanager
    def counted(self, task: Any, policies: Any) -> Iterator[None]:
        """While the task runs. After its last error, a retry of the job counts anew."""
        failed = before = self._failed_before(task) if policies else 0

        def number_of(number: int) -> int:
            nonlocal failed
            if number > 1:
                failed = min(before + number, max(one.max_attempts for one in policies)) - 1
                self._notes.write((task.id, failed))
            return failed + 1

        token = _NUMBER_OF.set(number_of if policies else int)
        try:
            yield
        except Exception:
            if failed:
                self._notes.write((task.id, 0))
            raise
        finally:
            _NUMBER_OF.reset(token)

    def _failed_before(self, task: Any) -> int:
        with self._lock:
            if self._earlier is None:
                self._earlier = dict(self._notes.every())
            failed = self._earlier.pop(task.id, 0)
        if failed:
            warn(
                "repeated_agent_work",
                f"{task.name} was killed in try {failed + 1} of its RetryPolicy. It keeps that "
                "node_attempt, but gets all its tries again, without what the failed ones had changed",
            )
        return failed
