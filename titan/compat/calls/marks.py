"""Tells whether a value in this process has changed, without keeping a copy of it.

A mark is taken at every import, so this calls no method of the user's and no `__reduce__`.
"""

from __future__ import annotations

import collections
import contextlib
import contextvars
import enum
import functools
import io
import itertools
import pickle
import sys
import threading
import zlib
from collections.abc import Hashable, Mapping
from types import (
    CodeType,
    FunctionType,
    MappingProxyType,
    MemberDescriptorType,
    MethodType,
    ModuleType,
)
from typing import Any, Final, NamedTuple

from titan.limits import GLOBAL_COMPARED_BYTES_MAX, GLOBAL_COMPARED_OBJECTS_MAX
from titan.sdk.user_code.loaded_code import is_plain_class
from titan.sdk.user_code.projects import is_users_module

SCALARS: Final = frozenset((type(None), bool, int, float, complex, str, bytes))
CODE: Final = (FunctionType, MethodType, ModuleType, type)
_CONTAINERS: Final[tuple[Any, ...]] = (list, tuple, set, frozenset, collections.deque)
_DATA: Final = frozenset((*SCALARS, *_CONTAINERS, dict))
_SHOWN: Final = frozenset(("datetime", "decimal", "fractions", "pathlib", "uuid"))
# Their objects change by being used.
_MACHINERY: Final = frozenset((
    "titan", "logging", "loguru", "structlog", "threading", "queue", "asyncio", "concurrent",
    "multiprocessing", "socket", "ssl", "subprocess", "_io", "tempfile", "os", "typing", "weakref",
    "random", "rich", "tqdm", "urllib3", "botocore", "sqlalchemy", "redis",
))  # fmt: skip


def mark_of(value: Any) -> Hashable:
    """Equal as long as the value is; None if it is too large or too deep to tell."""
    kind = type(value)
    if kind in SCALARS:
        return kind, value
    if kind is FunctionType and (inside := _inside(value)):
        return id(value), inside
    if issubclass(kind, type) and not is_plain_class(value) and is_users_module(value.__module__):
        return id(value), mark_of(_class_data(value))
    if issubclass(kind, CODE) or kind.__module__ == "titan.sdk.graph.task":
        return id(value)
    marker = _Marker(total := _Checksum(), protocol=5)
    marker.unsent = []
    try:
        marker.dump(value)
    except Exception:  # also one that another thread is changing
        return None
    return _Mark(total.size, total.crc, tuple(marker.unsent))


def _class_data(kind: Any) -> list[object]:
    """Its members if it is an enum, and the attributes that its metaclass cannot have made."""
    own = vars(kind).copy()
    data = ((name, one) for name, one in own.items() if type(one) in _DATA and name[:1] != "_")
    return [*data, *own.get("_member_map_", {}).values()]


class _Mark(NamedTuple):
    size: int
    crc: int
    unsent: tuple[
        tuple[int, Hashable], ...
    ]  # by `id`: the state of objects that a copy would not help


def has_unsent_change(value: Any, mark: Hashable) -> bool:
    """Whether a generator in it has moved, or a class, function or enum member has other attributes.

    Those are pickled by its name, and from copies of a generator all calls would draw the same values.
    """
    if type(mark) is not _Mark or not mark.unsent or type(now := mark_of(value)) is not _Mark:
        return False
    before = dict(mark.unsent)
    return any(before.get(key, state) != state for key, state in now.unsent)


def _unsent_state(value: Any) -> Hashable:
    kind = type(value)
    if kind is FunctionType or issubclass(kind, type | enum.Enum):
        own = vars(value).items() if is_users_module(value.__module__) else ()
        named = ((name, one) for name, one in own if not name.startswith("_"))
        return tuple((name, repr(one) if type(one) in SCALARS else id(one)) for name, one in named)
    if kind is itertools.count:
        return repr(value)
    if _is_a(kind, "_random", "Random"):
        return hash(sys.modules["_random"].Random.getstate(value))
    if _is_a(kind, "numpy.random", "Generator"):
        return pickle.dumps(value.bit_generator.state)
    if _is_a(kind, "numpy.random", "RandomState"):
        return pickle.dumps(value.get_state(legacy=False))
    return None


def _inside(function: Any) -> tuple[Hashable, ...]:
    """What `singledispatch` has registered, or the enclosing variables that only others assign."""
    if type(registry := vars(function).get("registry")) is MappingProxyType:
        return tuple((id(kind), id(one)) for kind, one in registry.items())
    if not function.__closure__ or not is_users_module(function.__globals__.get("__name__", "")):
        return ()
    found: list[Hashable] = []
    code = function.__code__
    for name, cell in zip(code.co_freevars, function.__closure__, strict=True):
        if name not in _assigned_by(code):
            with contextlib.suppress(ValueError):  # not assigned yet
                value = cell.cell_contents
                found.append((type(value), value) if type(value) in SCALARS else id(value))
    return tuple(found)


@functools.lru_cache(maxsize=1024)
def _assigned_by(code: CodeType) -> frozenset[str]:
    import dis

    own = (one.argval for one in dis.get_instructions(code) if one.opname == "STORE_DEREF")
    inner = (_assigned_by(one) for one in code.co_consts if isinstance(one, CodeType))
    return frozenset(own).union(*inner)


