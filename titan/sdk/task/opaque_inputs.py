"""Describes the inputs of a step that its key cannot compare: library objects with private state.

Such an object may be a value, like an email, or a client whose state differs between attempts. Its content
is therefore no part of the key, and only tells equal steps apart: see `equal_steps.py`.
"""

from __future__ import annotations

import itertools
import types
import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from titan.limits import OPAQUE_INPUT_BYTES_MAX, OPAQUE_INPUT_PARTS_MAX, OPAQUE_INPUTS_PINNED_MAX
from titan.sdk.fingerprint import Walk, digest, is_importable
from titan.sdk.task.step_inputs import attributes_of

_DISALLOW_INSTANTIATION: Final = 1 << 7  # the type flag of that name in Python's C API


class Description(NamedTuple):
    """What distinguishes some opaque objects from others."""

    content: bytes  # a digest of what can be compared between attempts
    handles: tuple[int, ...]  # the serial numbers of the rest, which are valid only in this attempt


class _Known:
    def __init__(self, serial: int) -> None:
        self.serial = serial
        self.first: Description | None = None


class OpaqueInputs:
    """The opaque objects of one attempt. The caller holds a lock."""

    def __init__(self) -> None:
        self._known: dict[int, _Known] = {}
        self._pinned: deque[object] = (
            deque()
        )  # They have no weak references, and keep their IDs so.
        self._serials = itertools.count()

    def serials(self, objects: Sequence[object]) -> tuple[int, ...]:
        """Return numbers that, unlike IDs, no later objects get."""
        return tuple(self._record_of(value).serial for value in objects)

    def describe(self, objects: Sequence[object], *, is_fresh: bool = False) -> Description:
        """Describe each object as it first was, so that a shared client is read only once."""
        found = []
        for value in objects:
            known = self._record_of(value)
            known.first = known.first or self._read(value)
            found.append(self._read(value) if is_fresh else known.first)
        handles = tuple(handle for part in found for handle in part.handles)
        return Description(digest(*(part.content for part in found)), handles)

    def _read(self, value: object) -> Description:
        """Read each attribute alone, so that two wrappers around one client are equal."""
        parts = attributes_of(value) if _has_only_attributes(value) else {"": value}
        contents, handles = [], list[int]()
        for name, part in sorted(parts.items()):
            owner = part.__self__ if type(part) is types.MethodType else part
            try:
                contents.append(name.encode() + _ContentWalk().content(part))
            except Exception:  # It is a connection or the like, or too large.
                handles += self.serials([owner if type(owner).__weakrefoffset__ else value])
        return Description(digest(*contents), tuple(handles))

    def _record_of(self, value: object) -> _Known:
        if id(value) not in self._known:
            try:
                weakref.finalize(value, self._known.pop, id(value), None).atexit = False
            except TypeError:
                self._pinned.append(value)
                if len(self._pinned) > OPAQUE_INPUTS_PINNED_MAX:
                    del self._known[id(self._pinned.popleft())]
            self._known[id(value)] = _Known(next(self._serials))
        return self._known[id(value)]


def _has_only_attributes(value: object) -> bool:
    """Tell whether it has no state in C. A type without a constructor also shows `object.__new__`."""
    kind: Any = type(value)
    return kind.__new__ is object.__new__ and not kind.__flags__ & _DISALLOW_INSTANTIATION


class _ContentWalk(Walk):
    """Raises `TypeError` at the first part that it cannot read.

    It reads attributes where it can, because pickling may have effects, such as running a lazy query.
    """

    _count = _size_bytes = 0

    def content(self, value: Any) -> bytes:
        self._count += 1
        self._size_bytes += len(value) if type(value) in (str, bytes) else 0
        if self._count > OPAQUE_INPUT_PARTS_MAX or self._size_bytes > OPAQUE_INPUT_BYTES_MAX:
            raise TypeError
        return super().content(value)

    def parts(self, value: Any) -> Iterable[Any]:
        kind = type(value)
        if issubclass(kind, str):
            return [str.__str__(value)]
        if _has_only_attributes(value):
            return sorted(attributes_of(value).items())
        is_large = not is_importable(value) and getattr(value, "nbytes", 0) > OPAQUE_INPUT_BYTES_MAX
        if is_large or issubclass(kind, Iterator) or (found := super().parts(value)) is None:
            raise TypeError
        return found
