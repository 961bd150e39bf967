"""Digests large plain data by column, so that a value costs a hash instead of several Python calls.

The digests equal those of the walk in `step_inputs.py`. They must, because one attempt may walk a table
whose row a step has changed, while the attempt that replays this step digests the table here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import sha256
from itertools import chain, islice, repeat
from typing import Any, Final

from msgspec.msgpack import encode

from titan.sdk.fingerprint import name_of

SCALARS: Final = frozenset((type(None), bool, int, float, complex, str, bytes))
_ENCODED_ITEMS_MAX: Final = 10_000_000  # `encoded` reads a shared part once for each reference


class Columns:
    """One pass over a table. `owners` collects the digests of each record's attributes by its ID."""

    def __init__(
        self,
        *,
        labelled: Callable[[str], str],
        attributes: Callable[[Sequence[Any]], list[dict[str, Any]]],
        elements: Callable[[Any], list[bytes]],
    ) -> None:
        self.owners: dict[int, dict[str, bytes]] = {}
        self._labelled, self._attributes, self._elements = labelled, attributes, elements
        self._seen: set[int] = set()
        self._items_left = _ENCODED_ITEMS_MAX

    def digests(self, values: Sequence[Any], levels: int) -> list[bytes]:
        """Return the digest of each value. Raises `TypeError` if only a walk can compare them."""
        if len(set(map(type, values))) != 1:
            return _by_group(values, map(type, values), lambda group: self.digests(group, levels))
        kind = type(values[0])
        if kind is str:
            texts = [self._labelled(text) if "/" in text else text for text in values]
            distinct = set(texts)
            encoded = [text.encode("utf-8", "surrogatepass") for text in distinct]
            by_text = dict(zip(distinct, _hashes(_framed(encoded), b"str"), strict=True))
            return [by_text[text] for text in texts]
        if kind is bytes:
            return _hashes(_framed(values), b"bytes")
        if kind in SCALARS:
            return list(map(str.encode, map(hex if kind is int else repr, values)))
        by_id = dict(zip(map(id, values), values, strict=True))
        if levels <= 1 or not self._seen.isdisjoint(by_id):
            raise TypeError("the table is too deep, or may contain a cycle")
        self._seen.update(by_id)
        found = _hashes(self._contents(list(by_id.values()), levels - 1), name_of(kind).encode())
        if len(found) == len(values):
            return found
        shared = dict(zip(by_id, found, strict=True))
        return [shared[id(value)] for value in values]

    def encoded(self, values: Sequence[Any], levels: int) -> Iterator[bytes]:
        """Yield the content of whole columns, for a caller that needs no digest of each value.

        This is several times faster than `digests`. It raises for what is not plain data.
        """
        names = {kind: name_of(kind) for kind in dict.fromkeys(map(type, values))}
        if len(names) != 1:
            yield encode([*map(names.get, map(type, values))])
            for kind in names:
                yield from self.encoded([value for value in values if type(value) is kind], levels)
            return
        yield encode(names[kind := type(values[0])])
        if kind is str:
            values = [self._labelled(text) if "/" in text else text for text in values]
        if kind in SCALARS:
            yield encode(values)
            return
        self._items_left -= sum(map(len, values)) if kind in (list, tuple) else len(values)
        if levels <= 1 or self._items_left < 0:
            raise TypeError("the table is too deep or too large, and may contain a cycle")
        if kind in (list, tuple):
            yield encode([*map(len, values)])
            yield from self.encoded([*chain.from_iterable(values)], levels - 1)
            return
        rows = values if kind is dict else self._attributes(values)
        if len(set(map(len, rows))) != 1:
            raise TypeError("the rows have different keys")
        yield from self.encoded(keys := sorted(rows[0]), levels - 1)
        for key in keys:
            yield from self.encoded([row[key] for row in rows], levels - 1)

    def _contents(self, values: Sequence[Any], levels: int) -> Iterable[bytes]:
        """Return the framed parts of each value. All have the same type."""
        kind = type(values[0])
        if kind is dict:
            keys = self._flattened(values, levels)
            items = self._flattened(map(dict.values, values), levels)
            pairs = _framed(_hashes(map(b"".join, zip(keys, items, strict=True))))
            return map(b"".join, map(sorted, map(islice, repeat(pairs), map(len, values))))
        if kind in (list, tuple):
            is_flat = [SCALARS.issuperset(map(type, value)) for value in values]
            return _by_group(values, is_flat, lambda group: self._sequences(group, levels))
        states = self._attributes(values)
        records = list(zip(map(id, values), states, strict=True))
        return _framed(
            _by_group(records, map(tuple, states), lambda group: self._records(group, levels))
        )

    def _flattened(self, values: Iterable[Any], levels: int) -> Iterator[bytes]:
        return _framed(self.digests(list(chain.from_iterable(values)), levels))

    def _sequences(self, values: Sequence[Any], levels: int) -> list[bytes]:
        if SCALARS.issuperset(map(type, values[0])):
            return [b"".join(_framed(self._elements(value))) for value in values]
        items = self._flattened(values, levels)
        return [b"".join(islice(items, len(value))) for value in values]

    def _records(self, records: Sequence[tuple[int, dict[str, Any]]], levels: int) -> list[bytes]:
        """All have the same attribute names."""
        owners = [self.owners.setdefault(key, {}) for key, _ in records]
        parts: list[Iterable[bytes]] = [repeat(b"", len(records))]
        for name in sorted(records[0][1]):
            column = self.digests([state[name] for _, state in records], levels)
            for owner, found in zip(owners, column, strict=True):
                owner[name] = found
            parts.append(_framed(map(f"{name}=".encode().__add__, column)))
        return _hashes(map(b"".join, zip(*parts, strict=True)))


def _by_group(
    values: Sequence[Any], keys: Iterable[object], convert: Callable[[Sequence[Any]], list[bytes]]
) -> list[bytes]:
    """Convert the values with equal keys together, and return the results in the original order."""
    order = list(keys)
    if len(set(order)) == 1:
        return convert(values)
    groups = defaultdict(list)
    for key, value in zip(order, values, strict=True):
        groups[key].append(value)
    results = {key: iter(convert(group)) for key, group in groups.items()}
    return [next(results[key]) for key in order]


def _framed(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Put its length before each part, as `fingerprint.digest` does."""
    return (len(part).to_bytes(8) + part for part in parts)


def _hashes(contents: Iterable[bytes], *first: bytes) -> list[bytes]:
    prefix = b"".join(_framed(first))
    return [sha256(prefix + content).digest() for content in contents]
