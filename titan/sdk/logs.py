"""Logs: what a job has printed so far, searched, or followed while it grows."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final, NamedTuple

from titan.api.jobs import GetJobSpec, JobView, newest_attempt
from titan.api.runs import RunView
from titan.errors import NotFound, UserError
from titan.ids import AttemptId
from titan.limits import KIB
from titan.sdk.views import RunChange
from titan.spec.model import JobSpec
from titan.wire.log_streams import Splitter
from titan.wire.messages import LogEnd, Message, ReadLog

if TYPE_CHECKING:
    from titan.sdk.session import Session


_TAIL_BYTES: Final = 64 * KIB  # read for the last lines, and a KiB more for each
_BEYOND: Final = 1 << 50  # the end of every log


class LogLine(NamedTuple):
    """A line of a job's log."""

    job: str
    text: str


class _Wanted(NamedTuple):
    """What of a log is asked for."""

    text: str = ""
    since_ms: int = 0
    until_ms: int = 0


class JobWatch:
    """One job in the updates of its run. Updates wait in their channel until they are asked for."""

    def __init__(self, updates: AsyncIterator[tuple[RunChange, object]], job: str) -> None:
        self._updates, self._id = updates, job
        self.job: JobView | None = None
        self.run: RunView | None = None

    async def advance(self) -> bool:
        """Take the next update; False if there is none, because the run has ended."""
        if (self.run and self.run.over) or (update := await anext(self._updates, None)) is None:
            return False
        self.run = update[0].run
        self.job = next((one for one in update[0].jobs if one.id == self._id), self.job)
        return True

    async def next_attempt(self, told: AttemptId) -> JobView | None:
        """The job once it has another attempt; None once it has ended without one."""
        while True:
            if self.job is not None and newest_attempt(self.job) != told:
                return self.job
            if (self.job and self.job.ended_ms and not self.job.live) or not await self.advance():
                return None


class Logs:
    """The output of jobs."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def items_of(self, job: JobView) -> list[JobView] | None:
        """The items so far of a foreach job, which never runs itself; None for any other job."""
        from titan.spec.conditions import is_foreach

        query = GetJobSpec(run=job.run, job=job.id)
        if job.attempts or not is_foreach(await self._session.read(query, JobSpec)):
            return None
        return [one for one in await self._session.jobs(job.run) if one.group == job.id]

    async def read(
        self,
        job: JobView,
        *,
        attempt: int | None = None,
        rank: int = 0,
        wanted: _Wanted | None = None,
        tail: int | None = None,
    ) -> AsyncIterator[bytes]:
        if chosen := _of_rank(job, numbered_attempt(job, attempt), rank):
            if tail is None:
                async for piece in self.of_attempt(job, chosen, follow=False, wanted=wanted):
                    yield piece
            elif end := (await self._tail(job, chosen, tail, wanted=wanted))[1]:
                yield end

    async def _tail(
        self, job: JobView, attempt: AttemptId, count: int, *, wanted: _Wanted | None = None
    ) -> tuple[int, bytes]:
        """As `last_lines`, but reads the whole log only if its end has too few lines."""
        size = 0 if wanted and any(wanted) else await self._size_hint(job, attempt)
        if (offset := size - _TAIL_BYTES - count * KIB) > 0:
            pieces = self.of_attempt(job, attempt, follow=False, offset=offset)
            start, end = await last_lines(pieces, count)
            if start:
                return offset + start, end
        return await last_lines(self.of_attempt(job, attempt, follow=False, wanted=wanted), count)

    async def _size_hint(self, job: JobView, attempt: AttemptId) -> int:
        for record in job.history:
            if record.attempt == attempt:
                return record.log_bytes
        request = ReadLog(run=job.run, job=job.id, attempt=attempt, offset=_BEYOND)
        replies = [one async for one in self._session.transport.stream(lambda: request)]
        return replies[-1].size if isinstance(replies[-1], LogEnd) else 0

    async def marked(self, job: JobView, *, follow: bool) -> AsyncIterator[tuple[AttemptId, bytes]]:
        if follow:
            async for part in self.follow(job, marks=True):
                yield part
        elif newest := newest_attempt(job):
            async for piece in self.of_attempt(job, newest, follow=False, marks=True):
                yield newest, piece

    async def text(self, job: JobView, attempt: AttemptId, wanted: _Wanted) -> str:
        if not attempt:
            return ""
        pieces = self.of_attempt(job, attempt, follow=False, wanted=wanted)
        return b"".join([piece async for piece in pieces]).decode("utf-8", "replace")

    async def follow(
        self,
        begun: JobView,
        *,
        rank: int = 0,
        marks: bool = False,
        tail: int | None = None,
        watch: JobWatch | None = None,
    ) -> AsyncIterator[tuple[AttemptId, bytes]]:
        """Without `watch`, a new one begins after each attempt."""
        job: JobView | None = begun
        told = AttemptId(0)
        while job is not None:
            attempt, lost = newest_attempt(job), None
            if attempt != told:
                told = attempt
                chosen = _of_rank(job, attempt, rank)
                try:
                    start = 0
                    if tail is not None and job is begun:
                        start, _ = await self._tail(job, chosen, tail)
                    async for piece in self.of_attempt(
                        job, chosen, follow=True, marks=marks, offset=start
                    ):
                        yield attempt, piece
                except NotFound as error:
                    lost = error
            job = await (watch.next_attempt(told) if watch else self._next_attempt(job, told))
            if job is None and lost is not None:
                raise lost

    async def _next_attempt(self, job: JobView, told: AttemptId) -> JobView | None:
        async with aclosing(self._session.watch_run(job.run, jobs=True)) as updates:
            return await JobWatch(updates, job.id).next_attempt(told)

    async def of_attempt(
        self,
        job: JobView,
        attempt: AttemptId,
        *,
        follow: bool,
        wanted: _Wanted | None = None,
        marks: bool = False,
        offset: int = 0,
    ) -> AsyncIterator[bytes]:
        only = wanted or _Wanted()

        def request() -> Message:
            return ReadLog(
                run=job.run,
                job=job.id,
                attempt=attempt,
                offset=offset,
                follow=follow,
                grep=only.text,
                since_ms=only.since_ms,
                until_ms=only.until_ms,
                marks=marks,
            )

        async for piece in self._session.transport.stream(request):
            if isinstance(piece, bytes):
                offset += len(piece)
                yield piece


async def by_stream(
    marked: AsyncIterator[tuple[AttemptId, bytes]],
) -> AsyncIterator[tuple[str, bytes]]:
    """The pieces of attempts' logs, split at their marks into "stdout" and "stderr"."""
    splitter, told = Splitter(), AttemptId(0)
    async for attempt, piece in marked:
        if attempt != told:
            for part in splitter.close():
                yield part
            splitter, told = Splitter(), attempt
        for part in splitter.feed(piece):
            yield part
    for part in splitter.close():
        yield part


