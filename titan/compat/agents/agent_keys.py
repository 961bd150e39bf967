"""What identifies the steps of a pydantic-ai agent, without what differs between attempts."""

from __future__ import annotations

import dataclasses
import hashlib
import json
from collections.abc import Sequence
from typing import Any, Final

from pydantic_ai import RunContext
from pydantic_ai._uuid import uuid7
from pydantic_ai.messages import ModelMessage, ModelMessagesTypeAdapter
from pydantic_ai.models import Model

from titan.compat.steps import adapters

_VOLATILE: Final = ("timestamp", "id")  # of a request's parts
_VOLATILE_FIELDS: Final = (*_VOLATILE, "record_id", "run_id", "conversation_id")
_FIRST_ID: Final = str(uuid7())  # those that this process makes are larger


def conversation_digest(messages: Sequence[ModelMessage], *, is_released: bool) -> str:
    """Recorded steps have it in their keys. `is_released`: see `AgentRun`."""
    volatile = _VOLATILE if is_released else (*_VOLATILE, "record_id")
    said = [
        [
            message.get("instructions"),
            *({k: v for k, v in part.items() if k not in volatile} for part in message["parts"]),
        ]
        for message in json.loads(ModelMessagesTypeAdapter.dump_json(list(messages)))
    ]
    for part in () if is_released else (part for one in said for part in one[1:]):
        if isinstance(data := part.get("metadata"), dict) and data.get("code_mode"):
            del part["metadata"]  # the times of its calls, which the model is not sent
    return hashlib.sha256(adapters.labelled(json.dumps(said, sort_keys=True)).encode()).hexdigest()


def has_new_ids(messages: Sequence[ModelMessage]) -> bool:
    """Whether a capability has added a part in this process, with an ID that no other attempt has."""
    ids = (getattr(part, "record_id", "") for one in messages for part in one.parts)
    return any(one[13:15] == "-7" and one > _FIRST_ID for one in ids)


def path_of(*place: object) -> str:
    """A digest of plain data."""
    return hashlib.sha256(adapters.labelled(repr(place)).encode()).hexdigest()[:32]


def comparable(value: Any) -> Any:
    """An argument of an operation, with the framework's objects as data."""
    if isinstance(value, RunContext | Model):
        return getattr(value, "model_name", None)
    if isinstance(value, list | tuple):
        return [*map(comparable, value)]
    if isinstance(value, dict):
        return {key: comparable(one) for key, one in value.items()}
    if dataclasses.is_dataclass(value) and (
        str(type(value).__module__).startswith("pydantic_ai.") or hasattr(value, "part_kind")
    ):
        names = (one.name for one in dataclasses.fields(value) if one.name[0] != "_")
        return {it: _field(getattr(value, it)) for it in names if it not in _VOLATILE_FIELDS}
    return value


def _field(value: Any) -> Any:
    """A record turns the 0 of a `float` field into 0.0."""
    return int(value) if isinstance(value, float) and value.is_integer() else comparable(value)
