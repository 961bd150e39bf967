"""What the frozen agent adapters use of the running task's steps and history."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator
from typing import Any, cast

from titan.calls.exceptions import dump_chain, reduced
from titan.compat.steps.attempt import WrittenFiles
from titan.compat.steps.effects import StepWatcher, step_watcher
from titan.compat.steps.steps import OlderSteps, older_history
from titan.sdk.task import turns
from titan.sdk.task.call_order import current_order, note_if_refusal
from titan.sdk.task.context import MAY_SUSPEND, current, current_part, current_step
from titan.sdk.task.files.places import to_labels
from titan.sdk.task.history import _MAIN, restored
from titan.sdk.task.steps import _DOING


def _steps() -> OlderSteps:
    return cast("OlderSteps", current()._there().steps)


def step_must_follow(path: str, *, inputs: str, after: Iterable[str] = ()) -> None:
    """For an adapter's step that this code is part of: only one step can follow `path`.

    Raises `Conflict` if an earlier attempt has recorded another. `inputs`: what may differ.
    `after`: other paths, whose recorded steps must have been replayed. "" stands for those without one.
    """
    if (doing := _DOING.get()) is not None and isinstance(steps := doing.steps, OlderSteps):
        doing.path = path
        if steps._known and any(steps._has_unclaimed(doing, one) for one in (path, *after)):
            current()._call(steps._note_fork(doing, inputs=inputs))


@contextlib.contextmanager
def in_part(name: str) -> Iterator[None]:
    """For an adapter: around code that a replay may skip. `name` is the same in every attempt."""
    token = current_part.set(f"{current_part.get()}/{name}")
    try:
        yield
    finally:
        current_part.reset(token)


@contextlib.contextmanager
def watching_steps(watcher: StepWatcher) -> Iterator[None]:
    """For an adapter: around a tool or node."""
    token = step_watcher.set(watcher)
    try:
        yield
    finally:
        step_watcher.reset(token)


def written_files(**how: Any) -> WrittenFiles:
    """For an adapter: those of a tool or node that is about to run, or to be skipped."""
    return WrittenFiles(is_tool=True, **how)


def labelled(text: str) -> str:
    """For an adapter's keys: the text with labels in place of the job's folders."""
    return to_labels()(str(current()._moved(text)))


def is_main_task(task: object) -> bool:
    """For an adapter: whether the event loop was started for this asyncio task."""
    return turns.is_main_task(task)


def may_suspend() -> bool:
    """Tell whether a wait in this code may suspend the task."""
    return MAY_SUSPEND.get() == current().attempt


def holds_secret(data: bytes) -> bool:
    """Whether a step would refuse to record this."""
    return bool(current()._call(current()._there().steps.secrets()).found_in(data))


def is_in_adapter() -> bool:
    """Whether the innermost step around this code is a framework adapter's."""
    return (doing := _DOING.get()) is not None and doing.place is None


def is_in_main_line() -> bool:
    """Whether every attempt gets to this code in the same order."""
    return (order := current_order()) is not None and order.history.place() == _MAIN


def begin_call(key: str, *, name: str, is_strict: bool = True) -> BaseException | None:
    """For an adapter, after the first step of a call. The call must end with the error, if any."""
    if (order := current_order()) is None:
        return None
    try:
        kept = older_history(order).begin_adapters_call(key, name)
    except Exception as error:  # the next attempt would take it for the program's own failure
        note_if_refusal(error)
        raise
    if kept is not None:
        return kept
    if (kept := older_history(order).error_before_kill(key, name, is_strict=is_strict)) is not None:
        current()._call(order.history.flush(current().client._there()._cluster))
    return kept


def begin_wait(what: str, *, is_kept: bool = False) -> Callable[[], None]:
    """For an adapter. Returns what notes that the task has given it up.

    Raises `TimeoutError` if an earlier attempt did, and went on.
    """
    order = current_order()
    return order.history.begin_wait(what, is_kept=is_kept) if order else lambda: None


def note_stage(key: str, stage: str, *, is_urgent: bool = False) -> None:
    """See `History.note_stage`. Unless it `is_urgent`, the next step's record carries it."""
    if (order := current_order()) is not None:
        older_history(order).note_stage(key, stage, is_urgent=is_urgent)
        if is_urgent:
            current()._call(order.history.flush(current().client._there()._cluster))


def load_history() -> None:
    """Read what earlier attempts have left, once."""
    if (order := current_order()) is not None:
        current()._call(order.load(current().client._there()._cluster))


def note_agent_run(key: str) -> None:
    """Note that an agent run with this key begins."""
    if (order := current_order()) is not None:
        older_history(order).note_agent_run(key)


def note_failed_call(key: str, error: Exception, *, is_raised: bool = True) -> None:
    """`_begin_call` of a replay returns the error if the task goes on from it.

    `is_raised`: to the task, so it does too if that is killed next.
    """
    if (order := current_order()) is not None:
        order.history.note_error(key, error, place=b"", is_refused=holds_secret)
        if is_raised:
            older_history(order).keep_if_killed(key)
            current()._call(order.history.flush(current().client._there()._cluster))


def note_cancelled_call() -> None:
    """For an adapter. If the task is killed next, its replay waits for the same cancellation."""
    if (order := current_order()) is not None and cast("Any", order.history).keep_cancellations():
        current()._call(order.history.flush(current().client._there()._cluster))


def first_value(key: str, value: bytes) -> bytes:
    """For an adapter: that of an earlier attempt, if an effect has followed it."""
    if (order := current_order()) is None:
        return value
    if key not in order.history.recorded:
        order.history.keep(key, value)
    return order.history.recorded.get(key, value)


def dump_cause(error: BaseException) -> bytes:
    """For `_with_cause`: the pickle of an error lacks it."""
    return b"" if error.__cause__ is None else dump_error(error.__cause__)


def dump_error(error: BaseException) -> bytes:
    """For `_load_error`; empty if it cannot be stored or holds a secret."""
    data = dump_chain(error)
    return b"" if holds_secret(data) else data


def reduce_error(error: BaseException) -> Any:
    """Take an error apart for a pickle. Raises `UserError` outside a task."""
    current()
    return reduced(error)


def load_error(data: bytes) -> BaseException | None:
    """Return the error that `dump_error` has stored, if it can be raised again."""
    return restored(data)


def with_cause(error: BaseException, cause: bytes) -> BaseException:
    """Give the error the cause that `dump_cause` has stored."""
    if cause:
        error.__cause__ = load_error(cause)
    return error


def enclosing_step() -> str:
    """Return the key of the running step, if any."""
    return current_step.get()


def recorded_by(function: str) -> bytes:
    """See `OlderSteps.recorded_by`."""
    return current()._call(_steps().recorded_by(function))


def check_replayed(*paths: str) -> None:
    """See `OlderSteps.check_replayed`."""
    if current().number > 1:
        current()._call(_steps().check_replayed(paths))
