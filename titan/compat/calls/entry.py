"""Everything that `OlderBehavior` asks of this package when a program of edition 1 or 2 makes a call."""

from __future__ import annotations

import functools
import inspect
import linecache
from collections.abc import Callable, Mapping, Sequence
from types import FrameType, FunctionType
from typing import TYPE_CHECKING, Any

from titan.calls import maps
from titan.compat.calls import sources
from titan.compat.calls.as_imported import is_as_imported, literal_defaults
from titan.compat.calls.changed_globals import _users_code, code_in
from titan.compat.calls.imported_script import CannotImport, Imported, can_pickle
from titan.compat.calls.lost_state import warn as inherited_variables
from titan.compat.calls.lost_state import warn_of_initializer
from titan.compat.calls.main_guard import check_guard
from titan.compat.calls.module_state import (
    Values,
    applied,
    call_with,
    carried_globals,
    check_globals,
    check_lookups,
    uses_written_globals,
)
from titan.compat.calls.sources import assigned_name
from titan.compat.calls.variables import Digests, WithVariables, expected_by
from titan.spec.call_values import CannotTravel

if TYPE_CHECKING:
    from titan.sdk.futures.future import JobFuture
    from titan.sdk.graph.task import Task
    from titan.spec.model import Input

__all__ = [
    "applied",
    "assigned_name",
    "check_function",
    "check_guard",
    "code_in",
    "imported_for_executor",
    "inherited_variables",
    "is_as_imported",
    "is_printing",
    "literal_defaults",
    "prepare_saved",
    "reached_code",
    "submit_call",
    "submit_map",
    "variables_of",
    "warn_of_initializer",
]


def check_function(task: Task[..., Any], *, is_by_name: bool) -> None:
    """Raise `UserError` if the calls of the task would miss a global."""
    if is_by_name:
        check_globals(task.__wrapped__, setup=task.setup)
    else:
        check_lookups(task.__wrapped__)


def submit_call(
    task: Task[..., Any],
    code: Callable[[], Callable[..., Any]],
    submit: Callable[..., JobFuture[Any]],
) -> JobFuture[Any]:
    """Submit a call of the function that `code` returns, with the globals that it carries."""

    def send(function: Callable[..., Any]) -> JobFuture[Any]:
        def with_globals(beside: Sequence[object]) -> Sequence[Any] | None:
            values = _globals_of(task, function, beside)
            whole = _with_variables(task, _WithGlobals(function, values) if values else function)
            return None if whole is function else (maps.share(whole, made_of=task.__wrapped__),)

        def revise(beside: Sequence[object]) -> Sequence[Any] | None:
            make = functools.partial(with_globals, beside)
            variant = (function, *dict.fromkeys(_users_code(beside)))
            return maps.once(task.__wrapped__, "globals", make, variant=variant)

        return submit(function, revise=revise)

    return _sent_or_imported(task, send, code)


def submit_map(
    task: Task[..., Any],
    code: Callable[..., Any],
    rest: Sequence[Any],
    submit: Callable[..., JobFuture[Any]],
) -> JobFuture[Any]:
    """Submit the job of a map over a future. `rest` holds the other arguments of `map_on_worker`."""
    from titan.sdk.futures.submitting import map_on_worker

    check_lookups(task.__wrapped__)

    def send(function: Callable[..., Any]) -> JobFuture[Any]:
        def with_globals(beside: Sequence[object]) -> Sequence[Any] | None:
            values = _globals_of(task, function, beside)
            whole = _with_variables(task, function)
            is_same = whole is function and not values
            return None if is_same else (map_on_worker, (whole, values))

        script = (function,) if isinstance(function, Imported) else ()  # for the job's project
        return submit((function, {}), *rest, *script, revise=with_globals)

    return _sent_or_imported(task, send, lambda: code)


def imported_for_executor(function: Any, *, is_initializer: bool) -> Callable[..., Any] | None:
    """Return what pickles as this function of the imported script, or None if that would differ."""
    try:
        imported = maps.once(function, "imported", lambda: Imported(function))
    except CannotImport:
        return None
    values = {**carried_globals(function, imported.functions), **imported.values}
    if not values:
        return imported
    # The globals that a call carries would replace what the initializer has made of them.
    return None if is_initializer else _WithGlobals(imported, values)


def prepare_saved(
    task: Task[..., Any], options: dict[str, Any], inputs: Mapping[str, Input]
) -> None:
    """Check a task that is saved as a pipeline, and complete its options. Raises `InvalidSpec`."""
    from titan.compat.calls.clock_defaults import check_defaults

    check_defaults(function := task.__wrapped__, inputs)
    if not options["serializer"] and not task.keep_warm_ms and uses_written_globals(function):
        options.setdefault("isolated", True)  # as a script does, it starts from a fresh import


def reached_code(function: FunctionType) -> tuple[set[str], list[object]]:
    """Return the user's modules that a call imports, and the globals that it may read."""
    reads, modules = sources.reach(function)
    imported = sources.imported_by(one for one in modules if one.__name__ != "__main__")
    return imported, [vars(one)[name] for one in modules for name in reads & vars(one).keys()]


def is_printing(frame: FrameType) -> bool:
    """Whether the frame is in a call of `print` for standard output."""
    place = inspect.getframeinfo(frame, context=0).positions
    if place is None or place.lineno is None or place.end_lineno is None:
        return False
    lines = linecache.getlines(frame.f_code.co_filename)[place.lineno - 1 : place.end_lineno]
    call = "".join(lines).encode()[place.col_offset :]
    return call.startswith(b"print(") and b"file=" not in call


class _WithGlobals:
    """Pickles as the function with the globals that this process has changed."""

    __module__ = "titan.sdk.futures.submitting"  # cache keys and job IDs contain its released name

    def __init__(self, code: Callable[..., Any], values: Values) -> None:
        self.__wrapped__, self._values = code, values
        self.__module__ = code.__module__

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self.__wrapped__(*args, **kwargs)

    def __reduce__(self) -> Any:
        return functools.partial, (call_with, self.__wrapped__, self._values)


def variables_of(task: Task[..., Any]) -> Digests:
    """Return the environment variables that are part of a cached task's key."""
    options = task.task_options
    return expected_by(task.__wrapped__, options) if options.get("cache") else {}


def _with_variables(task: Task[..., Any], function: Callable[..., Any]) -> Callable[..., Any]:
    expected = variables_of(task)
    return WithVariables(function, expected) if expected else function


def _sent_or_imported(
    task: Task[..., Any],
    send: Callable[[Callable[..., Any]], JobFuture[Any]],
    function: Callable[[], Callable[..., Any]],
) -> JobFuture[Any]:
    """A script's function that cannot be pickled is imported instead, if that gives the same."""
    if imported := maps.known(task.__wrapped__, "imported"):
        return send(imported)
    try:
        return send(function())
    except CannotTravel as error:
        if can_pickle(task.__wrapped__):
            raise
        try:
            imported = maps.once(task.__wrapped__, "imported", lambda: Imported(task.__wrapped__))
        except CannotImport as why:
            if str(why):
                error.add_note(f"hint: {why}")
            raise error from None
    return send(imported)


def _globals_of(task: Task[..., Any], function: object, beside: Sequence[object]) -> Values:
    if not isinstance(function, Imported):
        return carried_globals(task.__wrapped__, beside)
    return {**carried_globals(task.__wrapped__, (*beside, *function.functions)), **function.values}
