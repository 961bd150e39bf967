"""A replayed pydantic-ai run gives its messages their earlier times, since later steps may store them."""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from typing import Final

from pydantic_ai.messages import ModelMessage

from titan.compat.steps import adapters

_FIELDS: Final = ("timestamp", "request_timestamp", "duration")
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_UNIT: Final = timedelta(microseconds=1)


def keep_times(messages: Sequence[ModelMessage], *, run: str) -> None:
    """For the new messages of a run that has ended."""
    holders = (one for message in messages for one in (message, *message.parts))
    places = [
        (one, name, value, timedelta() if type(value) is timedelta else _EPOCH)
        for one in holders
        for name in _FIELDS
        if type(value := getattr(one, name, None)) is timedelta or getattr(value, "tzinfo", None)
    ]
    now = [(getattr(one, name) - start) // _UNIT for one, name, _, start in places]
    first = json.loads(adapters.first_value(f"times {run[:12]}", json.dumps(now).encode()))
    if len(first) == len(now):
        for (one, name, value, start), units in zip(places, first, strict=True):
            if value != (earlier := start + units * _UNIT):
                object.__setattr__(one, name, earlier)
