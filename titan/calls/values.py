"""Arguments and results of functions as bytes: by value, guided by annotations, never a program.

Whatever JSON knows is a JSON text, so that conditions, people and other programs can read a result. What
JSON does not know but the standard library does (bytes, tuples, sets, times, paths, …) is msgpack with
extension types, and means the same with or without an annotation. Data classes, typed dictionaries, named
tuples, enumerations and msgspec's structs travel as plain data and come back by the annotation of where
they arrive. Arrays and tables (`arrays.py`) are attached to the msgpack in their own formats.
Anything else is refused; pickle is the task's own choice and `pickles.py`'s business.
"""

from __future__ import annotations

import dataclasses
import datetime
import decimal
import enum
import math
import struct
import uuid
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath
from typing import Any, Final, NamedTuple

import msgspec

from titan.calls import arrays
from titan.limits import OUTPUT_BYTES_MAX
from titan.spec.call_buffers import ALIGNMENT, Buffers, Readable, Serialized, has_prefix, writable
from titan.spec.call_values import CannotTravel, Large, Ref

MARK: Final = b"\xc1"  # begins what is not JSON: neither msgpack nor UTF-8 has this byte first
PICKLED: Final = b"\xc1p"
_PACKED: Final = b"\xc1m"

# Extension types. They are in logs and outputs for ever: never renumbered, never reused.
_REF, _TUPLE, _SET, _FROZENSET, _PAIRS, _INT, _COMPLEX, _LARGE = range(1, 9)
_CONTAINER, _ATTACHED = 9, 10
_PATH, _DATETIME, _DATE, _TIME, _DELTA, _DECIMAL, _UUID, _ZONED = range(16, 24)
_EXT32: Final = struct.Struct(">BIB")  # msgpack's marker, the length of the body, its type
_EXT32_MARKER, _BIN32_MARKER = 0xC9, b"\xc6"
_LENGTH_BYTES: Final = 4
_LENGTH_MAX: Final = 2**32 - 1  # far above the limit of a value, which callers check
_DEPTH_MAX: Final = 200  # also ends a list that holds itself
_EXACT_INT_MAX: Final = 2**63
_SAME: Final = (type(None), bool, str, bytes)


# --- out ---------------------------------------------------------------------------------------------


def encode_result(value: object) -> bytes:
    """A result without arrays; None is no bytes at all. Raises `CannotTravel`."""
    return bytes(_encode(value, "result", _Lowering(), prefix=_PACKED, may_be_json=True))


def encode_argument(value: object, where: str) -> msgspec.Raw:
    """One argument without arrays; parts of it may be `Ref`. Raises `CannotTravel` that begins with
    `where`."""
    return msgspec.Raw(bytes(_encode(value, where, _Lowering())))


def serialize_result(value: object) -> Serialized:
    """`encode_result` for a value that may hold arrays, which are not copied."""
    return _encode(value, "result", _Lowering(attached=[]), prefix=_PACKED, may_be_json=True)


def serialize_argument(value: object, where: str) -> Serialized:
    """`encode_argument` for a value that may hold arrays, which are not copied."""
    return _encode(value, where, _Lowering(attached=[]))


def has_arrays(argument: Serialized) -> bool:
    """Whether a result of `serialize_argument` has arrays attached."""
    return isinstance(argument, _Container)


def encode_stored(value: object) -> tuple[Buffers, bool]:
    """A value for `client.put`, and whether it arrives with its types without an annotation."""
    lowering = _Lowering(attached=[])
    return Buffers(_encode(value, "the value", lowering, prefix=_PACKED)), lowering.is_exact


def _encode(
    value: object,
    where: str,
    lowering: _Lowering,
    *,
    prefix: bytes = b"",
    may_be_json: bool = False,
) -> Serialized:
    if value is None and may_be_json:
        return b""
    if type(value) is bytes and OUTPUT_BYTES_MAX < len(value) <= _LENGTH_MAX:
        out = Buffers(prefix, _BIN32_MARKER, len(value).to_bytes(_LENGTH_BYTES, "big"), value)
        out.preview = lambda: value
        return out
    plain = lowering.lower(value, where, 0)
    try:
        if may_be_json and lowering.is_json:
            return _json(plain)
        packed = _pack(plain)
    except UnicodeEncodeError:
        raise CannotTravel(value, where, "it contains a string that is not valid Unicode") from None
    return _container(packed, lowering.attached, prefix) if lowering.attached else prefix + packed


