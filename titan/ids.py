"""Identifiers: what they look like, who draws them, how they are read back.

Ids are drawn outside the state machine (clients draw run and request ids, workers and masters their
own), except attempt ids, which are a counter in the state. Drawn ids sort by time of creation.
"""

from __future__ import annotations

import os
import re
import time
from typing import Final, NewType

RunId = NewType("RunId", str)  # "r-" + 20 characters, drawn by the client
JobId = NewType("JobId", str)  # the user's, unique within its run
AttemptId = NewType("AttemptId", int)  # a counter of the state machine, never reused
WorkerId = NewType("WorkerId", str)  # kept in the worker's data directory
MasterId = NewType("MasterId", str)  # kept in the master's data directory
Digest = NewType("Digest", str)  # 64 hex digits: the SHA-256 of a blob

DEFAULT_NAMESPACE: Final = "default"  # of everything that names none

_ALPHABET = "0123456789abcdefghjkmnpqrstvwxyz"  # Crockford's base 32: no i, l, o, u
_JOB_ID = re.compile(r"[A-Za-z0-9._-]{1,128}\Z")
_RUN_ID = re.compile(r"r-[0-9a-hjkmnp-tv-z]{20}\Z")
_CALL_ID = re.compile(r"([^./]+)(?:\.([0-9]{1,15})|/(.+))?\Z")
_DIGEST = re.compile(r"[0-9a-f]{64}\Z")
_V1_PREFIX = "DAG-"


def _base32(number: int, *, digits: int) -> str:
    return "".join([_ALPHABET[number >> shift & 31] for shift in range(5 * digits - 5, -1, -5)])


def _draw(prefix: str) -> str:
    time_part = _base32(time.time_ns() // 1_000_000, digits=10)
    random_part = _base32(int.from_bytes(os.urandom(7), "big") % 32**10, digits=10)
    return f"{prefix}-{time_part}{random_part}"


def new_run_id() -> RunId:
    """Draw a run id: ten characters of time, ten of chance."""
    return RunId(_draw("r"))


def run_id_of(number: int) -> RunId:
    """The run id that stands for a number, of which the lowest 100 bits count: for ids that are derived."""
    return RunId(f"r-{_base32(number, digits=20)}")


def is_drawn_around(run: str, at_ms: int, *, within_ms: int) -> bool:
    """Whether the time in a run id is that close. A derived id has none, and almost never is."""
    first, last = (_base32(max(0, at_ms + by), digits=10) for by in (-within_ms, within_ms))
    return first <= run[2:12] <= last


def drawn_at_ms(run: str) -> int:
    """Return the time in a run ID. It means nothing for a derived ID."""
    return sum(_ALPHABET.find(digit) * 32**place for place, digit in enumerate(run[11:1:-1]))


def split_call_id(text: str) -> tuple[RunId, int, JobId] | None:
    """Return the run, creation time and job in the ID of a call, or None if it is malformed.

    The forms are `RUN`, `RUN/JOB`, and `RUN.TIME` for a run whose ID an idempotency key can give again.
    """
    found = _CALL_ID.match(text)
    if found is None or not is_run_id(found[1]) or (found[3] and not is_job_id(found[3])):
        return None
    return RunId(found[1]), int(found[2] or 0), JobId(found[3] or "")


def new_worker_id() -> WorkerId:
    """Draw a worker id."""
    return WorkerId(_draw("w"))


def new_master_id() -> MasterId:
    """Draw a master id."""
    return MasterId(_draw("m"))


def new_client_id() -> str:
    """Draw the id of a client session; requests are numbered within it."""
    return _draw("c")


def new_claim_id() -> str:
    """Draw the id of one claim of a lock."""
    return _draw("k")


def new_key_id() -> str:
    """Draw the id of a key that masters share."""
    return _draw("key")


def new_launch_id() -> str:
    """Draw the id of a launch: the key under which a provider is called, however often."""
    return _draw("l")


def new_incarnation() -> int:
    """Draw the number of one life of a process: 53 bits, so that every JSON reader keeps it whole."""
    return int.from_bytes(os.urandom(7), "big") >> 3


def is_job_id(text: str) -> bool:
    """Whether `text` may name a job."""
    return _JOB_ID.match(text) is not None


def is_run_id(text: str) -> bool:
    """Whether `text` is shaped like a run id."""
    return _RUN_ID.match(text) is not None


def is_digest(text: str) -> bool:
    """Whether `text` is 64 lower-case hex digits."""
    return _DIGEST.match(text) is not None


def strip_v1_prefix(text: str) -> str:
    """Titan v1 printed jobs as `DAG-<id>`; accept and ignore the prefix."""
    return text.removeprefix(_V1_PREFIX)
