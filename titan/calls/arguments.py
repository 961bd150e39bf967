"""Which arguments of a call travel in its declaration, and which as blobs beside it.

Arguments that are small together stay together. Otherwise the largest go, each as a blob of its own, until
the rest is small: so a large value that many calls are given is stored once. When there are too many for
that, the rest becomes a blob as well. Pure: who stores them is the client's business.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, TypeVar

import msgspec

from titan.calls.values import encode_argument, encode_call
from titan.limits import CALL_BLOB_BYTES_MIN, CALL_BLOBS_MAX, CALL_VALUE_BYTES_MAX
from titan.spec.call_buffers import Serialized
from titan.spec.call_values import Large

K = TypeVar("K")


class Arguments(NamedTuple):
    """The arguments of a call as they travel; with `args_are_blob`, `args` are the last of `blobs`."""

    args: bytes = b""
    blobs: tuple[Serialized, ...] = ()
    args_are_blob: bool = False
    has_arrays: bool = False


def from_values(
    positional: Sequence[Serialized], named: Mapping[str, Serialized], *, first: int = 0
) -> Arguments:
    """Of arguments as `serialize_argument` made them. `first`: the position of the first blob."""
    given: dict[int | str, Serialized] = dict([*enumerate(positional), *named.items()])
    sizes = {key: len(one) for key, one in given.items()}

    def packed(large: Mapping[int | str, int]) -> bytes:
        raw = {
            key: encode_argument(Large(large[key]), "") if key in large else msgspec.Raw(bytes(one))
            for key, one in given.items()
        }
        return encode_call([raw[n] for n in range(len(positional))], {n: raw[n] for n in named})

    total = sum(sizes.values())
    if total <= CALL_VALUE_BYTES_MAX:
        data = packed({})
        if (total := len(data)) <= CALL_VALUE_BYTES_MAX:
            return Arguments(data)
    chosen = _chosen(sizes, total=total, room=CALL_BLOBS_MAX - 1 - first)
    large = {key: place for place, key in enumerate(chosen, first)}
    return _fitted(packed(large), [given[key] for key in chosen])


def from_objects(
    args: list[Any], kwargs: dict[str, Any], where: str, *, with_code: bool = False, first: int = 0
) -> Arguments:
    """Pickled. The same object, given twice, arrives as one. Raises `CannotTravel`."""
    from titan.calls import pickles

    dumps = functools.partial(pickles.serialize, with_code=with_code)
    data = dumps((args, kwargs), where)
    if len(data) <= CALL_VALUE_BYTES_MAX:
        return Arguments(bytes(data))
    own = {id(one): dumps(one, where) for one in (*args, *kwargs.values())}
    room = CALL_BLOBS_MAX - 1 - first - with_code  # a function by value takes a blob too
    chosen = _chosen({key: len(one) for key, one in own.items()}, total=len(data), room=room)
    large = {key: place for place, key in enumerate(chosen, first)}
    return _fitted(dumps((args, kwargs), where, large=large), [own[key] for key in chosen])


def _chosen(sizes: Mapping[K, int], *, total: int, room: int) -> list[K]:
    """The arguments that go, the largest first, until the rest is small enough."""
    chosen: list[K] = []
    for key, size in sorted(sizes.items(), key=lambda item: -item[1]):
        is_enough = total <= CALL_VALUE_BYTES_MAX or len(chosen) >= room
        if is_enough or size < CALL_BLOB_BYTES_MIN:
            break
        chosen.append(key)
        total -= size
    return chosen


def _fitted(data: Serialized, blobs: list[Serialized]) -> Arguments:
    if len(data) <= CALL_VALUE_BYTES_MAX:
        return Arguments(bytes(data), tuple(blobs))
    return Arguments(b"", (*blobs, data), args_are_blob=True)
