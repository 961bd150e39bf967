"""The types that travel as a plainer value with a note: `Counter`, NumPy scalars, pandas times and others.

This is the whole list, with the subclasses of `subclasses.py`. A note is a text that names one of them, so
a client that reads it runs no code of the sender's. These texts are stored with results: never change one.
"""

from __future__ import annotations

import collections
import contextlib
import datetime
import decimal
import functools
import json
import re
import uuid
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, Final

from titan.calls import subclasses

SUBCLASS: Final = "subclass"
MAPPINGS: Final = (collections.Counter, collections.OrderedDict, collections.defaultdict)
_FROM_PLAIN: Final[dict[str, Any]] = {
    one.__name__: one for one in (*MAPPINGS[:2], bytearray, PurePosixPath, PureWindowsPath)
}
_FACTORIES: Final[dict[str, Any]] = {
    "None": None,
    **{
        one.__name__: one
        for one in (bool, int, float, str, bytes, list, tuple, set, dict, collections.deque)
    },
    **{one.__name__: one for one in (*MAPPINGS, decimal.Decimal, datetime.timedelta)},
}
_NEED_NO_NOTE: Final = frozenset(
    (
        *(type(None), bool, int, float, complex, str, bytes, memoryview),
        *(list, tuple, dict, set, frozenset),
        *(datetime.date, datetime.timedelta, decimal.Decimal, uuid.UUID, type(Path())),
    )
)
_OF_STRUCTS: Final = ("time", "os", "posix", "pwd", "grp", "resource", "signal")
_NUMBERS: Final = re.compile(r"bool_?|u?int\d+|float(16|32|64)")


@functools.lru_cache(maxsize=1024)
def note_of_number(kind: Any) -> str:
    """`note_of` for the types of NumPy that are a bool, an int or a float, of which lists hold many."""
    is_number = kind.__module__ == "numpy" and _NUMBERS.fullmatch(kind.__name__)
    return f"scalar {kind().dtype.str}" if is_number else ""


def note_of(value: Any) -> str | None:
    """The note that gives the plain form of a value its type back; "" if it needs none, and None if
    no note can."""
    kind: Any = type(value)
    if kind in _NEED_NO_NOTE:
        return ""
    if kind in (datetime.datetime, datetime.time):
        zone = zone_of(value)
        return None if zone is None else f"time {value.fold} {zone}" if value.fold or zone else ""
    if kind is collections.defaultdict:
        names = (name for name, one in _FACTORIES.items() if one is value.default_factory)
        return next((f"defaultdict {name}" for name in names), None)
    if kind is range:
        return f"range {value.start} {value.stop} {value.step}"
    if kind is collections.deque:
        return f"deque {'' if value.maxlen is None else value.maxlen}"
    if is_fraction(kind):
        return "Fraction"
    if kind in _FROM_PLAIN.values():
        return None if getattr(value, "__dict__", None) else str(kind.__name__)
    package = kind.__module__.partition(".")[0]
    if kind.__module__ == "numpy" and getattr(value, "shape", None) == ():
        form = "array" if kind.__name__ == "ndarray" else "scalar"
        is_whole = value.dtype.kind in "biufcmMSU" and (form == "array" or kind is value.dtype.type)
        code = value.dtype.char if "longlong" in kind.__name__ else value.dtype.str
        return f"{form} {code}" if is_whole else None
    if package == "pandas" and kind.__name__ == "Timedelta":
        return f"Timedelta {_unit_of(value)} {value.value if value.nanoseconds else '-'}"
    if package == "pandas" and kind.__name__ == "Timestamp":
        zone, exact = zone_of(value), value.value if value.nanosecond else "-"
        return None if zone is None else f"Timestamp {_unit_of(value)} {exact} {value.fold} {zone}"
    if package.startswith("pydantic") and hasattr(value, "scheme"):
        return ""  # an address
    return _note_of_subclass(value)


def _note_of_subclass(value: Any) -> str | None:
    if (kind := type(value)).__module__ in _OF_STRUCTS and hasattr(kind, "n_sequence_fields"):
        further = value.__reduce__()[1][1]  # the fields that are no items, such as `tm_zone`
        if all(type(one) in (type(None), int, float, str) for one in further.values()):
            return f"struct {kind.__module__} {kind.__name__} {json.dumps(further)}"
    name = subclasses.name_to_keep(value)
    return name and f"{SUBCLASS} {name}"


def is_fraction(kind: type) -> bool:
    """Without importing its module."""
    return (kind.__module__, kind.__name__) == ("fractions", "Fraction")


def _unit_of(value: Any) -> str:
    return getattr(value, "unit", "ns")


