"""Errors and log lines about one attempt: it fails with their reason, and the worker goes on.

What the worker does for a single attempt comes here when it fails: preparing it, looking at its end,
storing and removing its files. Errors that are expected need no more than words; any other is a defect of
Titan, whose traceback is in the worker's log.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from titan.errors import TitanError, Unavailable, UserError
from titan.ids import AttemptId
from titan.limits import ERROR_TEXT_BYTES_MAX
from titan.wire.attempt_details import program_not_found
from titan.wire.messages import RunAttempt

log = logging.getLogger(__name__)


class CannotStart(UserError):
    """The job cannot be started as it is declared; the text says what is missing and where."""

    code = "start_failed"


class NoProgram(CannotStart):
    """The job's program is not in PATH."""

    def __init__(self, name: str, *, path: str) -> None:
        super().__init__(program_not_found(name, path=path))
        self.program = name


class NotPrepared(Unavailable):
    """The job cannot be started here and now; it may be elsewhere or later."""

    code = "not_prepared"


def reason_of(error: BaseException, *, attempt: AttemptId, doing: str) -> str:
    """Why the attempt fails, in one line with the hint. `doing`: what the worker was about."""
    text = " ".join(str(error).split())
    if not isinstance(error, TitanError | OSError | ValueError):
        log_defect(error, attempt=attempt, doing=doing)
        text = f"{type(error).__name__}: {text}" if text else ""
    hint = getattr(error, "hint", "")
    text = text or type(error).__name__
    return (f"{text} ({hint})" if hint else text)[:ERROR_TEXT_BYTES_MAX]


def log_defect(error: BaseException, *, attempt: AttemptId, doing: str) -> None:
    """Log an unexpected error with its traceback."""
    log.error(
        "%s of attempt %d: internal error", doing, attempt, exc_info=error, extra=about(attempt)
    )


def about(attempt: AttemptId) -> dict[str, int]:
    """For `extra=` of a logging call."""
    return {"attempt": attempt}


class AttemptFields(logging.Filter):
    """Lets every record through, and gives those about an attempt the fields `run` and `job`."""

    def __init__(self, order_of: Callable[[AttemptId], RunAttempt | None]) -> None:
        super().__init__()
        self._order_of = order_of

    def filter(self, record: logging.LogRecord) -> bool:
        """Add the fields."""
        attempt = getattr(record, "attempt", None)
        order = None if attempt is None else self._order_of(attempt)
        if order is not None:
            record.run, record.job = order.run, order.spec.id
        return True


@contextmanager
def naming_jobs(order_of: Callable[[AttemptId], RunAttempt | None]) -> Iterator[None]:
    """Inside, lines of the worker's log that are about an attempt name its run and job."""
    fields, handlers = AttemptFields(order_of), tuple(logging.getLogger().handlers)
    for handler in handlers:
        handler.addFilter(fields)
    try:
        yield
    finally:
        for handler in handlers:
            handler.removeFilter(fields)
