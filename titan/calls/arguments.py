"""Which arguments of a call travel in its declaration, and which as blobs beside it.

Arguments that are small together stay together. Otherwise the largest go, each as a blob of its own, until
the rest is small: so a large value that many calls are given is stored once. When there are too many for
that, the rest becomes a blob as well. Splitting never copies an object that arguments share: one blob holds
it, and the others refer to it there. Pure: who stores them is the client's business.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple, TypeVar

import msgspec

from titan.calls.values import encode_argument, encode_call, with_notes
from titan.limits import (
    CALL_BLOB_BYTES_MIN,
    CALL_BLOBS_MAX,
    CALL_NOTES_BYTES_MAX,
    CALL_VALUE_BYTES_MAX,
)
from titan.spec.call_buffers import Buffers, Serialized
from titan.spec.call_marks import EMPTY_NOTES
from titan.spec.call_values import Large

if TYPE_CHECKING:
    from titan.calls.contents import Contents
    from titan.calls.pickles import Pickled

K = TypeVar("K")


class Arguments(NamedTuple):
    """The arguments of a call as they travel; with `args_are_blob`, `args` are the last of `blobs`."""

    args: bytes = b""
    blobs: tuple[Serialized, ...] = ()
    args_are_blob: bool = False
    has_arrays: bool = False
    notes: bytes = b""
    contents: Contents | None = None


def from_values(
    positional: Sequence[Serialized],
    named: Mapping[str, Serialized],
    *,
    first: int = 0,
    notes: bytes = b"",
) -> Arguments:
    """Of arguments as `serialize_argument` made them. `first`: the position of the first blob. `notes`:
    those of all arguments, which stay out of the arguments' blobs so that calls can share these."""
    given: dict[int | str, Serialized] = dict([*enumerate(positional), *named.items()])
    sizes = {key: len(one) for key, one in given.items()}

    def packed(large: Mapping[int | str, int]) -> bytes:
        raw = {
            key: encode_argument(Large(large[key]), "") if key in large else msgspec.Raw(bytes(one))
            for key, one in given.items()
        }
        return encode_call([raw[n] for n in range(len(positional))], {n: raw[n] for n in named})

    def fitted(data: bytes, blobs: list[Serialized]) -> Arguments:
        if len(notes) <= CALL_NOTES_BYTES_MAX:
            return _fitted(data, blobs)._replace(notes=notes)
        # Empty notes still keep the call off workers that would not look into the container.
        found = _fitted(with_notes(data, notes), blobs)
        return found._replace(notes=EMPTY_NOTES, has_arrays=True)

    total = sum(sizes.values())
    if total <= CALL_VALUE_BYTES_MAX:
        data = packed({})
        if (total := len(data)) <= CALL_VALUE_BYTES_MAX:
            return fitted(data, []) if notes else Arguments(data)
    chosen = _chosen(sizes, total=total, room=CALL_BLOBS_MAX - 1 - first)
    large = {key: place for place, key in enumerate(chosen, first)}
    return fitted(packed(large), [given[key] for key in chosen])


def from_objects(
    args: list[Any],
    kwargs: dict[str, Any],
    where: str,
    *,
    with_code: bool = False,
    first: int = 0,
) -> Arguments:
    """Pickled as one graph: an object that several arguments hold arrives as one. Raises
    `CannotTravel`."""
    from titan.calls.pickles import Pickled

    dumps = functools.partial(Pickled, where=where, with_code=with_code)
    whole = (args, kwargs)
    made = dumps(whole)
    data, contents = made.data, made.contents
    del made
    if len(data) <= CALL_VALUE_BYTES_MAX:
        return Arguments(bytes(data), contents=contents)
    given = {id(one): one for one in (*args, *kwargs.values())}
    own = {key: dumps(one) for key, one in given.items()}
    room = CALL_BLOBS_MAX - 1 - first - with_code  # a function by value takes a blob too
    sizes = {key: len(one.data) for key, one in own.items()}
    # Their sum is larger if one argument holds another, which then gets a blob too.
    chosen = _chosen(sizes, total=max(len(data), sum(sizes.values())), room=room)
    rest = dumps(whole, large={key: place for place, key in enumerate(chosen, first)})
    if not _overlap(rest, [own[key] for key in chosen], wrappers=(args, kwargs)):
        return _fitted(rest.data, [own[key].data for key in chosen])._replace(contents=contents)
    # The smallest first: an argument that many calls share must not move into one that holds it.
    parts = [*(given[key] for key in reversed(chosen)), whole]
    *blobs, data = _linked(parts, where, with_code=with_code, first=first)
    return _fitted(data, [*blobs])._replace(contents=contents)


def _overlap(rest: Pickled, large: list[Pickled], *, wrappers: tuple[object, ...]) -> bool:
    """Whether two of the pickles have each made a copy of one object."""
    from titan.calls.pickles import has_identity

    seen = {key: one for key, one in rest.objects().items() if has_identity(one[1])}
    for one in wrappers:
        seen.pop(id(one), None)
    if not seen and len(large) == 1:
        return False  # the usual call: the objects of a large argument need not be listed
    for part in large:
        objects = part.objects()
        if any(has_identity(objects[key][1]) for key in objects.keys() & seen.keys()):
            return True
        seen.update(objects)
    return False


def _linked(parts: list[Any], where: str, *, with_code: bool, first: int) -> list[Buffers]:
    """A pickle of each part. All but the last are tuples of the objects that later ones refer to."""
    from titan.calls.pickles import Pickled, has_identity, parts_among

    owners: dict[int, tuple[int, Any]] = {}  # also keeps the objects, so that their ids stay
    lent: list[dict[int, tuple[int, Any]]] = [{id(part): (0, part)} for part in parts]
    borrowed: list[list[tuple[Any, int, int]]] = [[] for _ in parts]
    for number, part in enumerate(parts):
        reached, own = parts_among(part, owners, with_code=with_code)
        for one in reached:
            owner = owners[id(one)][0]
            index, _ = lent[owner].setdefault(id(one), (len(lent[owner]), one))
            borrowed[number].append((one, first + owner, index))
        for one in (*filter(has_identity, own), part):
            owners.setdefault(id(one), (number, one))
    values = [*(tuple(one for _, one in objects.values()) for objects in lent[:-1]), parts[-1]]
    return [
        Pickled(value, where, borrowed=objects, with_code=with_code).data
        for value, objects in zip(values, borrowed, strict=True)
    ]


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
