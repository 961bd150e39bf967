"""Corrects the pickles of objects that would arrive with other content.

A class that inherits its pickle may lose its attributes, and has its constructor and its `__setitem__`
applied to what they have made already. The corrected pickle restores the content past the class's own code.
It names no function of Titan, so any release reads it.
"""

from __future__ import annotations

import collections
import contextlib
import copyreg
import enum
import functools
import inspect
import operator
import pkgutil
import sys
from collections.abc import Callable, Iterable, Mapping
from types import FunctionType
from typing import Any, Final

import msgspec

from titan.calls import libraries
from titan.calls.other_attributes import slots_of

_OF_A_PICKLE: Final = (
    *("__reduce_ex__", "__reduce__", "__getstate__", "__setstate__"),
    *("__getnewargs__", "__getnewargs_ex__"),
)
_REPLAYED: Final = ("__new__", "__init__", "__setitem__", "append", "extend", "items", "__iter__")
_VALIDATED: Final = ("pydantic._internal._validate_call", "ValidateCallWrapper")
_IMMUTABLE: Final = (int, float, complex, str, bytes, tuple)
_WITH_ITEMS: Final = (
    dict,
    list,
    collections.OrderedDict,
    collections.defaultdict,
    collections.deque,
)
# Their pickle calls the class.
_CONSTRUCTED: Final = frozenset((
    "set", "frozenset", "bytearray", "Counter", "Decimal", "Fraction", "date", "datetime", "time",
    "timedelta",
))  # fmt: skip


class Calling:
    """Unpickles as the result of a call."""

    def __init__(self, function: Any, *args: Any) -> None:
        self._call = function, args

    def __reduce__(self) -> Any:
        return self._call


def corrected(value: Any) -> Any:
    """What `__reduce__` would return for such an object; None for any other."""
    kind: Any = type(value)
    meta: Any = type(kind)
    correct = _correction_of(kind.__mro__) if meta.__hash__ else None
    return correct(value) if correct and kind not in copyreg.dispatch_table else None


def has_correction(kind: Any) -> bool:
    """Tell whether `corrected` may return a pickle for some object of this class."""
    return _correction_of(kind.__mro__) is not None


@functools.lru_cache(maxsize=1024)
def _correction_of(classes: tuple[Any, ...]) -> Callable[[Any], Any] | None:
    kind = classes[0]
    owners = {_owner(kind, name) for name in _OF_A_PICKLE} - {object}
    # A named tuple has its `__getnewargs__` itself.
    owners = {one for one in owners if not _is_named_tuple(one)}
    modules = {str(one.__module__) for one in owners}
    if issubclass(kind, type | enum.Enum) or "logging" in modules:  # found again by their names
        return None
    if not owners and any(one.__module__ == "argparse" for one in classes):
        return _of_argparse if hasattr(kind, "_get_kwargs") else None
    if (kind.__module__, kind.__name__) == _VALIDATED:
        return _of_validated
    if (kind.__module__, kind.__name__) == ("numpy", "ndarray"):
        return _with_byte_order
    if modules == {"pandas.core.generic"}:
        return _of_table
    if libraries.is_standard(kind.__module__):
        return None
    if not owners and not issubclass(kind, (*_IMMUTABLE, *_WITH_ITEMS)):
        return _correction_of_plain(kind)
    if libraries.is_installed(kind.__module__):
        return None
    if owners == {getattr(sys.modules.get("numpy"), "ndarray", None)}:
        return _of_array
    if any(one.startswith("numpy.ma") for one in modules) and all(
        "numpy" in one for one in modules
    ):
        return _of_table
    if issubclass(kind, msgspec.Struct) and all(one.startswith("msgspec") for one in modules):
        return _of_struct if hasattr(kind, "__post_init__") else None
    if not all(map(libraries.is_standard, modules)):
        return None
    if modules == {"builtins"} and _is_own(kind, "__init__") and _takes_any_args(kind):
        return _of_exception
    base = next((one for one in classes if _is_data(one)), None)
    if base is not None and _is_replayed(kind):
        return functools.partial(_of_data, base)
    return _with_attributes if owners and base not in _IMMUTABLE else None


