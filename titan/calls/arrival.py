"""Decoded plain data becomes what was sent: notes are applied, then annotations, then classes are checked.

Every reader of arguments, results and items goes through `Arrival`.
What would arrive as something else raises `TypeError` with the name of the part.
A subclass that cannot be kept arrives as its base, with a warning, where that is likely to do as well.
"""

from __future__ import annotations

import contextlib
import copy
import functools
import operator
import typing
from collections import deque
from collections.abc import Hashable, Iterable, Iterator
from typing import Any, Final

import msgspec

from titan.calls import named_data, notes, other_attributes, subclasses
from titan.calls.conversion import (
    accepts_class,
    as_type,
    field_hints,
    hints_of_parts,
    is_accepted,
    is_asked_for,
    is_loose,
    may_have_widened,
    parts_of_hint,
    takes_plain,
)
from titan.calls.data_classes import fields_of, is_model, is_named_data
from titan.calls.noted_types import MAPPINGS, with_type
from titan.calls.notes import SINGLE
from titan.calls.values import decode_argument, decode_result, notes_in
from titan.common.user_log import warn
from titan.spec.call_annotations import Unknown
from titan.spec.call_buffers import Readable

_COLLECTIONS: Final = frozenset((list, tuple, set, frozenset))
_MISSING: Final = object()


def received(data: Readable, sealed: bytes, hint: Any, *, where: str) -> Any:
    """A result or an item as `hint` says; None for no annotation. Raises `TypeError`."""
    arrival = Arrival()
    value, noted = arrival.load(data, sealed)
    arrived = arrival.typed(value, hint, where=where, classes=[noted.classes])
    if noted.refusal and hint is not None:
        raise TypeError(noted.refusal)
    if noted.warning and hint is not None:
        warn("changed_type", noted.warning)
    return arrived


def unannotated(data: Readable, sealed: bytes, *, where: str) -> Any:
    """For a reader that does not know the task, and so asks for plain data: it is warned of what
    `received` refuses."""
    arrival = Arrival(restores=False)
    value, noted = arrival.load(data, sealed)
    try:
        arrival.typed(value, None, where=where, classes=[noted.classes])
    except TypeError as error:
        warn("changed_type", str(error))
    else:
        if noted.refusal:
            warn("changed_type", noted.refusal)
    return value


def warn_of_losses(data: Readable, sealed: bytes, *, where: str) -> None:
    """For a reader of the plain encoding: the warnings of `unannotated`."""
    noted = notes_in(data, sealed)
    if noted.classes or noted.refusal:
        unannotated(data, sealed, where=where)


