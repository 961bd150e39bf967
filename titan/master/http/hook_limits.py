"""Bounds on the memory and the log entries that unauthenticated webhook requests can cause."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from aiohttp import web

from titan.errors import LimitExceeded, Unavailable
from titan.limits import (
    EVENT_ANSWER_S,
    EVENT_BUFFER_BYTES_MAX,
    EVENT_BYTES_MAX,
    EVENT_INLINE_BYTES_MAX,
    MIB,
    TRIGGER_REJECTION_PAUSE_S,
    TRIGGER_REJECTIONS_PER_PAUSE,
)


class HookLimits:
    """Shared by all webhook requests of one master."""

    def __init__(self) -> None:
        self.parser = asyncio.Lock()  # one subprocess at a time
        self._buffered = 0
        self._recorded: set[tuple[str, ...]] = set()

    @asynccontextmanager
    async def body(self, request: web.Request) -> AsyncIterator[bytes]:
        """Read the body. It counts against the buffer limit until the block ends."""
        pieces, size = [], 0
        try:
            async with asyncio.timeout(EVENT_ANSWER_S):
                async for piece in request.content.iter_any():
                    pieces.append(piece)
                    size += len(piece)
                    self._buffered += len(piece)
                    if size > EVENT_BYTES_MAX:
                        raise LimitExceeded(f"the body is larger than {EVENT_BYTES_MAX // MIB} MiB")
                    if size > EVENT_INLINE_BYTES_MAX and self._buffered > EVENT_BUFFER_BYTES_MAX:
                        raise Unavailable("too many large events at once", hint="retry the request")
            pieces = [b"".join(pieces)]
            yield pieces[0]
        finally:
            self._buffered -= size

    def may_record(self, *key: str) -> bool:
        """Whether this rejection may enter the log now."""
        if key in self._recorded or len(self._recorded) >= TRIGGER_REJECTIONS_PER_PAUSE:
            return False
        self._recorded.add(key)
        asyncio.get_running_loop().call_later(TRIGGER_REJECTION_PAUSE_S, self._recorded.remove, key)
        return True
