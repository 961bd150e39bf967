"""Exceptions that are about one attempt: it fails with their reason, and the worker goes on.

What the worker does for a single attempt comes here when it fails: preparing it, looking at its end,
storing and removing its files. Errors that are expected need no more than words; any other is a defect of
Titan, whose traceback is in the worker's log.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Iterator

from titan.errors import TitanError
from titan.exec.log_fields import about
from titan.ids import AttemptId
from titan.limits import ERROR_TEXT_BYTES_MAX

log = logging.getLogger(__name__)


def reason_of(error: BaseException, *, attempt: AttemptId, doing: str) -> str:
    """Why the attempt fails, in one line with the hint. `doing`: what the worker was about."""
    text = " ".join(str(error).split())
    if not isinstance(error, TitanError | OSError | ValueError):
        log.error(
            "%s of attempt %d: internal error",
            doing,
            attempt,
            exc_info=error,
            extra=about(attempt),
        )
        text = f"{type(error).__name__}: {text}" if text else ""
    hint = getattr(error, "hint", "")
    text = text or type(error).__name__
    return (f"{text} ({hint})" if hint else text)[:ERROR_TEXT_BYTES_MAX]


@contextlib.contextmanager
def contained(attempt: AttemptId, *, doing: str) -> Iterator[None]:
    """Whatever goes wrong inside is noted, and must not keep the end of the attempt from being told."""
    try:
        yield
    except Exception as error:
        log.error(
            "%s of attempt %d: %s",
            doing,
            attempt,
            error,
            exc_info=error,
            extra=about(attempt),
        )