class Arrival:
    """One object graph: a result, or all arguments of a call.

    `imports`: as in `with_type`. `restores`: whether named data is made without an annotation.
    """

    def __init__(self, *, imports: bool = False, restores: bool = True) -> None:
        self._imports = imports
        self.restores = restores
        self._classes: dict[str, Any] = {}
        self.shared: set[int] = set()  # the `id` of each object that occurs more than once
        self._has_types = False
        self._firsts: dict[int, Any] = {}
        # Each table holds the objects whose ids are its keys, so that those stay.
        self._plain: dict[int, tuple[Any, Any]] = {}
        self._made: dict[tuple[int, type, Hashable], tuple[Any, Any]] = {}

    # --- notes --------------------------------------------------------------------------------

    def load(self, data: Readable, sealed: bytes = b"") -> tuple[Any, notes.Notes]:
        """A result or a stored value before annotations, and its notes."""
        noted = notes_in(data, sealed)
        if noted.views:
            warn("unshared_memory", noted.views)
        return self.restored(decode_result(data), noted.types), noted

    def restored(self, plain: Any, types: Any) -> Any:
        """A freshly decoded value with its types and its shared objects."""
        if types is None:
            return plain
        self._has_types, self._firsts = True, {}
        return self._restored(plain, types)

    def _restored(self, plain: Any, node: Any) -> Any:
        if node is None:
            return plain
        if type(node) is str:
            made = with_type(plain, node, imports=self._imports)
            if type(plain) is not dict and made is not plain:
                self._plain[id(made)] = plain, made
            return made
        if node[0] == notes.ITEMS:
            return self._restored(self._items(plain, node[2], node[3]), node[1])
        if node[0] == notes.MEMBERS:
            members = [(decode_argument(data), one) for data, one in node[1]]
            noted = {repr(one) for one, _ in members}  # NaN cannot be looked up by equality
            others = [one for one in plain if repr(one) not in noted]
            return type(plain)([*(self._restored(*one) for one in members), *others])
        if node[0] == notes.FIRST:
            self._firsts[node[1]] = made = self._restored(plain, node[2])
            self.shared.add(id(made))
        return self._firsts[node[1]]

    def _items(self, plain: Any, values: Any, keys: Any) -> Any:
        if type(plain) is not dict:
            return type(plain)(map(self._restored, plain, notes.each(values)))
        made = list(map(self._restored, plain.values(), notes.each(values)))
        return dict(zip(map(self._restored, plain, notes.each(keys)), made, strict=True))

    # --- annotations --------------------------------------------------------------------------

    def typed(self, value: Any, hint: Any, *, where: str, classes: Iterable[Any] = ()) -> Any:
        """A restored value as `hint` says. `classes`: trees of the classes that were sent.

        msgspec accepts no NumPy scalar, and copies every container. So it converts a plain copy, and then
        each part that it has left as it was is replaced with the original.
        """
        if hint is None or hint is Any:
            arrived = value
        elif (loose := is_loose(hint)) or self._has_types or self.shared:
            made = as_type(self._without_types(value), hint, where=where)
            arrived = self._merged(made, value, hint if loose else None, False)
        else:
            arrived = as_type(value, hint, where=where)
            if may_have_widened(value, arrived, hint):
                arrived = self._merged(arrived, value, None, False)
        for tree in filter(None, classes):
            check = _ClassCheck(hint, self)
            try:
                arrived = check.check(tree, value, arrived, hint)
            except _Changed as change:
                path = f", {change.path}" if change.path else ""
                raise TypeError(f"{where}{path}: {change}") from None
            for text, path in check.warnings.items():
                warn("changed_type", f"{where}, {path}: {text}" if path else f"{where}: {text}")
        return arrived

    def class_of(self, text: str) -> Any:
        """The class of named data; None if it cannot be made here."""
        if text not in self._classes:
            found = named_data.class_of(text, imports=self._imports)
            self._classes[text] = found
        return self._classes[text]

    def _without_types(self, value: Any) -> Any:
        kind = type(value)
        if kind in SINGLE or not self._has_types:
            return value
        if kind in _COLLECTIONS:
            is_flat = SINGLE.issuperset(map(type, value))
            return value if is_flat else kind(map(self._without_types, value))
        if isinstance(value, dict):
            return {self._without_types(k): self._without_types(v) for k, v in value.items()}
        known = self._plain.get(id(value))
        return value if known is None else self._without_types(known[0])

    def _merged(self, made: Any, sent: Any, hint: Any, is_shared: bool) -> Any:
        """`hint` is None unless it may accept more than msgspec makes of it."""
        if made is sent:
            return sent
        kind: Any = type(made)
        is_shared = is_shared or id(sent) in self.shared
        if isinstance(sent, dict):
            if (fields := fields_of(kind)) is not None:
                return self._object(made, sent, fields, is_shared)
            return self._mapping(made, sent, hint, is_shared) if isinstance(made, dict) else made
        if type(sent) in _COLLECTIONS:
            is_alike = isinstance(made, list | tuple | set | frozenset) and len(made) == len(sent)
            return self._collection(made, sent, hint, is_shared) if is_alike else made
        is_noted = id(sent) in self._plain
        plain = self._plain[id(sent)][0] if is_noted else sent
        if type(plain) in _COLLECTIONS:
            return self._subclass(self._merged(made, plain, hint, is_shared), sent, plain)
        if kind in (float, complex) and type(plain) in (int, float):  # as type checkers accept them
            return made if _differ(made, kind(plain)) else sent
        if kind in (type(plain), type(sent)) or (is_noted and kind.__module__ == "numpy"):
            return made if _differ(made, plain) else sent
        return made

    def _subclass(self, made: Any, sent: Any, plain: Any) -> Any:
        """A subclass of a list or tuple stays one when its items are converted."""
        if made is plain:
            return sent
        if type(sent) is deque and type(made) is list:
            return self.once(deque(made, sent.maxlen), made, None)
        is_fixed = type(sent) is range or hasattr(type(sent), "n_sequence_fields")
        if type(made) is not type(plain) or is_fixed:
            return made
        return self.once(subclasses.filled(type(sent), made), made, None)

    def once(self, made: Any, sent: Any, content: Hashable) -> Any:
        """What was made of one object in the same way twice is one object again."""
        return self._made.setdefault((id(sent), type(made), content), (made, sent))[0]

    def _collection(self, made: Any, sent: Any, hint: Any, is_shared: bool) -> Any:
        kind: Any = type(made)
        if kind in _COLLECTIONS and hint is not None and is_accepted(sent, hint):
            kind = type(sent)
        originals = sent
        if isinstance(made, set | frozenset):
            with contextlib.suppress(TypeError):  # lists that have become tuples
                members = {self._without_types(one): one for one in sent}
                originals = [members.get(one, one) for one in made]
            if originals is sent:
                return made
        if all(map(operator.is_, made, originals)):
            parts = list(made)
        else:
            hints = hints_of_parts(hint, len(sent))
            parts = [
                self._merged(*one, is_shared) for one in zip(made, originals, hints, strict=True)
            ]
        if kind is type(sent) and self._is_unchanged(parts, originals, sent):
            return sent
        if kind in _COLLECTIONS or hasattr(kind, "_make"):
            made = getattr(kind, "_make", kind)(parts)
        return self.once(made, sent, _contents(parts)) if is_shared else made

    @staticmethod
    def _is_unchanged(parts: list[Any], originals: Any, sent: Any) -> bool:
        if originals is sent:
            return all(map(operator.is_, parts, sent))
        return set(map(id, parts)) == set(map(id, sent))

    def _mapping(self, made: dict[Any, Any], sent: Any, hint: Any, is_shared: bool) -> Any:
        hints = _hints_of_values(hint)
        pairs = [
            (self._merged(made_key, key, None, is_shared), self._merged(it, one, hints(key), is_shared))
            if it is not _MISSING
            else (key, one)  # a typed dictionary does not declare it
            for (key, one), (made_key, it) in zip(sent.items(), _aligned(sent, made), strict=True)
        ]  # fmt: skip
        parts = [one for pair in pairs for one in pair]
        is_own = type(made) in (dict, type(sent))
        if is_own and all(map(operator.is_, parts, (one for pair in sent.items() for one in pair))):
            return sent
        if is_own and type(sent) not in (dict, *MAPPINGS):
            merged = subclasses.filled(type(sent), dict(pairs))
        else:
            merged = copy.copy(sent if is_own else made)
            merged.clear()
            for key, one in pairs:
                merged[key] = one
        return self.once(merged, sent, _contents(parts)) if is_shared else merged

    def _object(self, made: Any, sent: Any, fields: list[tuple[str, str]], is_shared: bool) -> Any:
        kind: Any = type(made)
        hints = field_hints(kind) if is_loose(kind) else {}
        for name, key in fields:
            if key in sent and (one := getattr(made, name, _MISSING)) is not _MISSING:
                merged = self._merged(one, sent[key], hints.get(name), is_shared)
                # A model makes a float of an int wherever it is made.
                if merged is not one and not (type(merged) is int and is_model(kind)):
                    named_data.put(made, name, merged)
        return self.once(made, sent, None) if is_shared else made