def _container(packed: bytes, attached: list[_Attached], prefix: bytes) -> Buffers:
    """One extension value: the arrays, each aligned in the file; an index; the index's length."""
    body, places = Buffers(), []
    for one in attached:
        body.write(bytes(-(len(prefix) + _EXT32.size + len(body)) % ALIGNMENT))
        places.append((one.kind, len(body), len(one.data)))
        body.write(one.data)
    index = _pack([packed, places])
    body.write(index + len(index).to_bytes(_LENGTH_BYTES, "big"))
    head = _EXT32.pack(_EXT32_MARKER, min(len(body), _LENGTH_MAX), _CONTAINER)
    out = _Container(prefix, head, body)
    out.preview = lambda: _Unpacking((), attached=[one.value for one in attached]).unpack(packed)
    return out


def encode_call(args: Sequence[msgspec.Raw], kwargs: dict[str, msgspec.Raw]) -> bytes:
    """The arguments of a call."""
    return _pack([list(args), kwargs]) if args or kwargs else b""


def text_in_extension(code: int, body: memoryview) -> object:
    """An `ext_hook` for display: the plain form of a path, date, decimal or tuple, else `...`."""
    if code == _TUPLE:
        return msgspec.msgpack.decode(body, ext_hook=text_in_extension)
    return str(body, "utf-8") if code in (_PATH, _DATETIME, _DATE, _TIME, _DECIMAL) else ...


class _Container(Buffers):
    """A value with arrays attached."""


class _Attached(NamedTuple):
    value: Any
    kind: str
    data: Buffers


class _Lowering:
    """Turns a value into what msgpack has; notes whether JSON has it too, and whether it needs no
    annotation to come back. Arrays are added to `attached`, and refused without it."""

    __slots__ = ("attached", "is_exact", "is_json")

    def __init__(self, *, attached: list[_Attached] | None = None) -> None:
        self.is_json = self.is_exact = True
        self.attached = attached

    def lower(self, value: Any, where: str, depth: int) -> Any:
        kind = type(value)
        if kind is bytes:
            self.is_json = False
            return value
        if kind in _SAME:
            return value
        if kind is int:
            return (
                value if -_EXACT_INT_MAX <= value < _EXACT_INT_MAX else self._ext(_INT, str(value))
            )
        if kind is float:
            self.is_json = self.is_json and math.isfinite(value)
            return value
        if depth > _DEPTH_MAX:
            raise CannotTravel(value, where, "it is nested too deeply, or contains itself")
        if kind is list:
            return [self.lower(one, f"{where}[{n}]", depth + 1) for n, one in enumerate(value)]
        if kind is dict:
            return self._dict(value, where, depth)
        if kind is tuple:
            return self._ext(_TUPLE, self._items(value, where, depth))
        if kind in _SETS:  # sorted: equal calls must have equal bytes in every process
            return self._ext(_SETS[kind], sorted(self._items(value, where, depth), key=_pack))
        return self._other(value, where, depth)

    def _dict(self, value: dict[Any, Any], where: str, depth: int) -> Any:
        lowered = {
            key: self.lower(one, f"{where}[{key!r}]", depth + 1) for key, one in value.items()
        }
        kinds = {type(key) for key in value}
        if kinds <= {str}:
            return lowered
        self.is_json = False
        if kinds <= _KEYS:
            return lowered
        pairs = [
            [self.lower(key, f"{where} key {key!r}", depth + 1), lowered[key]] for key in value
        ]
        return self._ext(_PAIRS, pairs)

    def _items(self, value: Any, where: str, depth: int) -> list[Any]:
        return [self.lower(one, f"{where}[{n}]", depth + 1) for n, one in enumerate(value)]

    def _ext(self, code: int, body: object) -> msgspec.msgpack.Ext:
        self.is_json = False
        return msgspec.msgpack.Ext(code, body.encode() if isinstance(body, str) else _pack(body))

    def _other(self, value: Any, where: str, depth: int) -> Any:
        if isinstance(value, Ref):
            return self._ext(_REF, str(value.position))
        if isinstance(value, Large):
            return self._ext(_LARGE, str(value.position))
        if self.attached is not None and (kind := arrays.kind_of(value)) and _has_axes(value):
            try:
                self.attached.append(_Attached(value, kind, arrays.dump(value, kind)))
            except ValueError as error:
                raise CannotTravel(value, where, str(error)) from None
            return self._ext(_ATTACHED, str(len(self.attached) - 1))
        self.is_exact = self.is_exact and type(value) in _EXACT
        return self._converted(value, where, depth)

    def _converted(self, value: Any, where: str, depth: int) -> Any:
        if isinstance(value, enum.Enum):
            return self.lower(value.value, where, depth + 1)
        if isinstance(value, PurePath):
            return self._ext(_PATH, str(value))
        if isinstance(value, datetime.datetime | datetime.date) and value != value:  # noqa: PLR0124
            raise CannotTravel(value, where, "NaT cannot be serialized; use None")
        zone = getattr(getattr(value, "tzinfo", None), "key", None)
        if (
            isinstance(value, datetime.datetime) and zone
        ):  # an offset alone would forget its summer time
            return self._ext(_ZONED, [value.replace(tzinfo=None).isoformat(), zone, value.fold])
        for kind, code, text in _TEXTS:
            if isinstance(value, kind):
                return self._ext(code, text(value))
        if isinstance(value, datetime.timedelta):
            return self._ext(_DELTA, [value.days, value.seconds, value.microseconds])
        if isinstance(value, complex):
            return self._ext(_COMPLEX, [value.real, value.imag])
        fields = fields_of(type(value))
        if fields is not None:
            return {
                key: self.lower(getattr(value, name), f"{where}.{name}", depth + 1)
                for name, key in fields
            }
        if getattr(value, "shape", None) == () and hasattr(value, "dtype"):  # a number of numpy
            return self._scalar(value, where, depth)
        for base in _BASES:
            if isinstance(
                value, base
            ):  # of a subclass: a text of numpy, an OrderedDict, a named tuple
                return self.lower(base(value), where, depth + 1)
        if isinstance(value, bytearray | memoryview):
            return self.lower(bytes(value), where, depth + 1)
        if type(value).__module__.startswith("pydantic") and hasattr(value, "scheme"):
            return str(value)  # an address; its secrets have a text, too, but not a true one
        raise CannotTravel(value, where)

    def _scalar(self, value: Any, where: str, depth: int) -> Any:
        plain = value.item()
        if value.dtype.kind in "mM" and isinstance(plain, int):  # finer than what datetime has
            raise CannotTravel(value, where, f"{value.dtype} cannot be serialized; use its .item()")
        return self.lower(plain, where, depth + 1)


