"""A wait for results whose time runs out at the last moment."""

from __future__ import annotations

import asyncio
from unittest.mock import Mock

import pytest

from titan.errors import TimedOut
from titan.sdk import AsyncClient


async def test_results_that_have_arrived_are_returned_although_the_time_ends(monkeypatch) -> None:
    async def moments(_run, _wanted, waiting):
        waiting.has_looked()
        try:
            yield [], False
        finally:
            await asyncio.Event().wait()  # closing the watch outlasts the timeout

    async def take_over(_run, _told, wanted, found):
        found["job"] = 7
        wanted.clear()

    async with AsyncClient("127.0.0.1:1") as client:
        monkeypatch.setattr(client._session.results, "_moments", moments)
        monkeypatch.setattr(client._session.results, "_take_over", take_over)
        assert await client._session.results.values("run", ["job"], timeout=0.01) == {"job": 7}


async def test_a_timeout_during_the_last_download_is_raised(monkeypatch) -> None:
    async def moments(_run, _wanted, waiting):
        waiting.has_looked()
        yield [Mock(id="job", over=True, state="COMPLETED", transient=False)], False

    async with AsyncClient("127.0.0.1:1") as client:
        monkeypatch.setattr(client._session.results, "_moments", moments)
        monkeypatch.setattr(client._session.results, "value", lambda *_: asyncio.Event().wait())
        with pytest.raises(TimedOut):
            await client._session.results.values("run", ["job"], timeout=0.01)
