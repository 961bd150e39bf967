"""Uses of a thread that pass by a durable graph. A retry would repeat them on a later state."""

from __future__ import annotations

import functools
import hashlib
import os
import uuid

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.steps import adapters
from titan.errors import Conflict, UserError
from titan.sdk import current, step

keep_released_name(globals())


class _Uses:
    """Those of one attempt. Each entry stands for a step, and steps are limited."""

    def __init__(self) -> None:
        self.begun: set[str] = set()  # the tokens of its durable calls
        self.written: set[tuple[str, str]] = set()  # threads, with the step around the write
        self.changed: set[str] = set()  # threads of earlier calls, through a plain checkpointer

    @functools.cached_property
    def earlier(self) -> bytes:
        """The first steps of the earlier attempts' durable calls, with their tokens and threads."""
        return adapters.recorded_by("_Call.begin.") if is_retry() else b""


@singleton
def _uses_of(_attempt: str | None) -> _Uses:
    return _Uses()


def uses() -> _Uses:
    """Of this attempt."""
    return _uses_of(os.environ.get("TITAN_ATTEMPT"))


def is_retry() -> bool:
    """False outside a task."""
    try:
        return os.environ.get("TITAN_ATTEMPT_NUMBER", "1") != "1" and current() is not None
    except UserError:
        return False


def thread_mark(thread: str) -> str:
    """Stands for it in the first step of a call, however that is encoded."""
    return f"<{thread.encode(errors='replace').hex()}>"


def was_called(thread: str) -> bool:
    """Whether an earlier attempt has made a durable call on it."""
    return thread_mark(thread).encode() in uses().earlier


def check_reached(thread: str, token: object) -> None:
    """For a plain checkpointer, which has found a checkpoint of the call `token`."""
    if isinstance(token, str) and token not in uses().begun and token.encode() in uses().earlier:
        raise refusal(
            f"the thread {thread!r} holds the checkpoints of a call that this retry has not reached",
            "use the graph's own checkpointer, after durable(graph)",
        )


def new_token() -> str:
    """For a durable call. Its end tells the job."""
    return uuid.uuid4().hex + _job_mark()


def _job_mark() -> str:
    return hashlib.sha256(f"{current().run} {current().job}".encode()).hexdigest()[:12]


def check_not_restarted(thread: str, token: object) -> None:
    """`token` is of its last call. A rerun with other code discards a job's steps, but not its threads."""
    if not (isinstance(token, str) and token.endswith(_job_mark()) and is_retry()):
        return
    if token not in uses().begun and token.encode() not in uses().earlier:
        raise refusal(
            f"this job has started over, and would send its input to the thread {thread!r} again",
            "use another thread_id, or call TitanSaver().delete_thread",
        )


def check_first_write(thread: str) -> None:
    """For a durable graph's checkpointer, before a write that belongs to none of its calls."""
    if (place := (thread, adapters.enclosing_step())) in uses().written:
        return
    is_first: list[bool] = []
    step("graph write", key=thread)(lambda: is_first.append(True))
    remedy = "call the graph that durable() returns, or write in a step"
    if not is_first:
        raise refusal(f"a direct write to the thread {thread!r} would be repeated", remedy)
    uses().written.add(place)


def warn_of_repetition() -> None:
    """A plain checkpointer is about to continue a thread. Released programs resume it themselves."""
    if is_retry():
        warn(
            "continued_thread",
            "this retry continues a thread of a plain TitanSaver: an input or update that an earlier "
            "attempt has sent is applied twice if it is sent again; durable(graph) sends each once",
        )


def refusal(why: str, remedy: str) -> Conflict:
    """It fails the job even if the program catches it."""
    error = Conflict(why, hint=f"{remedy}, and start a new run", reason="step_not_replayable")
    current()._note_if_refusal(error)
    return error