_BASES: Final[tuple[Any, ...]] = (str, int, float, bytes, dict, list, tuple)
_KEYS: Final = {str, bytes, bool, type(None)}
_SETS: Final[dict[type, int]] = {set: _SET, frozenset: _FROZENSET}
_TEXTS: Final[tuple[tuple[type, int, Callable[[Any], str]], ...]] = (
    (datetime.datetime, _DATETIME, lambda value: str(value.isoformat())),
    (datetime.date, _DATE, lambda value: str(value.isoformat())),
    (datetime.time, _TIME, lambda value: str(value.isoformat())),
    (decimal.Decimal, _DECIMAL, str),
    (uuid.UUID, _UUID, str),
)
_EXACT: Final = {*(kind for kind, _, _ in _TEXTS), datetime.timedelta, complex, type(Path())}


def _has_axes(array: Any) -> bool:
    """An array without axes travels as the number that it holds."""
    return getattr(array, "shape", None) != ()


def fields_of(kind: Any) -> list[tuple[str, str]] | None:
    """The attributes of a class of data, and the names they travel by; None for other classes.

    attrs and pydantic are known by what their classes have, and never imported for it.
    """
    if dataclasses.is_dataclass(kind):
        return [(field.name, field.name) for field in dataclasses.fields(kind)]
    if issubclass(kind, msgspec.Struct):
        return [(field.name, field.encode_name) for field in msgspec.structs.fields(kind)]
    if (attributes := getattr(kind, "__attrs_attrs__", None)) is not None:
        return [(one.name, one.name) for one in attributes]
    if is_model(kind):
        known = kind.model_fields.items()
        aliases = {name: one.validation_alias for name, one in known}
        return [(name, as_ if isinstance(as_, str) else name) for name, as_ in aliases.items()]
    return None