def zone_of(value: Any) -> str | None:
    """What the plain form, which has an offset or the key of a date's `ZoneInfo`, leaves out."""
    zone = value.tzinfo
    if zone is None:
        return ""
    package = type(zone).__module__.partition(".")[0]
    if package != "dateutil" and (key := getattr(zone, "key", None)):
        return f"zoneinfo:{key}" if isinstance(value, datetime.time) else ""
    if type(zone) is datetime.timezone:
        name = zone.tzname(None)
        return (
            "" if name == datetime.timezone(zone.utcoffset(None)).tzname(None) else f"name:{name}"
        )
    # The sender's local zone has no name that the receiver could look up.
    if (package, type(zone).__name__) == ("dateutil", "tzlocal"):
        return ""
    if package == "dateutil" and isinstance(file := getattr(zone, "_filename", None), str):
        return f"dateutil:{file.rpartition('zoneinfo/')[2]}"
    if zone.utcoffset(None) is not None:
        return ""
    return f"pytz:{zone.zone}" if package == "pytz" and hasattr(value, "year") else None


def with_type(plain: Any, note: str, *, imports: bool = False) -> Any:
    """The inverse of `note_of`. `imports`: whether the module of a subclass may be imported. Raises
    `TypeError` for a note of a later release."""
    name, _, detail = note.partition(" ")
    if name == SUBCLASS:
        return subclasses.kept(plain, detail, imports=imports)
    if name in _FROM_PLAIN:
        return _FROM_PLAIN[name](plain)
    if name == "defaultdict" and detail in _FACTORIES:
        return collections.defaultdict(_FACTORIES[detail], plain)
    if name == "range":
        return range(*map(int, detail.split()))
    if name == "deque":
        return collections.deque(plain, int(detail) if detail else None)
    if name == "Fraction":
        return _imported("fractions").Fraction(plain)
    if name == "struct":
        return _struct(plain, *detail.split(" ", 2))
    if name == "time":
        return _in_zone(plain, detail)
    if name not in ("array", "scalar", "Timestamp", "Timedelta"):
        raise TypeError(f"this release of Titan cannot read a {note}; upgrade it")
    try:
        if name == "scalar":
            return _scalar_maker(detail)(plain)
        if name == "array":
            return _array(plain, detail)
        return _of_pandas(plain, name, detail)
    except ModuleNotFoundError:  # code without the library can only have meant the plain value
        return plain


def _struct(plain: Any, module: str, name: str, further: str) -> Any:
    kind: Any = getattr(_imported(module), name, None) if module in _OF_STRUCTS else None
    if not hasattr(kind, "n_sequence_fields"):
        raise TypeError(f"cannot read a {module}.{name} here")
    # The sender's system may have more fields.
    return kind(plain, {key: one for key, one in json.loads(further).items() if hasattr(kind, key)})


def _array(plain: Any, dtype: str) -> Any:
    import numpy as np

    return np.array(plain, dtype=dtype)


@functools.lru_cache(maxsize=64)
def _scalar_maker(dtype: str) -> Any:
    try:
        import numpy as np
    except ModuleNotFoundError:  # remembered, because a failing import is slow
        return lambda plain: plain
    described = np.dtype(dtype)
    return (lambda plain: _array(plain, dtype)[()]) if described.kind in "mM" else described.type


def _of_pandas(plain: Any, name: str, detail: str) -> Any:
    import pandas as pd

    unit, exact, *zone = detail.split(" ", 2)
    if name == "Timedelta":
        made = pd.Timedelta(plain if exact == "-" else int(exact))
    else:
        moment = _in_zone(plain, zone[0])
        made = pd.Timestamp(moment) if exact == "-" else pd.Timestamp(int(exact), tz=moment.tzinfo)
    return made.as_unit(unit) if hasattr(made, "as_unit") else made


def _in_zone(plain: Any, detail: str) -> Any:
    fold, _, zone = detail.partition(" ")
    made = plain.replace(fold=int(fold))
    if (found := zone_named(zone, plain.tzinfo)) is not plain.tzinfo:
        try:
            made = (
                plain.astimezone(found) if zone.startswith("pytz:") else made.replace(tzinfo=found)
            )
        except OverflowError:
            return plain
    if zone.startswith("zoneinfo:"):
        return made
    # The moment counts more than the zone, should the two machines disagree about its rules.
    return made if plain.utcoffset() in (None, made.utcoffset()) else plain


def zone_named(text: str, plain: Any) -> Any:
    """The inverse of `zone_of`. `plain`: the zone that has arrived, which stays if a library is missing."""
    library, _, name = text.partition(":")
    with contextlib.suppress(ModuleNotFoundError):
        if library == "utc":
            return datetime.UTC
        if library == "name":
            return datetime.timezone(plain.utcoffset(None), name)
        if library == "zoneinfo":
            return _imported("zoneinfo").ZoneInfo(name)
        if library == "dateutil":
            zones = _imported("dateutil.tz")
            return (zones.gettz(name) or plain) if name else zones.UTC
        if library == "pytz":
            return _imported("pytz").timezone(name)
    return plain


def _imported(module: str) -> Any:
    import importlib

    return importlib.import_module(module)