def _correction_of_plain(kind: Any) -> Callable[[Any], Any] | None:
    """For a class without a pickle of its own or a built-in base."""
    if _fails_when_empty(kind):
        return _past_hooks
    if libraries.is_installed(kind.__module__) or kind.__new__ is not object.__new__:
        return None
    if slots_of(kind) and _is_own(kind, "__setattr__"):
        return _past_hooks
    tables = [
        (owner, name)
        for owner in kind.__mro__
        for name, one in vars(owner).items()
        if type(one) is dict and not name.startswith("__")
    ]
    return functools.partial(_of_shared_state, tables) if tables and kind.__dictoffset__ else None


def _of_shared_state(tables: list[tuple[type, str]], value: Any) -> Any:
    """Of an object whose `__dict__` is an attribute of its class."""
    own = object.__getattribute__(value, "__dict__")
    for owner, name in tables:
        if vars(owner).get(name) is own:
            shared = own if owner.__module__ == "__main__" else Calling(getattr, owner, name)
            steps = [*_setting(value, {"__dict__": shared}), *_setting(value, _attributes(value))]
            return _then((object.__new__, (type(value),)), steps)
    return None


def _owner(kind: type, name: str) -> Any:
    return next((one for one in kind.__mro__ if name in vars(one)), object)


def _is_named_tuple(kind: type) -> bool:
    return "_make" in vars(kind) and "_fields" in vars(kind)


def _is_own(kind: type, name: str) -> bool:
    owner = _owner(kind, name)
    return not libraries.is_standard(owner.__module__) and not _is_named_tuple(owner)


def _is_data(kind: type) -> bool:
    is_constructed = kind.__name__ in _CONSTRUCTED and libraries.is_standard(kind.__module__)
    return is_constructed or kind in _IMMUTABLE or kind in _WITH_ITEMS


def _is_replayed(kind: type) -> bool:
    """Not if `__new__` seems to look up the objects that it has made, as their identity then matters."""
    if _is_own(kind, "__new__"):
        attributes = vars(_owner(kind, "__new__"))
        tables = (one for name, one in attributes.items() if not name.startswith("__"))
        if any(isinstance(one, Mapping) for one in tables) or hasattr(kind.__new__, "cache_info"):
            return False
    return any(_is_own(kind, name) for name in _REPLAYED)


def _of_data(base: Any, value: Any) -> Any:
    """Of a subclass of a built-in container, text or number."""
    attributes = _attributes(value)
    if _has_lock(attributes):
        return None
    steps, given = [], ()
    if base in _IMMUTABLE:
        given = base.__getnewargs__(value)
    elif base not in _WITH_ITEMS:
        given = base.__reduce_ex__(value, 5)[1]
        if base.__init__ is not object.__init__:
            steps, given = [Calling(base.__init__, value, *given)], ()
    elif base is collections.OrderedDict:
        steps = [Calling(base.__setitem__, value, *one) for one in base.items(value)]
    elif issubclass(base, dict):
        factory = () if base is dict else (value.default_factory,)
        steps = [Calling(base.__init__, value, *factory, dict(dict.items(value)))]
    else:
        limit = () if base is list else (value.maxlen,)
        steps = [Calling(base.__init__, value, list(base.__iter__(value)), *limit)]
    return _then((base.__new__, (type(value), *given)), [*steps, *_setting(value, attributes)])


def _with_attributes(value: Any) -> Any:
    """The pickles of `Counter`, `datetime` and others know nothing of a subclass's attributes."""
    return _with(value, _attributes(value))


def _of_table(value: Any) -> Any:
    """pandas keeps only the attributes that `_metadata` lists, and a masked array none."""
    kind = type(value)
    public = (name for name in vars(value) if name == "_name" or not name.startswith("_"))
    added = (
        one for one in public if not hasattr(inspect.getattr_static(kind, one, None), "__get__")
    )
    return _with(value, {name: vars(value)[name] for name in added})


def _with(value: Any, attributes: dict[str, Any]) -> Any:
    if not attributes or _has_lock(attributes) or type(reduced := value.__reduce_ex__(5)) is str:
        return None
    state = (*reduced, None)[2]
    parts = state if type(state) is tuple else (state,)
    if not set(attributes).difference(*(one for one in parts if type(one) is dict)):
        return None
    has_setter = state is not None and hasattr(type(value), "__setstate__")
    first = (
        [Calling(operator.call, Calling(getattr, value, "__setstate__"), state)]
        if has_setter
        else []
    )
    return _then(reduced, [*first, *_setting(value, attributes)])


def _of_array(value: Any) -> Any:
    if not getattr(value, "__dict__", None) or hasattr(value, "_mmap"):
        return None
    array = sys.modules["numpy"].ndarray
    return _then((array.view, (value.view(array), type(value))), _setting(value, vars(value)))