async def whole_lines(pieces: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """A log in pieces that end where lines do, so that only its longest line has to fit into memory."""
    begun: list[bytes] = []
    with suppress(NotFound):
        async for piece in pieces:
            if cut := piece.rfind(b"\n") + 1:
                yield b"".join([*begun, piece[:cut]])
                begun = []
            begun.append(piece[cut:])
    yield b"".join(begun)


async def last_lines(pieces: AsyncIterator[bytes], count: int) -> tuple[int, bytes]:
    """The offset of the last `count` lines, and these lines. The others are not kept in memory."""
    if count < 0:
        raise UserError("tail must not be negative")
    start, kept = 0, b""
    async for piece in pieces:
        kept += piece
        parts = kept.removesuffix(b"\n").rsplit(b"\n", count)
        if len(parts) > count:
            cut = len(parts[0]) + 1 if count else len(kept)
            start, kept = start + cut, kept[cut:]
    return start, kept


def numbered_attempt(job: JobView, number: int | None) -> AttemptId:
    """The job's `number`-th attempt, the newest without one. Raises `NotFound`."""
    if number is None:
        return newest_attempt(job)
    known = [record.attempt for record in job.history] + ([job.live] if job.live else [])
    at = number - 1 - (job.attempts - len(known))
    if not 1 <= number <= job.attempts:
        had = "1 attempt" if job.attempts == 1 else f"{job.attempts} attempts"
        raise NotFound(f"job {job.id} has no attempt {number}; it has had {had}")
    if at < 0:
        raise NotFound(
            f"attempt {number} of job {job.id} has expired; only the last {len(known)} are kept"
        )
    return known[at]


def _of_rank(job: JobView, attempt: AttemptId, rank: int) -> AttemptId:
    """The id under which a rank of that attempt has its log. Raises `NotFound`."""
    if not rank or not attempt:
        return attempt
    ranks = next((one.ranks for one in job.history if one.attempt == attempt), job.ranks)
    if not 0 <= rank < len(ranks):
        has = f"ranks 0 to {len(ranks) - 1}" if ranks else "one node"
        raise NotFound(f"job {job.id} has no rank {rank}; it ran with {has}")
    return AttemptId(attempt + rank)


def refuse_expired(run: RunView) -> None:
    """For readers that pass over lost logs, and would find nothing. Raises `NotFound`."""
    if run.files_expired:
        raise NotFound(f"the logs and files of run {run.id} have expired")


def lines_of(text: str) -> list[str]:
    """The lines of an output. Only a line feed ends one: what else Unicode takes for a line's end, and the
    carriage returns of progress bars, are part of it."""
    lines = text.split("\n")
    return [line.removesuffix("\r") for line in (lines if lines[-1] else lines[:-1])]