def is_model(kind: type) -> bool:
    """Whether it is one of pydantic's."""
    return hasattr(kind, "model_validate") and hasattr(kind, "__pydantic_fields__")


# --- in ----------------------------------------------------------------------------------------------


def decode_result(data: Readable) -> Any:
    """What a job has put out, as plain data: a function's result, or what a script wrote as its output.

    Text that is no JSON comes as text, other bytes as bytes; a pickle as its bytes, never as its value.
    Arrays use the memory of `data` if it is writable.
    """
    if not data:
        return None
    if has_prefix(data, _PACKED):
        return _Unpacking(()).unpack(memoryview(data)[len(_PACKED) :])
    try:
        return msgspec.json.decode(data)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError):
        pass
    try:
        return str(data, "utf-8")
    except UnicodeDecodeError:
        return bytes(data)


def decode_call(
    data: Readable, inputs: Sequence[Any], blobs: Sequence[Readable] = ()
) -> tuple[list[Any], dict[str, Any]]:
    """The arguments of a call as plain data, with `inputs` in the place of every reference to a job's
    result, and what `blobs` hold in the place of large arguments. A blob may refer to earlier ones."""
    if not data:
        return [], {}
    large: list[Any] = []
    unpacking = _Unpacking(inputs, large)
    for one in blobs:
        large.append(decode_result(one) if has_prefix(one, MARK) else unpacking.unpack(one))
    args, kwargs = unpacking.unpack(data)
    return args, kwargs


def decode_argument(data: Readable | msgspec.Raw) -> Any:
    """One argument that refers to nothing, as plain data."""
    return _Unpacking(()).unpack(memoryview(data))


class _Unpacking:
    __slots__ = ("_attached", "_inputs", "_large")

    def __init__(
        self, inputs: Sequence[Any], large: Sequence[Any] = (), *, attached: Sequence[Any] = ()
    ) -> None:
        self._inputs = inputs
        self._large = large
        self._attached = attached

    def unpack(self, data: Readable) -> Any:
        if len(data) > _EXT32.size and data[0] == _EXT32_MARKER:
            _, size, code = _EXT32.unpack_from(data)
            if code == _CONTAINER and size == len(data) - _EXT32.size:
                return self._container(memoryview(data)[_EXT32.size :])  # keeps it writable
        return msgspec.msgpack.decode(data, ext_hook=self._ext)

    def _container(self, body: memoryview) -> Any:
        size = int.from_bytes(body[-_LENGTH_BYTES:], "big")
        packed, places = msgspec.msgpack.decode(body[-_LENGTH_BYTES - size : -_LENGTH_BYTES])
        attached = [
            arrays.load(writable(body[at : at + length]), kind) for kind, at, length in places
        ]
        return _Unpacking(self._inputs, self._large, attached=attached).unpack(packed)

    def _ext(self, code: int, body: memoryview) -> Any:
        if code == _CONTAINER:
            return self._container(memoryview(bytearray(body)))
        if code == _TUPLE:
            return tuple(self.unpack(body))
        if code == _SET:
            return set(self.unpack(body))
        if code == _FROZENSET:
            return frozenset(self.unpack(body))
        if code == _PAIRS:
            return dict(self.unpack(body))
        if code == _DELTA:
            days, seconds, micros = self.unpack(body)
            return datetime.timedelta(days, seconds, micros)
        if code == _ZONED:
            import zoneinfo

            text, zone, fold = self.unpack(body)
            naive = datetime.datetime.fromisoformat(text)
            return naive.replace(tzinfo=zoneinfo.ZoneInfo(zone), fold=fold)
        if code == _COMPLEX:
            return complex(*self.unpack(body))
        text = bytes(body).decode()
        if code == _REF:
            return self._inputs[int(text)]
        if code == _LARGE:
            return self._large[int(text)]
        if code == _ATTACHED:
            return self._attached[int(text)]
        return _FROM_TEXT[code](text)


_FROM_TEXT: Final[dict[int, Callable[[str], Any]]] = {
    _PATH: Path,
    _DATETIME: datetime.datetime.fromisoformat,
    _DATE: datetime.date.fromisoformat,
    _TIME: datetime.time.fromisoformat,
    _DECIMAL: decimal.Decimal,
    _UUID: uuid.UUID,
    _INT: int,
}


_pack = msgspec.msgpack.Encoder(decimal_format="string").encode
_json = msgspec.json.Encoder().encode
