"""The digest that masters compare: a hash chain over every entry and its outcomes.

From cluster version 7 it covers codes and values but no message, so releases may word messages
differently. Older versions hash their messages, which `tests/golden/messages.json` pins.
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from titan.api.base import Command
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.state.model import State

REPEATED: Final = b"repeated"  # stands for an outcome that was hashed when it was first returned


def chained(before: bytes, index: int, payload: bytes, outcomes: list[bytes]) -> bytes:
    """Add an entry to the chain. Lengths are hashed too, so that no two chains look alike."""
    digest = hashlib.blake2b(before, digest_size=32)
    digest.update(index.to_bytes(8, "big"))
    digest.update(len(payload).to_bytes(8, "big"))
    digest.update(payload)
    for outcome in outcomes:
        digest.update(len(outcome).to_bytes(4, "big"))
        digest.update(outcome)
    return digest.digest()


def without_message(command: Command, outcome: Outcome) -> bytes:
    """Encode a refusal, or the result of a command with `message_at`, without its message."""
    if isinstance(outcome, Rejected):
        return msgspec.msgpack.encode(outcome.code)
    parts = [part for at, part in enumerate(outcome.value) if at != command.message_at]
    return msgspec.msgpack.encode(parts)


def restarted(state: State) -> bytes:
    """Return the start of the chain of version 7.

    The older chain depends on the Python that replays it, so it cannot be continued. Counters and table
    sizes take its place, and still expose masters that accepted different commands.
    """
    counters = (state.index, state.next_attempt, state.next_job_seq, state.last_token)
    tables = (state.runs, state.kv, state.pipelines, state.pools, state.trust.users)
    summary = msgspec.msgpack.encode((state.cluster_id, counters, [len(one) for one in tables]))
    return hashlib.blake2b(summary, digest_size=32).digest()
