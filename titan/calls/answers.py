"""The answer that an HTTP caller gets for a result: how it travels, and how a master reads it.

A stored result has every attribute of its objects, because Python readers need them. Only the function's
process can tell which of them are public (`model_json.py`), so it adds the answer to the result's notes, as
a sixth element that other readers ignore. A master never gives a caller a stored object without that.

The answer of a generator has a line for each item, so that a master can send it piece by piece. If an item
has no JSON, the list stops there without its closing bracket.
"""

from __future__ import annotations

import json
import pickle
import struct
import zlib
from typing import Any, Final

import msgspec

from titan.calls import notes, values
from titan.calls.plain_outputs import NoJson, is_encoded, plain_of
from titan.calls.values import Noted
from titan.limits import OUTPUT_NOTES_BYTES_MAX
from titan.spec.call_marks import ANSWERED, EMPTY_NOTES, NOT_NOTED, PICKLED

# The JSON itself, `AS_STORED`, its start and end in the result, or None if there is none.
Answer = bytes | tuple[int, int] | None
AS_STORED: Final = b""
IN_LINES: Final = b"[\n"  # begins the answer of a generator
_decode = msgspec.msgpack.Decoder(tuple[Any, Any, Any, Any, Any, Answer]).decode


class NotAnswered(Exception):
    """The result has objects, and whoever stored it did not say which of their fields are public."""


def with_answer(encoded: Noted, answer: bytes | None) -> Noted:
    """Return the result with its answer. One that is too large for notes goes into the result."""
    data, noted = bytes(encoded.data), notes.opened(encoded.notes)
    beside = _sealed(noted, AS_STORED if answer == data else answer)
    if len(beside) <= OUTPUT_NOTES_BYTES_MAX:
        return Noted(data, beside)
    if not data.startswith(PICKLED):
        data = values.with_notes(data, _sealed(values.notes_in(data, encoded.notes), answer))
    elif answer and data.endswith(pickle.STOP):  # Loading it pushes these bytes, and drops them.
        pushed = pickle.BINBYTES + struct.pack("<I", len(answer)) + answer
        data = data[:-1] + pushed + pickle.POP + pickle.STOP
    else:
        answer = None
    remarks = notes.Notes(refusal=noted.refusal, warning=noted.warning)
    if not answer:
        return Noted(data, _sealed(remarks, answer))
    start = data.index(answer)
    return Noted(data, _sealed(remarks, (start, start + len(answer))))


def _sealed(noted: notes.Notes, answer: Answer) -> bytes:
    """Never compressed, so that the worker can search it for secrets."""
    return msgspec.msgpack.encode((*msgspec.structs.astuple(noted), answer))


def answer_of(beside: bytes) -> Answer:
    """Return what a result's notes say of its answer."""
    try:
        return _decode(beside)[-1] if beside.startswith(ANSWERED) else None
    except msgspec.DecodeError:
        return None


def answer_in(data: bytes, beside: bytes, *, is_declared: bool = False) -> bytes:
    """Return one line of JSON for a result and its notes. Raises `NoJson` and `NotAnswered`.

    `is_declared`: its dictionaries stand for objects of a class.
    """
    try:
        if not beside.startswith(ANSWERED):
            text = _stored_json(data)
            if b"{" in text and (is_declared or _may_hide_fields(beside)):
                raise NotAnswered
            return text
        if (answer := answer_of(beside)) is None:
            raise NoJson
        if answer == AS_STORED:
            return _stored_json(data)
        text = answer if isinstance(answer, bytes) else data[slice(*answer)]
        return msgspec.json.format(text, indent=-1)
    except (ValueError, msgspec.DecodeError, RecursionError, zlib.error):
        raise NoJson from None


def _stored_json(data: bytes) -> bytes:
    if is_encoded(data):
        return json.dumps(plain_of(data), allow_nan=False).encode()
    return msgspec.json.format(data or b"null", indent=-1)


def _may_hide_fields(beside: bytes) -> bool:
    """Notes do not tell a model from another class of data, and a remark means that the declared type
    differs from the value."""
    noted = notes.opened(beside)
    is_unknown = beside in (EMPTY_NOTES, NOT_NOTED)
    return is_unknown or bool(noted.refusal or noted.warning) or names_class(noted.classes)


def names_class(node: Any) -> bool:
    """Return whether a tree of classes has named data."""
    if isinstance(node, list):
        return any(map(names_class, node))
    return isinstance(node, str) and node.startswith(notes.NAMED)
