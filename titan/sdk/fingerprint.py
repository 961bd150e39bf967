"""Digests of values that are equal in every process: by them a later attempt finds its steps and calls.

A pickle's bytes do not serve. They depend on the order of sets, which differs between processes, and on
which equal objects are the same object, which differs between a fresh result and a stored one.
"""

from __future__ import annotations

import copyreg
import enum
import hashlib
import json
import sys
import types
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, MappingView, Set
from typing import Any, Final

from titan.calls import lazy_imports
from titan.calls.data_classes import fields_of
from titan.calls.reductions import of_path
from titan.calls.variables import variables_of
from titan.spec import struct_pickles

_SCALARS: Final = (type(None), bool, float, complex)
_PROTOCOL: Final = 4  # the last one in which arrays give their content as plain bytes


def of_content(value: object) -> bytes:
    """Of everything that a pickle of the value would hold."""
    return Walk().content(value)


def name_of(thing: Any) -> str:
    """Module and name of a function or a class; of another object, those of its class."""
    named = thing if hasattr(thing, "__qualname__") else type(thing)
    return f"{getattr(named, '__module__', None) or 'builtins'}.{named.__qualname__}"


def digest(*parts: bytes) -> bytes:
    """Of the parts in this order."""
    made = hashlib.sha256()
    for part in parts:
        made.update(len(part).to_bytes(8, "big"))
        made.update(part)
    return made.digest()


class Walk:
    """Goes down one value. It knows the objects above the present one, since a value may hold itself."""

    def __init__(self) -> None:
        self._above: dict[int, int] = {}
        self.is_whole = True

    def content(self, value: Any) -> bytes:
        """See `of_content`."""
        kind = type(value)
        if kind in _SCALARS:
            return repr(value).encode()
        if kind is int:
            return hex(value).encode()
        if kind is str:
            return digest(b"str", value.encode(errors="surrogatepass"))
        if kind is bytes:
            return digest(b"bytes", value)
        parts = self.parts(value)
        self.is_whole = self.is_whole and parts is not None
        return self._below(value, map(self.content, parts or ()))

    def parts(self, value: Any) -> Iterable[Any] | None:
        """See `parts_of`."""
        return parts_of(value)

    def name(self, value: Any) -> str:
        """See `name_of`."""
        return name_of(value)

    def _below(self, value: object, parts: Iterable[bytes]) -> bytes:
        if id(value) in self._above:
            return b"above %d" % self._above[id(value)]
        self._above[id(value)] = len(self._above)
        found = sorted(parts) if type(value) in (set, frozenset) else list(parts)
        del self._above[id(value)]
        return digest(self.name(value).encode(), *found)


class UnorderedWalk(Walk):
    """Ignores the order of a dict, as `==` does. A client may reorder the JSON that it sends again."""

    def parts(self, value: Any) -> Iterable[Any] | None:
        if type(value) in (dict, defaultdict, Counter):
            return self._sorted_items(value)
        return super().parts(value)

    def _sorted_items(self, value: Mapping[Any, Any]) -> Iterable[bytes]:
        # A generator runs only once the walk has entered the dict, which may contain itself.
        yield from sorted(map(self.content, value.items()))


class DataWalk(UnorderedWalk):
    """Sees only what `==` compares, so that a replay finds its steps and calls with other code.

    An object that is equal only to itself, such as a client, counts by its class or its `__titan_key__()`,
    and a function by the name under which it is imported. `left_out` lists those with no key or name.
    """

    def __init__(self) -> None:
        super().__init__()
        self.left_out: list[object] = []
        self._encode = json.JSONEncoder(sort_keys=True, default=self._described).encode

    def content(self, value: Any) -> bytes:
        """The encoder walks plain data many times as fast as Python does."""
        try:
            return digest(self._encode(value).encode())
        except (TypeError, ValueError):  # a cycle, or keys that JSON cannot sort
            return super().content(value)

    def _described(self, value: Any) -> object:
        if type(value) is bytes:
            return {"bytes": hashlib.sha256(value).hexdigest()}
        return {self.name(value): list(self.parts(value))}

    def name(self, value: Any) -> str:
        return name_of(value if is_importable(value) else type(value))

    def parts(self, value: Any) -> Iterable[Any]:
        kind: Any = type(value)
        if hasattr(kind, "__titan_key__"):
            return [value.__titan_key__()]
        if (fields := fields_of(kind)) is not None:
            return [getattr(value, name) for name, _ in fields]
        if issubclass(kind, list | tuple):
            return list(value)
        if issubclass(kind, dict | types.MappingProxyType):
            return self._sorted_items(value)
        if issubclass(kind, Set | MappingView):
            return sorted(map(self.content, value))
        if issubclass(kind, enum.Enum):
            return [value.name or value.value]  # Flags without a member have no name.
        if kind.__eq__ is object.__eq__ or callable(value):
            self.left_out += [] if is_importable(value) else [value]
            return []
        return [UnorderedWalk().content(value)]


def parts_of(value: Any) -> Iterable[Any] | None:
    """What an object consists of; None if it cannot be pickled."""
    kind = type(value)
    if kind in (list, tuple, set, frozenset):
        return list(value)
    if kind in (dict, types.MappingProxyType):
        return list(value.items())
    if kind is memoryview:
        return [bytes(value)]
    if kind is types.ModuleType:
        return [value.__name__]
    if kind is lazy_imports.PLACEHOLDER:
        return [lazy_imports.statement_of(value)]
    if kind is types.CodeType:
        return [value.co_code, value.co_consts, value.co_names]
    if isinstance(value, type) or is_importable(value):
        return []
    if kind is types.FunctionType:
        return [value.__code__, value.__defaults__, value.__kwdefaults__, variables_of(value)]
    return _reduced(value)


def is_importable(thing: Any) -> bool:
    """Whether its module and name lead to this very object."""
    name = getattr(thing, "__qualname__", None)
    if not isinstance(name, str):
        return False
    found = sys.modules.get(getattr(thing, "__module__", ""))
    for part in name.split("."):
        found = getattr(found, part, None)
    return found is thing


def _reduced(value: Any) -> list[Any] | None:
    """What pickle takes an object apart into; None for one that it refuses."""
    if struct_pickles.is_own_struct(type(value)):
        return list(struct_pickles.for_fingerprint(value))
    reduce = copyreg.dispatch_table.get(type(value))
    try:
        parts = reduce(value) if reduce else of_path(value) or value.__reduce_ex__(_PROTOCOL)
    except Exception:  # each class refuses in its own way
        return None
    return [list(one) if isinstance(one, Iterator) else one for one in parts]
