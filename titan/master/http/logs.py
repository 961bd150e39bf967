"""A job's output over HTTP: raw bytes from an offset, or followed as server-sent events."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec
from aiohttp import web

from titan.api.rules import Can
from titan.errors import TitanError
from titan.fsm.rules.ranks import record_of
from titan.ids import AttemptId
from titan.master.http.api import Api
from titan.master.http.downloads import Sending, Sink
from titan.master.http.endpoint import Call, Endpoint
from titan.wire.log_text import read_samples
from titan.wire.messages import LogEnd, ReadLog

HEADERS: Final = {
    "Content-Type": "text/plain; charset=utf-8",
    "X-Accel-Buffering": "no",  # a proxy that gathers would keep what a job says now
}
_BEYOND: Final = 1 << 50  # the end of every log


class LogQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`attempt` 0 is the latest. `offset` is in bytes. `follow` streams until the job finishes.
    `tail_bytes` returns only the end of a finished attempt's log. `grep` filters lines by text, and
    `since_ms` and `until_ms` by time. `marks` keeps the escape sequences that delimit stderr in some
    logs. For rank N of a multi-node job, add N to the attempt's id.
    """

    attempt: int = 0
    offset: int = 0
    follow: bool = False
    grep: str = ""
    since_ms: int = 0
    until_ms: int = 0
    tail_bytes: Annotated[int, msgspec.Meta(ge=0)] = 0
    marks: bool = False


class TimesQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`attempt` 0 is the latest. `offset` is the starting byte in the log."""

    attempt: int = 0
    offset: Annotated[int, msgspec.Meta(ge=0, le=_BEYOND)] = 0


class LogTimes(msgspec.Struct, frozen=True):
    """The log had `sizes[i]` bytes, including marks, at `at_ms[i]` on the worker's clock. To
    paginate, repeat the request from the last size until the response is empty.
    """

    at_ms: list[int]
    sizes: list[int]


async def read_log(api: Api, call: Call) -> web.StreamResponse:
    """The bytes as the job wrote them. Errors before the first byte are JSON; a break afterwards cuts
    the answer short, and the reader goes on from the offset that it has."""
    query: LogQuery = call.query
    run, job = call.job
    message = ReadLog(
        run=run,
        job=job,
        attempt=AttemptId(query.attempt),
        offset=max(query.offset, _tail(api, call)),
        follow=query.follow and call.request.method != "HEAD",
        grep=query.grep,
        since_ms=query.since_ms,
        until_ms=query.until_ms,
        marks=query.marks,
    )
    response = Sending(api, call.request, HEADERS)
    end = await api.gateway.channel(api.admitted(message), response)
    if not isinstance(end, LogEnd):
        raise TitanError("the log stream ended unexpectedly")
    return await response.close()


async def read_times(api: Api, call: Call) -> LogTimes:
    query: TimesQuery = call.query
    run, job = call.job
    message = ReadLog(run=run, job=job, attempt=AttemptId(query.attempt), times_from=query.offset)
    end = await api.gateway.channel(api.admitted(message), Sink())
    samples = read_samples(end.times) if isinstance(end, LogEnd) else []
    return LogTimes([one.at_ms for one in samples], [one.size for one in samples])


def _tail(api: Api, call: Call) -> int:
    """Where the end begins: as far as the attempt has ended and told how much it has written."""
    query: LogQuery = call.query
    if not query.tail_bytes or query.follow or query.grep or query.since_ms or query.until_ms:
        return 0
    job = api.state.job(*call.job)
    if job is None or not job.history or job.live:
        return 0
    wanted = query.attempt or job.history[-1].attempt
    record = record_of(job, AttemptId(wanted))
    return 0 if record is None else max(0, record.log_bytes - query.tail_bytes)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/runs/{run}/jobs/{job}/log", Can.VIEW, read_log,
             "Get a job's log", query=LogQuery, content="text/plain"),
    Endpoint("GET", "/api/v1/runs/{run}/jobs/{job}/log/times", Can.VIEW, read_times,
             "Get the timestamps of a job's log", LogTimes, TimesQuery),
)  # fmt: skip
