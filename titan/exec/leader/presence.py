"""Whether the worker is registered with a leader, for uploads that must outlast a network outage."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from titan.exec.files.attempts import NOT_STORED, Ending
from titan.limits import UPLOAD_RECONNECTS_MAX


class LeaderPresence(asyncio.Event):
    """Set while the worker is registered."""

    registrations = 0

    async def store(self, upload: Callable[[], Awaitable[Ending]]) -> Ending:
        """Upload an attempt's files, and retry if that failed while the leader was unreachable.

        The wait has no deadline of its own: the attempt's timeout or its cancellation ends it.
        """
        for _ in range(UPLOAD_RECONNECTS_MAX):
            await self.wait()
            before = self.registrations
            ending = await upload()
            if ending.cause != NOT_STORED or (self.is_set() and self.registrations == before):
                break
        return ending
