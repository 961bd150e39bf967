"""Packs the heads of similar runs by column, so that what they share is stored once.

A block is the MessagePack of an `Entry` with gaps, and a column of values for each gap. It leaves out the
values that the index has elsewhere. Nothing here knows the fields of a head, so those of any release
survive. Everything blocks, and damage raises `ValueError` or `zlib.error`.
"""

from __future__ import annotations

import operator
import zlib
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.msgpack import decode, encode

from titan import limits
from titan.master.history.segments import Entry

_SAMPLE_BYTES: Final = 16384  # zlib looks back twice as far
_DEPTH_MAX: Final = 5  # Deeper values are the user's, and stay whole.
_NUMBER_MAX: Final = 2**60  # The differences of smaller numbers fit into MessagePack.
_MAP, _ARRAY = b"\xdf", b"\xdd"  # Each precedes a 32-bit length.


class Known(NamedTuple):
    """The values of a run that the reader of its head must supply."""

    id: str
    created_ms: int
    seq: int
    ended_ms: int


class _Values(msgspec.Struct, array_like=True, tag=0):
    values: list[msgspec.Raw]


class _Numbers(msgspec.Struct, array_like=True, tag=1):
    """Each is the sum of `least`, its own `rest`, and the field `base` of `Known` unless that is 0."""

    base: int
    least: int
    rest: list[int]


class Block(msgspec.Struct, array_like=True):
    """`parts` has constant bytes, and the numbers of columns. The first columns are those of `Known`."""

    parts: list[bytes | int]
    columns: list[_Values | _Numbers]

    def entry(self, at: int, known: Known) -> bytes:
        """Return an encoded `Entry`."""
        values: list[bytes | msgspec.Raw] = list(map(encode, known))
        for column in self.columns:
            if isinstance(column, _Values):
                values.append(column.values[at])
            else:
                base: Any = column.base and known[column.base]
                values.append(encode(base + column.least + column.rest[at]))
        return b"".join([values[part] if isinstance(part, int) else part for part in self.parts])


class _Splitter:
    """Finds what differs between entries."""

    def __init__(self, known: Sequence[Known]) -> None:
        self._known: list[tuple[Any, ...]] = list(zip(*known, strict=True))
        self._numbers = {encode(column): at for at, column in enumerate(self._known)}
        self.parts: list[bytearray | int] = [bytearray()]
        self.columns: list[Any] = []

    def add(self, values: Sequence[Any], *, depth: int = 0) -> None:
        first = values[0]
        # Python takes 1, 1.0 and True for equal, so the encoding decides.
        if first == values[-1] and encode(values) == encode([first] * len(values)):
            self._write(encode(first))
        elif depth < _DEPTH_MAX and _are_maps_alike(values):
            self._write(_MAP + len(first).to_bytes(4))
            columns = zip(*map(dict.values, values), strict=True)
            for key, column in zip(first, columns, strict=True):
                self._write(encode(key))
                self.add(column, depth=depth + 1)
        elif depth < _DEPTH_MAX and _are_all(list, values) and len(set(map(len, values))) == 1:
            self._write(_ARRAY + len(first).to_bytes(4))
            for column in zip(*values, strict=True):
                self.add(column, depth=depth + 1)
        else:
            self.parts += self._number_of(values), bytearray()

    def _write(self, data: bytes) -> None:
        assert isinstance(self.parts[-1], bytearray)
        self.parts[-1] += data

    def _number_of(self, values: Sequence[Any]) -> int:
        new = len(self._known) + len(self.columns)
        if (number := self._numbers.setdefault(encode(values), new)) == new:
            is_small = _are_all(int, values) and max(map(abs, values)) < _NUMBER_MAX
            self.columns.append(self._differences(values) if is_small else _Values(list(values)))
        return number

    def _differences(self, values: Sequence[int]) -> _Numbers:
        """Use the base that leaves the narrowest range."""
        options = [values, *(list(map(operator.sub, values, base)) for base in self._known[1:])]
        base, best = min(enumerate(options), key=lambda one: max(one[1]) - min(one[1]))
        least = min(best)
        return _Numbers(base, least, [value - least for value in best])


def _are_all(kind: type, values: Sequence[Any]) -> bool:
    return set(map(type, values)) == {kind}


def _are_maps_alike(values: Sequence[Any]) -> bool:
    return _are_all(dict, values) and len(set(map(tuple, values))) == 1


def packed(entries: Sequence[Entry], known: Sequence[Known]) -> tuple[bytes, dict[int, bytes]]:
    """Return a sample that the blocks share, and the blocks by the position of their first entry."""
    plain = dict(_blocks(entries, known))
    sample, blocks = plain[0][:_SAMPLE_BYTES], {}
    for first, data in plain.items():
        packer = zlib.compressobj(zdict=sample)
        blocks[first] = packer.compress(data) + packer.flush()
    return zlib.compress(sample), blocks


def _blocks(entries: Sequence[Entry], known: Sequence[Known]) -> Iterator[tuple[int, bytes]]:
    first = size = 0
    for end, entry in enumerate(entries, start=1):
        size += len(entry.head)
        if size >= limits.HISTORY_HEADS_BYTES or end == len(entries):
            splitter = _Splitter(known[first:end])
            splitter.add(decode(encode(entries[first:end])))
            yield first, encode((splitter.parts, splitter.columns))
            first, size = end, 0


def unpacked(data: bytes, *, sample: bytes) -> Block:
    """Decode one of the blocks that `packed` has made with this sample."""
    return decode(zlib.decompressobj(zdict=zlib.decompress(sample)).decompress(data), type=Block)
