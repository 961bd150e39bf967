"""`CallFailed`, and how it also takes the type of the exception that the remote function raised."""

from __future__ import annotations

import contextlib
import functools
from typing import Any, Final

from titan.calls.exceptions import ORIGINAL, copy_as, read_error, restore
from titan.errors import TitanError, UserError
from titan.sdk.source_lines import with_source
from titan.sdk.user_code.projects import modules_here
from titan.spec.environments import missing_module

# Loops, `except*` and handlers of Titan's own errors would take these for something that happened here.
_NEVER_MIXED: Final = (TitanError, StopIteration, StopAsyncIteration, BaseExceptionGroup)


class RemoteTraceback(Exception):
    """The traceback on the worker, as the `__cause__` of a remote exception."""

    def __str__(self) -> str:
        return f'\n"""\n{self.args[0]}"""'


class CallFailed(UserError):
    """A function's job finished without a result. See `state`, `reason` and `run`.

    If the function raised, this is also an instance of that exception's class, with its `args` and
    attributes. `exception` is the exception itself, and `traceback` the text of its traceback.
    """

    code = "call_failed"
    # Class attributes hide read-only ones of the remote class, such as `HTTPError.reason`.
    job = state = reason = run = traceback = hint = ""
    _raised = b""
    _unpickles = False

    def __init__(self, job: str, state: str, reason: str, run: str = "") -> None:
        self._describe(job, state, reason, run)
        Exception.__init__(self, str(self))

    def _describe(self, job: str, state: str, reason: str, run: str) -> None:
        self.job, self.state, self.reason, self.run = job, state, reason, run
        if module := missing_module(reason):
            self.hint = (
                f'to install {module}, use @task(environment="auto") or @task(requirements=[...])'
                '; if the workers have it, name their interpreter, as in @task(python="python3")'
            )
            _note_hint(self, self.hint)

    @property
    def exception(self) -> BaseException | None:
        """What the function raised; None if it did not, or if its worker is too old to say."""
        return vars(self).get(ORIGINAL)

    def __str__(self) -> str:
        said = f"{self.job} is {self.state}" + (f": {self.reason}" if self.reason else "")
        return f"{said} (run {self.run})" if self.run else said

    def __reduce__(self) -> tuple[Any, ...]:
        again = functools.partial(call_failed, raised=self._raised, unpickles=self._unpickles)
        return again, (self.job, self.state, self.reason, self.run)


def call_failed(
    job: str, state: str, reason: str, run: str, *, raised: bytes, unpickles: bool
) -> CallFailed:
    """The error for a job without a result. `unpickles`: its task has opted in to pickle."""
    failed = CallFailed(job, state, reason, run)
    remote = read_error(raised) if raised else None
    if remote is None:
        return failed
    original = restore(remote, unpickles=unpickles, modules=modules_here())
    if isinstance(original, Exception) and not isinstance(original, _NEVER_MIXED):
        with contextlib.suppress(Exception):  # a class that cannot be subclassed
            kind: type = type(original)
            both = copy_as(_mixed(kind), original)
            assert isinstance(both, CallFailed)
            both._describe(job, state, reason, run)
            failed = both
    failed.traceback, failed._raised = with_source(remote.traceback), raised
    failed._unpickles = unpickles
    failed.__cause__ = RemoteTraceback(failed.traceback)
    if original is not None:
        original.__cause__ = failed.__cause__
        vars(failed)[ORIGINAL] = original
        if isinstance(original, ModuleNotFoundError) and failed.hint:
            _note_hint(original, failed.hint)
    return failed


def _note_hint(error: BaseException, hint: str) -> None:
    """Add the hint once, even if the error passes through nested calls."""
    if (note := f"hint: {hint}") not in vars(error).get("__notes__", ()):
        error.add_note(note)


@functools.lru_cache(maxsize=256)
def _mixed(kind: type[Exception]) -> type[CallFailed]:
    if issubclass(CallFailed, kind):
        return CallFailed
    return type(f"CallFailed({kind.__name__})", (CallFailed, kind), {"__module__": "titan.sdk"})
