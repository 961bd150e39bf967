"""Describes the inputs of a step that its key cannot compare: library objects with private state.

One that can be read completely is a *value*, like an email. Any other is a *client*: it has a lock or a
connection, and its state may differ between attempts. Neither is part of the key: see `equal_steps.py`.
"""

from __future__ import annotations

import itertools
import sys
import types
import weakref
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from titan.limits import (
    OPAQUE_INPUT_BYTES_MAX,
    OPAQUE_INPUT_PARTS_MAX,
    OPAQUE_INPUTS_PINNED_MAX,
    OPAQUE_REREAD_BYTES_MAX,
    OPAQUE_REREAD_PARTS_MAX,
)
from titan.sdk.fingerprint import Walk, digest, is_importable
from titan.sdk.task.step_inputs import attributes_of

_DISALLOW_INSTANTIATION: Final = 1 << 7  # the type flag of that name in Python's C API
_MAIL_STAMPS: Final = ("message-id", "date")


class Description(NamedTuple):
    """What distinguishes some opaque objects from others."""

    content: bytes  # a digest of what can be compared between attempts
    handles: tuple[int, ...]  # the serial numbers of the rest, which are valid only in this attempt
    values: bytes  # a digest of the values alone; empty if all are clients
    is_small: bool = False  # it is one value, and cheap to read for each step


class _Known:
    def __init__(self, serial: int) -> None:
        self.serial = serial
        self.given: Description | None = None  # as code outside its steps last left it
        self.latest: Description | None = None
        self.running_steps = 0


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

    def describe(self, objects: Sequence[object]) -> Description:
        """Describe the objects without what their steps have changed, since a replay skips that."""
        found = []
        for value in objects:
            known = self._record_of(value)
            if known.given is None or known.latest is None:
                known.given = known.latest = self._read(value)
            elif not known.running_steps and self._refresh(value, known):
                known.given = known.latest
            found.append(known.given)
        values = [part.values for part in found if part.values]
        return Description(
            content=digest(*(part.content for part in found)),
            handles=tuple(handle for part in found for handle in part.handles),
            values=digest(*values) if values else b"",
        )

    def begin_step(self, objects: Sequence[object]) -> None:
        """Attribute all changes of the objects to a step, until `end_step`."""
        for value in objects:
            self._record_of(value).running_steps += 1

    def end_step(self, objects: Sequence[object]) -> None:
        """Note how the step has left the objects."""
        for value in objects:
            known = self._record_of(value)
            known.running_steps -= 1
            if not known.running_steps:
                self._refresh(value, known)

    def _refresh(self, value: object, known: _Known) -> bool:
        """Read a small value again, and tell whether it has changed."""
        if (before := known.latest) is not None and before.is_small:
            known.latest = self._read(value)
        return known.latest != before

    def _read(self, value: object) -> Description:
        """Read each attribute alone, so that two wrappers around one client are equal."""
        parts = attributes_of(value) if _has_only_attributes(value) else {"": value}
        unstamped = _without_stamps(value)
        contents, handles, count, size_bytes = [], list[int](), 0, 0
        for name, part in sorted((parts | unstamped).items()):
            owner, walk = part.__self__ if type(part) is types.MethodType else part, _ContentWalk()
            try:
                contents.append(name.encode() + walk.content(part))
            except Exception:  # It is a connection or the like, or too large.
                handles += self.serials([owner if type(owner).__weakrefoffset__ else value])
            count, size_bytes = count + walk.count, size_bytes + walk.size_bytes
        content = digest(*contents)
        if handles:
            return Description(content, tuple(handles), values=b"")
        is_small = count <= OPAQUE_REREAD_PARTS_MAX and size_bytes <= OPAQUE_REREAD_BYTES_MAX
        return Description(content, self.serials([value] if unstamped else []), content, is_small)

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


def _without_stamps(value: Any) -> dict[str, object]:
    """Return the headers of a mail without those that are new in each attempt, if it has such."""
    module = sys.modules.get("email.message")
    if module is None or not issubclass(type(value), module.Message):
        return {}
    headers = [pair for pair in value.raw_items() if pair[0].lower() not in _MAIL_STAMPS]
    return {"_headers": headers} if len(headers) < len(value) else {}


def _has_only_attributes(value: object) -> bool:
    """Tell whether it has no state in C. A type without a constructor also shows `object.__new__`."""
    kind: Any = type(value)
    return kind.__new__ is object.__new__ and not kind.__flags__ & _DISALLOW_INSTANTIATION


class _ContentWalk(Walk):
    """Raises `TypeError` at the first part that it cannot read.

    It reads attributes where it can, because pickling may have effects, such as running a lazy query.
    """

    count = size_bytes = 0

    def content(self, value: Any) -> bytes:
        self.count += 1
        self.size_bytes += len(value) if type(value) in (str, bytes) else 0
        if self.count > OPAQUE_INPUT_PARTS_MAX or self.size_bytes > OPAQUE_INPUT_BYTES_MAX:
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
