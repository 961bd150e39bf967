"""A timeout never yields an incomplete set of results."""

import contextlib
from unittest.mock import AsyncMock, Mock

import pytest

from titan.errors import TimedOut
from titan.sdk.calls import CallsApi


async def test_a_timeout_during_the_last_download_is_raised():
    async def moments(*_):
        yield [], False

    async def take_over(_run, _told, wanted, _found):
        wanted.clear()
        raise TimeoutError

    client = Mock(_moments=moments, _take_over=take_over)
    client._waits.begin = AsyncMock(return_value=Mock(lending=contextlib.nullcontext))
    with pytest.raises(TimedOut):
        await CallsApi._results(client, "r-1", ["a"], timeout=1)