def _contents(parts: list[Any]) -> Hashable:
    """Containers count by identity, because `once` has already made equal ones the same."""
    return tuple([one if _hashes(one) else id(one) for one in parts]), tuple(map(type, parts))


def _hashes(value: Any) -> bool:
    try:
        hash(value)
    except TypeError:
        return False
    return True


def _hints_of_values(hint: Any) -> Any:
    """Returns a function from a key to the annotation of its value."""
    if typing.is_typeddict(hint):
        return field_hints(hint).get
    said = hints_of_parts(hint, 1, is_mapping=True)[0]
    return lambda _: said


def _aligned(sent: dict[Any, Any], made: dict[Any, Any]) -> Iterable[tuple[Any, Any]]:
    """The items of a converted dictionary in the order of the original."""
    if len(made) == len(sent) and not all(type(key) is str and key in sent for key in made):
        return made.items()
    return [(key, made.get(key, _MISSING)) for key in sent]


def _differ(one: Any, other: Any) -> bool:
    try:
        return bool(one != other and (one == one or other == other))  # noqa: PLR0124 - NaN
    except (TypeError, ValueError, ArithmeticError):  # arrays, or a signaling NaN
        return False


# --- classes ------------------------------------------------------------------------------------------


class _Changed(Exception):
    """The path is put together on the way up, so that parts which arrive well cost no text."""

    path = ""


