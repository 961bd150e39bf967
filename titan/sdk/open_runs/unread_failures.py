"""The warning about failed calls of an executor whose errors the program never looks at.

A process pool would say nothing, but a call can fail on a worker for what the program has only here.
"""

from __future__ import annotations

import atexit
import os
from concurrent.futures import Future
from typing import TypeVar

from titan.common.user_log import warn
from titan.sdk.open_runs.edges import CallFuture

R = TypeVar("R")


class UnreadFailures:
    """Of one open run. A program that has read one error knows that its calls can fail."""

    def __init__(self) -> None:
        self.is_read = False
        self._count, self._pid = 0, os.getpid()

    def note(self, job: str, error: BaseException) -> None:
        """The first one is reported when the program ends, since futures outlive their executor."""
        self._count += 1
        if self._count == 1:
            atexit.register(self._report, f"{job}: {error!r}")

    def _report(self, first: str) -> None:
        if not self.is_read and os.getpid() == self._pid:
            more = f" So did {self._count - 1} more." if self._count > 1 else ""
            warn(
                "unread_failure",
                f"a call failed, and nothing asked for its result: {first}.{more}",
                once=False,
            )


class PoolFuture(CallFuture[R]):
    """Of a call outside a task."""

    def __init__(self, failures: UnreadFailures) -> None:
        super().__init__()
        self._failures = failures

    def set_exception(self, exception: BaseException | None) -> None:
        """As that of any future. The program knows of what it has cancelled."""
        if exception is not None and getattr(exception, "state", "") != "CANCELLED":
            self._failures.note(self.job_id, exception)
        super().set_exception(exception)

    def result(self, timeout: float | None = None) -> R:
        """As that of any future."""
        try:
            return Future.result(self, timeout)
        except BaseException:
            self._failures.is_read |= self.done() and not self.cancelled()
            raise

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """As that of any future."""
        error = super().exception(timeout)
        self._failures.is_read |= error is not None
        return error
