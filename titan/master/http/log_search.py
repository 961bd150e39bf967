"""Searching the logs of all jobs of a run for a text: which lines hold it, by their numbers.

An answer is bounded in time and size, and has a cursor for the jobs that it did not reach.
"""

from __future__ import annotations

import asyncio
import re
import time
from itertools import islice
from typing import Annotated, Final

import msgspec

from titan.api.rules import Can
from titan.errors import TitanError
from titan.fsm.state.model import Job
from titan.ids import JobId, RunId
from titan.limits import (
    LOG_HIT_CHARS_MAX,
    LOG_HITS_MAX,
    LOG_LINE_BYTES_MAX,
    LOG_SEARCH_JOBS_MAX,
    ROWS_PER_TURN_MAX,
)
from titan.master.http.api import Api
from titan.master.http.downloads import Sink
from titan.master.http.endpoint import Call, Endpoint, Page
from titan.master.http.sources import run_named
from titan.wire.messages import ReadLog

_AT_ONCE: Final = 8
_PAGE_S: Final = 1.0  # no further logs are begun after that
_LOG_TIMEOUT_S: Final = 4.0
_ESCAPES: Final = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\))")


class SearchQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`text` is matched case-insensitively; `after` is the cursor."""

    text: Annotated[str, msgspec.Meta(min_length=1, max_length=LOG_HIT_CHARS_MAX)]
    after: int = -1


class LogHit(msgspec.Struct, frozen=True):
    """A matching line without color codes, trimmed around the match if long. `line` starts at 1."""

    line: int
    text: str


class JobHits(msgspec.Struct, frozen=True, kw_only=True):
    """The first `hits` of `count` matches in a job's latest log. `problem` explains a partial search."""

    job: JobId
    count: int
    hits: list[LogHit]
    problem: str = ""


class Finder(Sink):
    """Takes a log in pieces and keeps the lines that hold a text."""

    def __init__(self, text: str) -> None:
        self.hits: list[LogHit] = []
        self.count = 0
        self.lines = 0  # that are complete
        self.problem = ""  # why hits may be missing
        self._text = text.lower()
        self._rest = b""

    async def send(self, piece: bytes) -> None:
        """Search the lines that this piece completes."""
        whole, feed, rest = (self._rest + piece).rpartition(b"\n")
        if feed:
            await self._search(whole)
        rest = rest[rest.rstrip(b"\r").rfind(b"\r") + 1 :]  # a progress bar overwrites itself
        if len(rest) > LOG_LINE_BYTES_MAX:
            self.problem = f"line {self.lines + 1:,} is too long to search completely"
        self._rest = rest[:LOG_LINE_BYTES_MAX]
        await asyncio.sleep(0)  # a large log must not hold up the master

    async def close(self) -> None:
        """Search the last line, which no line feed has ended."""
        await self._search(self._rest)

    async def _search(self, data: bytes) -> None:
        text = _ESCAPES.sub("", data.decode(errors="replace"))
        if self._text in text.lower():
            for number, line in enumerate(text.split("\n"), start=self.lines + 1):
                self._look_at(number, line.rstrip("\r").rpartition("\r")[2])
                if number % ROWS_PER_TURN_MAX == 0:
                    await asyncio.sleep(0)
        self.lines += data.count(b"\n") + 1

    def _look_at(self, number: int, line: str) -> None:
        at = line.lower().find(self._text)
        if at < 0:
            return
        self.count += 1
        if len(self.hits) < LOG_HITS_MAX:
            start = max(0, min(at - LOG_HIT_CHARS_MAX // 4, len(line) - LOG_HIT_CHARS_MAX))
            self.hits.append(LogHit(number, line[start : start + LOG_HIT_CHARS_MAX]))


async def search_logs(api: Api, call: Call) -> Page[JobHits]:
    """Jobs with hits, in the order of submission. A page may be empty and still have a next one."""
    query: SearchQuery = call.query
    run = run_named(api, call.path["run"])
    left = (job for job in list(run.jobs.values()) if job.seq > query.after and _has_run(job))
    deadline_s = time.monotonic() + _PAGE_S
    found: list[JobHits] = []
    while part := list(islice(left, _AT_ONCE)):
        answers = await asyncio.gather(*(_search(api, run.id, job.id, query.text) for job in part))
        found += [one for one in answers if one.count or one.problem]
        if len(found) >= LOG_SEARCH_JOBS_MAX or time.monotonic() > deadline_s:
            return Page(found, str(part[-1].seq))
    return Page(found)


def _has_run(job: Job) -> bool:
    return bool(job.live or job.history)


async def _search(api: Api, run: RunId, job: JobId, text: str) -> JobHits:
    finder = Finder(text)
    try:
        async with asyncio.timeout(_LOG_TIMEOUT_S):
            await api.gateway.channel(api.admitted(ReadLog(run=run, job=job)), finder)
        await finder.close()
        problem = finder.problem
    except TitanError as error:
        problem = str(error)
    except TimeoutError:
        problem = f"only the first {finder.lines:,} lines could be searched in time"
    return JobHits(job=job, count=finder.count, hits=finder.hits, problem=problem)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/runs/{run}/log/search", Can.VIEW, search_logs,
             "Search a run's logs", Page[JobHits], SearchQuery),
)  # fmt: skip