class _ClassCheck:
    """Compares the classes that were sent with those that an annotation has made, and makes the named
    data that it has left plain. Mutable containers are changed in place, so that they stay shared."""

    def __init__(self, hint: Any, arrival: Arrival) -> None:
        self._hint = hint
        self._arrival = arrival
        self._restores = arrival.restores
        self._lacks_hints = hint is Unknown  # the parts may be annotated, but it is unknown how
        self._path: list[Any] = []
        self.warnings: dict[str, str] = {}  # each with the path of the first part that it is about

    def check(self, node: Any, sent: Any, arrived: Any, hint: Any) -> Any:
        """Returns what arrives. `hint`: the annotation of this part."""
        if type(node) is not str and node[0] == notes.MEMBERS:
            return self._members(node[1], sent, arrived, hints_of_parts(hint, 1)[0])
        if type(node) is str and node[0] == notes.NAMED and is_named_data(type(arrived)):
            self._own(node, sent, arrived, hint)  # the usual item of a long list
            self._restore_rest(arrived, node)
            return arrived
        text, kind, restores = node if type(node) is str else node[1], None, self._restores
        lacks_hints = self._lacks_hints
        if text is not None:
            self._own(text, sent, arrived, hint)
            if restores and text[0] == notes.NAMED and not is_named_data(type(arrived)):
                kind = self._class_to_make(text, arrived, hint)
                self._restores = kind is not None  # what arrives as plain data is so throughout
                # Annotations of fields apply to no object that is made by name.
                arrived, hint = (arrived, hint) if kind is None else (sent, None)
                self._lacks_hints |= kind is not None and type(sent) is dict
        try:
            if type(node) is not str:
                arrived = self._keys(
                    node[3], sent, self._values(node[2], sent, arrived, hint), hint
                )
        finally:
            self._restores, self._lacks_hints = restores, lacks_hints
        if kind is not None:
            arrived = self._object(kind, text, sent, arrived)
        if text is not None and text[0] == notes.NAMED:
            self._restore_rest(arrived, text)
        return arrived

    def _restore_rest(self, arrived: Any, text: str) -> None:
        """What an object has beside the values of its fields."""
        named_data.restore_set_fields(arrived, text)
        if other_attributes.MARK in text and notes.name_of(type(arrived)) == _name_in(text):
            try:
                lost = other_attributes.restore(arrived, text)
            except ValueError as name:
                raise _Changed(
                    f"{_name_in(text)} would lose its attribute .{name}, which is not a field; make it "
                    "one, or give the task serializer='pickle'"
                ) from None
            for one in lost:
                self._warn(
                    f"{_name_in(text)} has its attribute .{one} only as its constructor makes it, "
                    "because that is not a field; to keep it, give the task serializer='pickle'"
                )

    def _values(self, run: Any, sent: Any, arrived: Any, hint: Any) -> Any:
        changes = []
        parts = () if run is None else _parts(sent, arrived, hint)
        for (path, one, other, said), inner in zip(parts, notes.each(run), strict=False):
            if inner is not None and other is not _MISSING:
                self._path.append(path)
                try:
                    if (made := self.check(inner, one, other, said)) is not other:
                        changes.append((path, made))
                except _Changed as change:
                    change.path = _path_text([path]) + change.path
                    raise
                finally:
                    self._path.pop()
        return _with_parts(sent, arrived, changes) if changes else arrived

    def _keys(self, run: Any, sent: Any, arrived: Any, hint: Any) -> Any:
        if run is None or not isinstance(sent, dict):
            return arrived
        keys, said = arrived if isinstance(arrived, dict) else sent, hints_of_parts(hint, 1)[0]
        made = [
            other if inner is None else self.check(inner, one, other, said)
            for one, other, inner in zip(sent, keys, notes.each(run), strict=False)
        ]
        if keys is arrived and len(made) == len(keys) and any(map(operator.is_not, made, keys)):
            values = list(arrived.values())
            arrived.clear()
            for key, one in zip(made, values, strict=True):
                arrived[key] = one
        return arrived

    def _members(self, pairs: Any, sent: Any, arrived: Any, hint: Any) -> Any:
        """The tree does not say which member has which class, so they are made only if all have one."""
        nodes = list({msgspec.msgpack.encode(one): one for _, one in pairs}.values())
        is_uniform = len(nodes) == 1 and len(pairs) == len(sent)
        if is_uniform and type(arrived) in (set, frozenset) and arrived == sent:
            made = [self.check(nodes[0], one, one, hint) for one in arrived]
            if all(map(operator.is_, made, arrived)):
                return arrived
            if type(arrived) is frozenset:
                return frozenset(made)
            arrived.clear()
            arrived.update(made)
            return arrived
        restores, self._restores = self._restores, False
        try:
            for node in nodes:
                self._some(node, sent, arrived, hint)
        finally:
            self._restores = restores
        if restores and (hint is None or hint is Any or hint in SINGLE):
            here = {notes.name_of(type(one)) for one in _inside(list(arrived))}
            for text in _inside(nodes):
                if type(text) is str and text[0] == notes.NAMED and _name_in(text) not in here:
                    self._warn_of_plain(text, "plain data")
        return arrived

    def _class_to_make(self, text: str, arrived: Any, hint: Any) -> Any:
        """None also if the annotation asks for plain data."""
        kind = self._arrival.class_of(text)
        if kind is not None and not accepts_class(kind, hint):
            return None
        is_needed = (
            self._lacks_hints or other_attributes.MARK in text
        )  # plain data would lack those
        if kind is not None and (is_needed or not takes_plain(arrived, kind, hint)):
            return kind
        if not (type(arrived) is dict and is_asked_for(arrived, hint)):
            self._warn_of_plain(text, notes.name_of(type(arrived)))
        return None

    def _object(self, kind: type, text: str, sent: Any, plain: Any) -> Any:
        if (made := named_data.made(kind, plain)) is None:
            self._warn_of_plain(text, notes.name_of(type(plain)))
            return plain
        return self._arrival.once(made, sent, None) if type(sent) is dict else made

    def _warn_of_plain(self, text: str, kind: str) -> None:
        serializer = "cloudpickle" if "<" in text else "pickle"
        if names := other_attributes.names_in(text):
            kind += f", without {', '.join(f'.{one}' for one in names)}"
        advice = "" if names else "annotate it with its class, or "
        self._warn(
            f"{_name_in(text)} arrives as {kind}; to keep it, {advice}give the "
            f"task serializer={serializer!r}"
        )

    def _warn(self, text: str) -> None:
        if text not in self.warnings:
            self.warnings[text] = _path_text(self._path)

    def _some(self, node: Any, sent: Any, arrived: Any, hint: Any) -> None:
        """One member of a set must be of this class."""
        if type(node) is str and any(notes.name_of(type(one)) == node[1:] for one in arrived):
            return
        changes = []
        for one, other in zip(sent, arrived, strict=False):
            try:
                self.check(node, other if type(node) is str else one, other, hint)
            except _Changed as change:
                changes.append(change)
            else:
                return
        if changes:
            raise changes[0]

    def _own(self, text: str, sent: Any, arrived: Any, hint: Any) -> None:
        kind: Any = type(arrived)
        if kind is dict and text[0] == notes.NAMED:
            return
        name = _name_in(text) if text[0] == notes.NAMED else text[1:]
        if notes.name_of(kind) == name:
            if type(sent) is dict and _has_hooks(kind):
                named_data.restore_root(arrived, sent)
                _check_fields(sent, arrived)
            return
        if text[0] != notes.NAMED:
            self._lost(name, arrived, hint, is_alike=text[0] == notes.ALIKE)
        # A class that has nothing to do with the sender's is the reader's own view of the data.
        elif is_named_data(kind) and not self._names.isdisjoint(text[1:].split(" ")):
            raise _Changed(
                f"{name} would arrive as {notes.name_of(kind)}; annotate it with the exact class, or "
                "give the task serializer='pickle'"
            )

    def _lost(self, name: str, arrived: Any, hint: Any, *, is_alike: bool) -> None:
        """An object has become its plain value. That is right if the annotation asks for it and it acts
        the same, and refused if neither holds, unless it is a single value, which is still equal."""
        kind, is_asked = notes.name_of(type(arrived)), is_asked_for(arrived, hint)
        advice = f"give the task serializer={'cloudpickle' if '<' in name else 'pickle'!r}"
        is_whole = is_alike or is_asked or not isinstance(arrived, dict | list | tuple)
        if not is_whole or name.startswith(f"{kind}("):  # or a `defaultdict` without its factory
            raise _Changed(f"{name} would arrive as {kind}; {advice}")
        if not (is_alike and is_asked):
            self._warn(f"{name} arrives as {kind}; to keep it, {advice}")

    @functools.cached_property
    def _names(self) -> set[str]:
        return {notes.name_of(one) for one in parts_of_hint(self._hint) if isinstance(one, type)}