class _Checksum(io.RawIOBase):
    size = crc = 0

    def write(self, data: Any) -> int:
        view = data.raw() if isinstance(data, pickle.PickleBuffer) else memoryview(data)
        self.size += view.nbytes
        if self.size > GLOBAL_COMPARED_BYTES_MAX:
            raise OverflowError
        self.crc = zlib.crc32(view, self.crc)
        return view.nbytes


class _Marker(pickle.Pickler):
    """Walks built-in containers at the speed of C. Nobody loads what it writes."""

    objects = 0
    unsent: list[tuple[int, Hashable]]

    def reducer_override(self, value: Any) -> Any:
        if value is id:
            return NotImplemented
        self.objects += 1
        if self.objects > GLOBAL_COMPARED_OBJECTS_MAX:
            raise OverflowError
        is_by_name = not (parts := _parts(value)) or issubclass(type(value), enum.Enum)
        if is_by_name and (state := _unsent_state(value)) is not None:
            self.unsent.append((id(value), state))
        return id, (id(type(value)) if parts else id(value),), parts or None


def _parts(value: Any) -> list[Any]:
    """Empty for an object that counts by its identity."""
    kind = type(value)
    package = str(kind.__module__).partition(".")[0]
    if package in _SHOWN or _is_a(kind, "numpy", "generic"):  # a new one may get the old one's `id`
        return [repr(value)]
    if kind is contextvars.ContextVar:
        return [id(value), value.get(None)]
    if kind is functools.partial:
        return [value.func, value.args, value.keywords]
    if kind is threading.local:
        return [id(value), dict(vars(value))]
    if issubclass(kind, CODE) or package in _MACHINERY:
        return []
    if (table := _table(value, kind)) is not None:
        return table
    parts = [list(base.__iter__(value)) for base in _CONTAINERS if issubclass(kind, base)]
    if issubclass(kind, dict):
        ordered = issubclass(kind, collections.OrderedDict)
        parts.append(list((collections.OrderedDict if ordered else dict).items(value)))
    attributes = _attributes(value, kind)
    if issubclass(kind, enum.Enum):
        attributes.pop("_inverted_", None)  # a flag stores it at the first `~`
    holds_data = issubclass(kind, Mapping) or hasattr(kind, "state_dict") or package == "types"
    if not holds_data and not is_users_module(kind.__module__):  # a library's caches are private
        attributes = {name: one for name, one in attributes.items() if not name.startswith("_")}
    # Of a lock or a connection, the attributes do not tell two objects apart.
    return [id(value), attributes, *parts] if attributes or parts else []


def _attributes(value: Any, kind: type) -> dict[str, Any]:
    found: dict[str, Any] = {}
    with contextlib.suppress(AttributeError):
        found.update(object.__getattribute__(value, "__dict__"))
    # What a `cached_property` has stored is no change.
    found = {
        name: one
        for name, one in found.items()
        if type(getattr(kind, str(name), None)).__name__ != "cached_property"
    }
    for base in kind.__mro__[:-1]:
        if "__slots__" in vars(base):
            for name, slot in vars(base).items():
                if type(slot) is MemberDescriptorType:
                    with contextlib.suppress(AttributeError):
                        found[name] = slot.__get__(value)
    return found


def _table(value: Any, kind: type) -> list[Any] | None:
    """The content of an array, a tensor or a table of pandas."""
    if _is_a(kind, "array", "array"):
        return [value.tobytes()]
    if _is_a(kind, "numpy", "memmap"):
        return []
    if _is_a(kind, "numpy", "ndarray"):
        array = sys.modules["numpy"].asarray(value)
        if array.nbytes > GLOBAL_COMPARED_BYTES_MAX:
            raise OverflowError
        data = array.tolist() if array.dtype.hasobject else array.tobytes("A")
        return [array.shape, array.dtype.str, data, getattr(value, "__dict__", {}).get("_mask")]
    if _is_a(
        kind, "torch", "Tensor"
    ):  # it may be on a GPU; a write through `.data` counts no version
        is_here = value.device.type == "cpu" and not value.is_sparse
        raw = value.detach().reshape(-1).view(sys.modules["torch"].uint8) if is_here else None
        return [tuple(value.shape), value._version if raw is None else raw.numpy()]
    if _is_a(kind, "pandas", "DataFrame"):
        return [value.columns, value.index, *(one.array for _, one in value.items())]
    if _is_a(kind, "pandas", "Series"):
        return [value.name, value.index, value.array]
    if _is_a(kind, "pandas", "RangeIndex"):
        return [value.name, value.start, value.stop, value.step]
    if _is_a(kind, "pandas", "Index") or _is_a(kind, "pandas.api.extensions", "ExtensionArray"):
        if value.nbytes > GLOBAL_COMPARED_BYTES_MAX:
            raise OverflowError
        array = sys.modules["numpy"].asarray(value)
        # Its objects may be made for each reader.
        content = repr(array.tolist()) if array.dtype.hasobject else array
        return [repr(getattr(value, "names", "")), content]
    return None


def _is_a(kind: type, module: str, name: str) -> bool:
    return issubclass(kind, getattr(sys.modules.get(module), name, ()))
