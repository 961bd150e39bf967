"""The changed globals that a call from `submit` takes along.

A script's function travels by value, with the script's globals that it uses. Modules travel by name, and
a worker imports them anew. So the call carries those of their globals that this process has changed.
"""

from __future__ import annotations

import contextlib
import functools
import importlib
from collections.abc import (
    AsyncGenerator,
    Callable,
    Coroutine,
    Generator,
    Iterator,
    Mapping,
    Sequence,
)
from types import AsyncGeneratorType, CoroutineType, FunctionType, GeneratorType
from typing import Any
from weakref import WeakKeyDictionary

from titan.calls.pickles import serialize
from titan.calls.variables import SCRIPT_MODULE, globals_named_by, variables_of
from titan.common.user_log import warn
from titan.compat.calls import changed_globals, sources
from titan.compat.calls.changed_globals import Global
from titan.compat.calls.imports import MISSING, value_at
from titan.compat.calls.lookups import looked_up_by
from titan.errors import UserError
from titan.sdk.futures import module_state as released
from titan.sdk.user_code.callables import Nameless
from titan.sdk.user_code.loaded_code import SCRIPTS, Place
from titan.spec.call_values import CannotTravel

Values = Mapping[tuple[str, Place], Any]  # by module and place
_checked: WeakKeyDictionary[FunctionType, int] = WeakKeyDictionary()  # at which cell of a notebook
_given_to_script: list[Place] = []  # by the caller of this call, and so to the calls that it makes


def carried_globals(function: Any, beside: Sequence[Any] = ()) -> Values:
    """Raises `CannotTravel` for a constant that has changed. `beside`: the code in the arguments.

    One that is written travels even unchanged: an earlier call may have changed it on the worker.
    """
    found = {}
    if _given_to_script and getattr(function, "__module__", "") == SCRIPT_MODULE:
        script = importlib.import_module(SCRIPT_MODULE)
        found = {(SCRIPT_MODULE, one): value_at(script, one) for one in _given_to_script}
    for one in _reached(function, beside, is_by_name=False):
        if not (is_changed := one.differs()) and not one.is_written:
            continue
        if one.is_sent_by_name:
            if is_changed:
                one.warn()
            continue
        try:
            where = f"{getattr(function, '__qualname__', 'a task')} uses the variable {one.label!r}"
            serialize(value := one.value, where, with_code=True)
        except CannotTravel as error:
            if is_changed and _is_constant(one):
                raise
            if is_changed:
                warn("unsent_global", f"{error}; calls get it as an import makes it")
        else:
            if value is not MISSING:
                found[one.module.__name__, one.place] = value
    return found


def check_globals(function: Any, *, setup: Any) -> None:
    """For a job that names its function, and so cannot carry any. Raises `UserError`."""
    for one in _reached(function, (setup,), is_by_name=True):
        if _is_constant(one) and one.differs():
            raise UserError(
                f"calls of {function.__qualname__} get {one.label} as an import makes it, but this "
                "process has changed it",
                hint="pass it as an argument",
            )


def check_lookups(function: Any) -> None:
    """For a function that is sent by value, with only the globals that it names. Raises `UserError`."""
    if type(function := sources.plain(function)) is not FunctionType:
        return
    cells = len(sources.cells_so_far())
    if _checked.get(function) != cells and (name := _open_one(function)):
        raise UserError(
            f"in calls, globals() has only the globals that {name} names",
            hint="look the name up in a dictionary, or move the function to a module",
        )
    _checked[function] = cells


def _open_one(function: FunctionType) -> str:
    """The first function of the script that it reaches and that may miss a global without failing."""
    functions = [function] if function.__module__ == "__main__" else []
    for one in functions:
        if looked_up_by(one.__code__).is_open:
            return one.__qualname__
        named = globals_named_by(one.__code__).union(one.__code__.co_freevars)
        used = (it for name, it in variables_of(one).items() if name in named)
        reached = dict.fromkeys(it for value in used for it in sources.functions_of(value))
        functions += [it for it in reached if it.__module__ == "__main__" and it not in functions]
    return ""


def uses_written_globals(function: Any) -> bool:
    """Whether an earlier call in its process may change what it does."""
    return any(one.is_written or one.is_touched for one in _reached(function, (), is_by_name=True))


def _is_constant(one: Global) -> bool:
    return one.literal is not MISSING and not one.is_cache


def _reached(given: Any, beside: Sequence[Any], *, is_by_name: bool) -> Sequence[Global]:
    given = given.__wrapped__ if isinstance(given, Nameless) else given
    if type(function := sources.plain(given)) is not FunctionType:
        return ()
    is_main = is_by_name and function.__module__ in SCRIPTS
    beside = beside if function is given else (given, *beside)
    return changed_globals.reached(function, beside=beside, is_main_imported=is_main)


def call_with(function: Callable[..., Any], values: Values, /, *args: Any, **kwargs: Any) -> Any:
    """Runs on a worker, whose next call must find the module as it was."""
    with applied(values):
        result = function(*args, **kwargs)

    async def awaited(coroutine: Coroutine[Any, Any, Any]) -> Any:
        with applied(values):
            return await coroutine

    def items(generator: Generator[Any]) -> Generator[Any]:
        with applied(values):
            return (yield from generator)

    async def async_items(generator: AsyncGenerator[Any]) -> AsyncGenerator[Any]:
        with applied(values):
            async with contextlib.aclosing(generator):
                async for item in generator:
                    yield item

    if isinstance(result, CoroutineType):
        return awaited(result)
    if isinstance(result, GeneratorType):
        return items(result)
    return async_items(result) if isinstance(result, AsyncGeneratorType) else result


@contextlib.contextmanager
def applied(values: Values) -> Iterator[None]:
    """Meanwhile, the modules have these globals."""
    modules = {name: importlib.import_module(name) for name, _ in values}
    with contextlib.ExitStack() as undo:
        for (name, place), value in values.items():
            owner, before = value_at(modules[name], place[:-1]), value_at(modules[name], place)
            setattr(owner, place[-1], value)
            undo.callback(functools.partial(_put_back, owner, place[-1], before))
            if name == SCRIPT_MODULE:
                _given_to_script.append(place)
                undo.callback(_given_to_script.remove, place)
        yield


def _put_back(owner: object, name: str, value: object) -> None:
    with contextlib.suppress(AttributeError):  # the call has deleted it
        delattr(owner, name) if value is MISSING else setattr(owner, name, value)


# Cache keys, stored calls and older workers know these by their released module.
call_with.__module__ = released.__name__