def _name_in(text: str) -> str:
    return text[1:].partition(" ")[0]


def _path_text(path: list[Any]) -> str:
    return "".join(one if type(one) is str else repr(one) for one in path)


def _inside(value: Any) -> Iterator[Any]:
    yield value
    if isinstance(value, list | tuple | frozenset):
        for one in value:
            yield from _inside(one)


def _with_parts(sent: Any, arrived: Any, changes: list[tuple[Any, Any]]) -> Any:
    """`changes`: places as `_parts` gives them, and their new values."""
    if isinstance(arrived, tuple):
        parts = _with_parts(sent, list(arrived), changes)
        return tuple.__new__(type(arrived), parts)
    keys = {}
    if isinstance(arrived, dict):  # an annotation may have converted them
        keys = {key: made for key, (made, _) in zip(sent, _aligned(sent, arrived), strict=True)}
    for place, one in changes:
        if type(place) is str:
            named_data.put(arrived, place[1:], one)
        elif isinstance(arrived, list | dict | deque):
            arrived[keys.get(place[0], place[0])] = one
    return arrived


def _parts(sent: Any, arrived: Any, hint: Any = None) -> Iterator[tuple[Any, Any, Any, Any]]:
    """Each part with its place, which is an attribute or a list of one key, what it has become, and its
    annotation."""
    kind: Any = type(arrived)
    if not isinstance(sent, dict):
        if isinstance(sent, list | tuple | deque) and isinstance(arrived, Iterable):
            others = arrived if isinstance(arrived, list | tuple | deque) else sent
            parts = zip(sent, others, hints_of_parts(hint, len(sent)), strict=False)
            yield from (([n], *part) for n, part in enumerate(parts))
    elif (fields := fields_of(kind)) is not None:
        names = {key: name for name, key in fields}
        for key, one in sent.items():
            name = names.get(key, "")
            yield f".{name}", one, getattr(arrived, name, _MISSING), field_hints(kind).get(name)
    elif isinstance(arrived, dict):
        hints = _hints_of_values(hint)
        for (key, one), (_, other) in zip(sent.items(), _aligned(sent, arrived), strict=True):
            yield [key], one, other, hints(key)