def _with_byte_order(array: Any) -> Any:
    """NumPy keeps it only for the arrays that it pickles as one buffer."""
    kind = array.dtype
    if kind.isnative or kind.names or (array.flags.forc and kind.kind not in "mM"):
        return None
    return operator.methodcaller("astype", kind), (array.astype(kind.newbyteorder("=")),)


def _of_struct(value: Any) -> Any:
    """`__post_init__` runs again."""
    put, names = msgspec.structs.force_setattr, value.__struct_fields__
    fields = [Calling(put, value, name, getattr(value, name)) for name in names]
    return _then(value.__reduce__(), fields)


def _takes_any_args(kind: type) -> bool:
    """Whether it is an exception whose built-in base does."""
    others = UnicodeError | SyntaxError | BaseExceptionGroup
    return issubclass(kind, BaseException) and not issubclass(kind, others)


def _of_exception(value: Any) -> Any:
    bases = (one for one in type(value).__mro__ if one.__module__ == "builtins")
    base: Any = max(bases, key=lambda one: one.__basicsize__)
    reduced: Any = (*value.__reduce__(), None)
    given, state = reduced[1:3]
    own = _attributes(value)
    steps = [Calling(base.__init__, value, *given), *_setting(value, own)]
    steps += (
        Calling(object.__setattr__, value, *one)
        for one in (state or {}).items()
        if one[0] not in own
    )
    return _then((base.__new__, (type(value), *given)), steps)


def _of_argparse(value: Any) -> Any:
    """It compares a text by identity."""
    marker = sys.modules["argparse"].SUPPRESS
    if not (names := [name for name, one in vars(value).items() if one is marker]):
        return None
    by_name = Calling(pkgutil.resolve_name, "argparse:SUPPRESS")
    return object.__new__, (type(value),), vars(value) | dict.fromkeys(names, by_name)


def _of_validated(value: Any) -> Any:
    """`validate_call` holds all globals of its module, and needs them only to build its validators."""
    names = (one for one in getattr(value, "__slots__", ()) if hasattr(value, one))
    slots = {name: getattr(value, name) for name in names if name != "ns_resolver"}
    is_built = slots.get("__pydantic_complete__")
    return (object.__new__, (type(value),), (None, slots)) if is_built else None


def _fails_when_empty(kind: Any) -> bool:
    """Unpickling asks an empty object for `__setstate__`, which a wrapper forwards to what it lacks."""
    if type(getattr(kind, "__getattr__", None)) is not FunctionType or hasattr(kind, "__del__"):
        return False
    try:
        empty = object.__new__(kind)
    except TypeError:  # it has a built-in base
        return False
    try:
        return hasattr(empty, "__setstate__")
    except Exception:
        return True


def _past_hooks(value: Any) -> Any:
    return _then((object.__new__, (type(value),)), _setting(value, _attributes(value)))


def _attributes(value: Any) -> dict[str, Any]:
    """Without the slots of the standard library's classes."""
    kind: Any = type(value)
    standard = (one for one in kind.__mro__ if libraries.is_standard(one.__module__))
    own = object.__getattribute__(value, "__dict__") if kind.__dictoffset__ else {}
    found = {"__dict__": value} if own is value else dict(own)
    for name in sorted(slots_of(kind).difference(*map(slots_of, standard))):
        with contextlib.suppress(AttributeError):
            found[name] = object.__getattribute__(value, name)
    return found


def _has_lock(attributes: Mapping[str, Any]) -> bool:
    """No pickle can hold it, so only the constructor can make it."""
    return any(type(one).__module__ in ("_thread", "threading") for one in attributes.values())


def _setting(value: Any, attributes: Mapping[str, Any]) -> list[Calling]:
    kind: Any = type(value)
    slots = slots_of(kind) | {"__dict__"}
    steps = [
        Calling(object.__setattr__, value, *one) for one in attributes.items() if one[0] in slots
    ]
    if rest := {name: one for name, one in attributes.items() if name not in slots}:
        steps.append(
            Calling(dict.update, Calling(object.__getattribute__, value, "__dict__"), rest)
        )
    return steps


def _then(reduced: Any, steps: Iterable[Calling]) -> Any:
    """The steps take the place of the state. They may refer to the object, which exists by then."""
    make, given, _, items, pairs = (*reduced, None, None, None)[:5]
    return make, given, tuple(steps), items, pairs, operator.is_
