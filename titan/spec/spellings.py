"""Older spellings of keys: still read with their released meaning, and never shown.

The aliases of a job's own fields are in `fields/jobs.py`. This is for the keys inside their values.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from titan.spec import portable

OLDER: Final[Mapping[str, str]] = {  # by canonical key
    "memory": "memory_mb",
    "output": "output_mb",
    "wall_time": "wall_s",
    "cpu_time": "cpu_s",
    "worker_tags": "requirement",
    "approval_message": "hitl_message",
    "retry_backoff": "retry_backoff_ms",
    "retry_backoff_cap": "retry_backoff_cap_ms",
}


def hidden(schema: Mapping[str, Any]) -> dict[str, Any]:
    """The schema of a key that editors accept and do not offer."""
    return {**schema, "deprecated": True, "doNotSuggest": True}


def shown(key: str) -> str:
    """A canonical key in a message that the state machine may produce: see `messages.py`."""
    return OLDER.get(key, key) if portable.is_legacy() else key


def also_set(key: str) -> str:
    """The sentence to put behind an older spelling that is given together with `key`."""
    return f"is an alias of '{key}', which is also set"


def spelling_of(key: str, given: Mapping[str, Any]) -> str:
    """How `given` spells the canonical `key`. Raises `ValueError` if it has both spellings."""
    older = OLDER[key]
    if key in given and older in given:
        raise ValueError(f"{older} {also_set(key)}")
    return older if older in given else key