@functools.lru_cache(maxsize=1024)
def _has_hooks(kind: Any) -> bool:
    """Whether making an object runs code that may change the fields which it is given."""
    if is_model(kind) or hasattr(kind, "__attrs_attrs__") or hasattr(kind, "__post_init__"):
        return True
    code = getattr(kind.__init__, "__code__", None)
    return code is not None and code.co_filename != "<string>"  # not a generated one


def _check_fields(sent: dict[Any, Any], arrived: Any) -> None:
    for path, one, other, _ in _parts(sent, arrived):
        if _is_changed(one, other):
            raise _Changed(
                f"{notes.name_of(type(arrived))} would change when serialized, because making it "
                f"again changes {path}; give the task serializer='pickle'"
            )


def _is_changed(sent: Any, arrived: Any) -> bool:
    """Looks only at what no annotation has converted."""
    kind = type(sent)
    if kind is not type(arrived):
        return (sent is None or arrived is None) and arrived is not _MISSING
    if kind in (list, tuple, dict):
        changes = (_is_changed(one, other) for _, one, other, _ in _parts(sent, arrived))
        return len(sent) != len(arrived) or any(changes)
    if kind in _COLLECTIONS:
        return len(sent) != len(arrived)
    if kind.__module__ == "numpy" and sent is not arrived:
        return bool(sent.tobytes() != arrived.tobytes())
    return sent is not arrived and _differ(sent, arrived)
