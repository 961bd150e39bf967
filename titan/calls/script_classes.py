"""The classes of a script in a call that imports it, while other calls get them by value.

A copy is another class than the imported one, which `isinstance` and `==` would show. So such a call reads
each copy as the imported class, and returns each imported class as the caller's copy.
"""

from __future__ import annotations

import functools
import os
import sys
from collections.abc import Iterator, Mapping
from types import FunctionType, ModuleType
from typing import Any, Final

from titan.calls.variables import without_task
from titan.common.singletons import OVERLAPPING, of_attempt

_imported: Final[dict[str, type]] = {}
copies: Final[dict[int, bytes]] = {}  # the caller's pickles, by the `id` of the imported class
_published: Final[dict[str, object]] = {}
_functions: Final[dict[str, FunctionType]] = {}  # see `publish_at_fork`
_is_in_call = False


def classes_of(script: ModuleType) -> Iterator[type]:
    """Also those inside of other classes."""
    owners: list[Any] = [script]
    for owner in owners:
        for one in list(map(without_task, vars(owner).values())):
            is_own = issubclass(type(one), type) and one.__module__ == script.__name__
            if is_own and one not in owners:
                owners.append(one)
                yield one


def publish(kind: type) -> None:
    """In a call, a copy gets its name in `__main__`, where `pickle` looks for it."""
    if _is_in_call and kind.__module__ == "__main__" and kind.__qualname__.isidentifier():
        publish_as(kind.__qualname__, kind)
        _fork_by_default()


def publish_at_fork(function: FunctionType) -> None:
    """For a call's own process pool. One that spawns would hang on a name that its processes lack."""
    if _is_in_call and function.__module__ == "__main__" and function.__qualname__.isidentifier():
        _functions.setdefault(function.__qualname__, function)
        _fork_by_default()


@functools.cache
def _fork_by_default() -> None:
    """From Python 3.14, a pool's processes import the script, which a call by value does not have.

    `set_start_method` would refuse the user's own choice afterwards.
    """
    if sys.version_info >= (3, 14) and sys.platform == "linux":
        from multiprocessing import context, get_context

        vars(context)["_default_context"]._default_context = get_context("fork")


def _publish_functions() -> None:
    for name, function in list(_functions.items()):
        publish_as(name, function)


def publish_as(name: str, value: object) -> None:
    """Until the next call, unless `__main__` has that name of its own."""
    scope = vars(sys.modules["__main__"])
    if scope.get(name) is _published.get(name):
        scope[name] = _published[name] = value


def is_in_call() -> bool:
    """Whether this process runs calls."""
    return _is_in_call


def begin_call(script: ModuleType | None, *, has_setup: bool = False) -> None:
    """`script`: the one that the call has imported, if any. What a setup has loaded stays."""
    global _is_in_call
    if not _is_in_call:
        os.register_at_fork(before=_publish_functions)
    _is_in_call = True
    _functions.clear()
    while _published and not has_setup and OVERLAPPING.get() is None:
        name, kind = _published.popitem()
        if vars(sys.modules["__main__"]).get(name) is kind:
            delattr(sys.modules["__main__"], name)
    of_attempt(_imported).clear()
    of_attempt(copies).clear()
    if script is not None:
        of_attempt(_imported).update((one.__name__, one) for one in classes_of(script))


def return_as(pickles: Mapping[str, bytes]) -> None:
    """Until the next call. `pickles`: by the name of the class."""
    of_attempt(copies).update(
        (id(of_attempt(_imported)[name]), one)
        for name, one in pickles.items()
        if name in of_attempt(_imported)
    )


def imported(name: str) -> type | None:
    """The class that stands for the copies of the script's class of that name."""
    return of_attempt(_imported).get(name)
