"""Fetching a transient input: directly from its holder, or else through the leader."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Final

from titan.errors import NotFound, TimedOut, TitanError, Unavailable
from titan.exec.attempt_errors import CannotStart
from titan.exec.blobs.download import download
from titan.exec.transient.peers import PeerLinks
from titan.ids import Digest
from titan.limits import BLOB_STALL_S, TRANSIENT_FETCH_WAIT_S
from titan.wire.connection import Connection
from titan.wire.messages import RunAttempt
from titan.wire.messages.transient import FetchResult, HeldInputs

if TYPE_CHECKING:
    from titan.exec.leader.session import LeaderSession

_RETRY_S: Final = 0.5


class InputLost(Unavailable):
    """A transient input is missing or damaged. The attempt is given back, at no cost of a retry."""


@dataclass(slots=True)
class HeldSource:
    """One holder of an attempt's inputs; implements `download.BlobSource`."""

    order: RunAttempt
    holder: HeldInputs
    peers: PeerLinks
    leader: LeaderSession

    async def download(self, digest: Digest, part: Path) -> None:
        """Complete and verify `part`. Waits a while for a holder that restarts. Raises `InputLost`."""
        until_s = time.monotonic() + TRANSIENT_FETCH_WAIT_S
        while True:
            try:
                await download(self, digest, part, what="transient result")
            except CannotStart as error:
                raise InputLost(str(error)) from None
            except Unavailable as error:
                if time.monotonic() >= until_s:
                    raise InputLost(str(error)) from None
                await asyncio.sleep(_RETRY_S)
            else:
                return

    async def wait_ready(self) -> None:
        """`fetch` finds out whom it can ask."""

    async def fetch(self, digest: Digest, *, offset: int) -> AsyncIterator[bytes]:
        """The blob's bytes from `offset`. Raises `NotFound`, `Unavailable`."""
        direct = await self.peers.to(self.holder)
        connection = direct or self.leader.connection
        if connection is None:
            raise Unavailable("no leader is connected")
        request = FetchResult(
            attempt=self.order.attempt,
            run=self.order.run,
            holder=self.holder.worker,
            digest=digest,
            offset=offset,
            ticket=self.holder.ticket if direct else b"",
        )
        try:
            async for piece in _pieces(connection, request):
                yield piece
        except NotFound:
            raise
        except TitanError as error:
            if direct is not None:
                self.peers.avoid(self.holder, error)
            raise Unavailable(f"{connection.remote}: {error}") from error


async def _pieces(connection: Connection, request: FetchResult) -> AsyncIterator[bytes]:
    channel = connection.open(request)
    pieces = aiter(channel)
    try:
        while True:
            async with asyncio.timeout(BLOB_STALL_S):
                piece = await anext(pieces, None)
            if piece is None:
                break
            yield piece
        await channel.result(BLOB_STALL_S)
    except TimeoutError:
        raise TimedOut("the transfer has stalled") from None
    finally:
        channel.cancel()
