"""The objects that a graph's state has in several places, or shares with variables and inputs.

A checkpoint stores a copy for each place. *Links* name the first place of each, so that a resumed graph has
one object again, and a change in place shows everywhere.
"""

from __future__ import annotations

import functools
import hashlib
import operator
import zlib
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Mapping
from enum import Enum
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from langchain_core.messages import BaseMessage
from langgraph.channels.base import BaseChannel
from langgraph.types import Command, Send

from titan.compat.agents.object_changes import Path, View, attributes_of, is_library
from titan.compat.langgraph import array_views
from titan.compat.langgraph.input_digests import digest_of

_UNKNOWN: Final = "?"  # in place of a path: some links are missing


def links_in(root: object, *, given: object, variables: View) -> bytes:
    """No bytes if it shares nothing. `given`: the input of its graph, node or `@task`."""
    links: dict[str, str] = {}
    arrays: dict[str, object] = {}

    def note(path: Path, value: object) -> object:
        if place := variables.paths.get(id(value)):
            links[repr(path)] = "v" + _masked(place)
        elif (place := first.setdefault(id(value), path)) is not path:
            links[repr(path)] = "g" + _masked(place) if place[:1] == (None,) else repr(place)
        else:
            if array_views.is_array(value):
                arrays[repr(path)] = value
            return None
        return value

    try:
        first = {id(one): path for path, one in _parts_in(given).items()}
        _visit(root, (), note)
        links |= array_views.links_of(arrays)
    except RuntimeError:  # it is too deep, or a thread changes it
        links = {_UNKNOWN: ""}
    return zlib.compress(msgspec.msgpack.encode(links)) if links else b""


def relink(
    root: object, data: bytes, *, given: object, variables: Callable[[], View], is_input_stale: bool
) -> None:
    """In place. Raises `RuntimeError` if it cannot.

    `is_input_stale`: `given` lacks what nodes have changed in it, so the copies of those parts stay.
    """
    links, seen = msgspec.msgpack.decode(zlib.decompress(data)), set[int]()
    if _UNKNOWN in links:
        raise RuntimeError("it was nested too deeply, or a thread was changing it")
    known = {"g" + _masked(path): one for path, one in _parts_in(given).items()}
    buffers: dict[int, Any] = {}
    if any(one.startswith("v") for one in links.values()):
        known |= {"v" + _masked(path): one for path, one in variables().objects.items()}

    def replace(path: Path, value: object) -> object:
        other = known.get(link := links.get(repr(path), ""))
        if link.startswith(array_views.MARK) and array_views.is_array(value):
            return known.setdefault(repr(path), array_views.view_for(value, link, buffers))
        is_inside = link.startswith("(")  # both were stored at once
        if type(other) is type(value) and (is_inside or _content(other) == _content(value)):
            if isinstance(other, BaseMessage):  # a reducer has given it one in place
                other.id = getattr(value, "id", None) or other.id
            return other
        is_needed = link.startswith("v" if is_input_stale else ("v", "g"))
        if is_needed:
            raise RuntimeError(
                f"it shares a {type(value).__name__} with a variable or input that differs now"
            )
        known[repr(path)], is_seen = value, id(value) in seen
        seen.add(id(value))
        return value if is_seen else None

    _visit(root, (), replace)


def _content(value: object) -> set[object]:
    """Also of objects whose `repr` leaves it out."""
    found: set[object] = {digest_of(value)}
    for one in _parts_in(value).values():
        if _form_of(one.__class__) == "attributes":
            found.add(digest_of(attributes_of(one)))
        elif hasattr(one, "__array__"):
            found.add(digest_of(one.__array__().tolist()))
    return found


def _masked(path: Path) -> str:
    """The keys of dictionaries can be secrets."""
    return hashlib.sha256(repr(path).encode()).hexdigest()[:12]


def _parts_in(given: object) -> dict[Path, Any]:
    found: dict[int, tuple[Path, object]] = {}

    def note(path: Path, value: object) -> object:
        return None if found.setdefault(id(value), (path, value))[0] is path else value

    _visit(given, (None,), note)
    return dict(found.values())


def _visit(value: Any, path: Path, meet: Callable[[Path, object], object]) -> Any:
    """`meet` gets each object that can change, and returns its replacement, or None to enter it."""
    if not (form := _form_of(value.__class__)):
        return value
    if form == "tuple":
        new = [_visit(one, (*path, at), meet) for at, one in enumerate(value)]
        is_same = all(map(operator.is_, new, value))
        return value if is_same else tuple.__new__(type(value), new)
    if (other := meet(path, value)) is not None:
        return other
    for key, one in [it for it in _children(value, form) if _form_of(it[1].__class__)]:
        if (new := _visit(one, (*path, key), meet)) is not one:
            (operator.setitem if form == "items" else object.__setattr__)(value, key, new)
    return value


def _children(value: Any, form: str) -> Iterable[tuple[Any, Any]]:
    if form == "items":
        return value.items() if isinstance(value, Mapping) else enumerate(value)
    if form == "channel":
        return [(name, getattr(value, name, None)) for name in ("value", "values")]
    return attributes_of(value).items() if form == "attributes" else ()


@functools.lru_cache(maxsize=1024)
def _form_of(kind: type) -> str:
    """Empty for an object whose identity does not matter."""
    is_record = issubclass(kind, Send | Command | SimpleNamespace) or not is_library(
        str(kind.__module__)
    )
    forms = {
        "": issubclass(kind, Enum | type | str | int | float),
        "tuple": issubclass(kind, tuple),
        "items": issubclass(kind, list | dict | deque),
        "channel": issubclass(kind, BaseChannel),
        "attributes": is_record,
        "whole": not issubclass(kind, Hashable),
    }
    return next((form for form, applies in forms.items() if applies), "")
