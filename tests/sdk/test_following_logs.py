"""Following a job's log when an attempt's log is lost with its worker."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from titan.errors import NotFound
from titan.sdk.logs import Logs
from titan.sdk.nouns.jobs import Jobs


class Attempts(Logs):
    """A job whose attempts have these logs; None is a lost one."""

    def __init__(self, *logs):
        self.logs = logs
        job = AsyncMock(return_value=SimpleNamespace(live=1))
        self.jobs = Jobs(SimpleNamespace(logs=self, job=job, run_named=AsyncMock(), commit=None))

    async def _next_attempt(self, job, told):
        return SimpleNamespace(live=told + 1) if told < len(self.logs) else None

    async def of_attempt(self, job, attempt, **how):
        if self.logs[attempt - 1] is None:
            raise NotFound("the worker is lost")
        yield self.logs[attempt - 1]


async def test_following_continues_after_a_lost_log():
    assert [text async for text in Attempts(b"a", None, b"c").jobs.follow_logs("job")] == ["a", "c"]


async def test_a_lost_last_log_is_an_error():
    with pytest.raises(NotFound, match="the worker is lost"):
        _ = [text async for text in Attempts(b"a", None).jobs.follow_logs("job")]
