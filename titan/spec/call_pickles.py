"""Values of tasks that chose pickle. Only for the user's own processes: a pickle is a program.

Imported by the process of such a task and by the client that submits it, never by a master or a worker.
"""

from __future__ import annotations

import contextlib
import functools
import io
import pickle
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from titan.spec.call_values import PICKLED, CannotTravel, Ref


class _Pickler(pickle.Pickler):
    """What is referred to is a number: a job's result from 0 on, a large argument from -1 down."""

    def __init__(self, out: io.BytesIO, large: Mapping[int, int]) -> None:
        super().__init__(out, protocol=5)
        self._large = large

    def persistent_id(self, value: Any) -> int | None:
        if isinstance(value, Ref):
            return value.position
        place = self._large.get(id(value))
        return None if place is None else -1 - place


@functools.cache
def _code_pickler() -> type[_Pickler]:
    """Takes along the code of functions and classes that nobody can import."""
    import cloudpickle

    return type("_CodePickler", (_Pickler, cloudpickle.Pickler), {})


def _fill_class(fill: Any, kind: type, state: Any) -> Any:
    """Leave a class alone that comes home in a result. cloudpickle would replace its methods with copies,
    which no longer see the variables of the notebook."""
    is_home = getattr(sys.modules.get(kind.__module__), kind.__name__, None) is kind
    return kind if is_home else fill(kind, state)


class _Unpickler(pickle.Unpickler):
    """`modules`: the names that modules have here, by those they had where the pickle was made."""

    def __init__(
        self, data: bytes, inputs: Sequence[Any], large: Sequence[Any], modules: Mapping[str, str]
    ) -> None:
        super().__init__(io.BytesIO(data))
        self._inputs = inputs
        self._large = large
        self._modules = modules

    def find_class(self, module: str, name: str) -> Any:
        """A script's classes are in `__main__` where it was started, and in a module where it was not."""
        if (module, name) == ("cloudpickle.cloudpickle", "_class_setstate"):
            return functools.partial(_fill_class, super().find_class(module, name))
        if (here := self._modules.get(module)) is not None:
            with contextlib.suppress(AttributeError):
                return super().find_class(here, name)
        return super().find_class(module, name)

    def persistent_load(self, position: Any) -> Any:
        return self._inputs[position] if position >= 0 else self._large[-1 - position]


def dumps(
    value: Any, where: str, *, large: Mapping[int, int] = {}, with_code: bool = False
) -> bytes:
    """The pickle of a value; parts of it may be `Ref`. `large`: the places of the objects, by their `id`,
    that travel by themselves. `with_code`: by cloudpickle. Raises `CannotTravel`."""
    out = io.BytesIO()
    try:
        (_code_pickler() if with_code else _Pickler)(out, large).dump(value)
    except Exception as error:
        raise CannotTravel(value, where, f"it cannot be pickled: {error}") from None
    return out.getvalue()


def loads(
    data: bytes,
    inputs: Sequence[Any] = (),
    blobs: Sequence[bytes] = (),
    *,
    modules: Mapping[str, str] = {},
) -> Any:
    """The value, with `inputs` in the place of every reference to a job's result, and what `blobs` hold
    in the place of large arguments. `modules`: what modules of the pickle are called here."""
    large = [_Unpickler(one, inputs, (), modules).load() for one in blobs]
    return _Unpickler(data, inputs, large, modules).load()


def dump_result(value: Any, *, with_code: bool = False) -> bytes:
    """A result; None is no bytes at all."""
    return b"" if value is None else PICKLED + dumps(value, "result", with_code=with_code)


def load_result(data: bytes, *, modules: Mapping[str, str] = {}) -> Any:
    """What `dump_result` made."""
    return loads(data[len(PICKLED) :], modules=modules)
