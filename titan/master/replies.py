"""Keeps the reply to any query within a frame, without ever dropping rows silently.

A page is cut only for a client that said it continues cut pages: others take a short page for the last.
Any other reply that does not fit is refused with `ReplyTooLarge`, and can be fetched in chunks instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from titan.api.base import Query
from titan.errors import ReplyTooLarge, TimedOut
from titan.fsm.state.model import State
from titan.fsm.views import read, read_part
from titan.limits import CHUNK_BYTES, LARGE_REPLIES_MAX, LARGE_REPLY_TIMEOUT_S, REPLY_BYTES_MAX
from titan.wire.channel import Stream
from titan.wire.messages import Message, Read, ReadDone


def reply(state: State, query: Query, message: Read, *, age_ms: int) -> ReadDone:
    """The reply to a read. Raises `ReplyTooLarge`, and what the query raises."""
    if query.cursor is None:
        value, is_cut = msgspec.msgpack.encode(read(state, query)), False
    else:
        _, value, is_cut = read_part(state, query, bytes_max=REPLY_BYTES_MAX)
    if (is_cut and not message.may_cut) or (len(value) > REPLY_BYTES_MAX and not message.chunked):
        raise ReplyTooLarge(
            "the reply is too large for one message",
            hint="upgrade this client and all masters, or ask for less at a time",
        )
    return ReadDone(index=state.index, value=value, age_ms=age_ms, is_cut=is_cut)


class LargeReplies:
    """Sends replies in chunks. Each stays in memory meanwhile, so only a few are sent at a time."""

    def __init__(self) -> None:
        self._slots = asyncio.Semaphore(LARGE_REPLIES_MAX)

    async def send(self, channel: Stream, answer: Callable[[], Awaitable[Message]]) -> ReadDone:
        """Send the value of `answer()` as pieces, and return the reply without it."""
        try:
            async with asyncio.timeout(LARGE_REPLY_TIMEOUT_S), self._slots:
                done = await answer()
                assert isinstance(done, ReadDone)
                for at in range(0, len(done.value), CHUNK_BYTES):
                    await channel.send(done.value[at : at + CHUNK_BYTES])
        except TimeoutError:
            raise TimedOut("sending a large reply took too long") from None
        return msgspec.structs.replace(done, value=b"")
