"""Reading a job's output: from the masters once it is finished and kept, else from the worker that has it.

A reader asks any master; a follower passes the request on to the leader, which has the workers'
connections. Pieces go from the worker's channel to the reader's, at the reader's pace.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from titan.errors import NotFound, TitanError, Unavailable
from titan.fsm.kernel.events import AnyEvent, AttemptAssigned, JobChanged, JobsChanged
from titan.fsm.rules import ranks
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Job, State
from titan.fsm.workers import lost_after
from titan.ids import AttemptId, JobId, RunId, WorkerId
from titan.master.history.reading import Reading
from titan.master.history.store import SegmentStore
from titan.master.leader.elections import CurrentLeadership
from titan.master.logs.packs import KeptLogs
from titan.master.state.replica import Replica
from titan.wire.channel import Stream
from titan.wire.messages import LogEnd, ReadLog

_NEVER_RAN: Final = (
    -1
)  # the exit code of an attempt that did not start, or whose end no worker has told
_NOT_STARTED: Final = ("start_failed", "not_prepared")  # the causes that say which

_RETURN_POLL_S: Final = 0.25


class LogReader:
    """Serves `ReadLog` on the leader."""

    def __init__(
        self, replica: Replica, leadership: CurrentLeadership, kept: KeptLogs, history: SegmentStore
    ) -> None:
        self._history = history
        self._kept = kept
        self._replica = replica
        self._leadership = leadership
        self._waiting: dict[tuple[RunId, JobId], dict[asyncio.Event, None]] = {}
        replica.listen(self._on_applied)

    async def read(self, message: ReadLog, channel: Stream) -> LogEnd:
        """Relay one attempt's output; with `follow`, the newest attempt's and those that come after."""
        reading = Reading(self._history, message.namespace)
        job = await self._job(message, reading)
        attempt = message.attempt or _newest(job)
        if not message.follow:
            if not attempt:
                return LogEnd(attempt=AttemptId(0), size=0)
            return await self._relay(message, attempt, channel, reading, offset=message.offset)
        end, offset = LogEnd(attempt=AttemptId(0), size=0), message.offset
        while True:
            if attempt and attempt != end.attempt:
                end = await self._relay(message, attempt, channel, reading, offset=offset)
                offset = 0
            job = await self._job(message, reading)
            if message.attempt or (job.state.is_over and _newest(job) == end.attempt):
                return end
            if _newest(job) in (0, end.attempt):
                await self._next_change(message)
            attempt = _newest(await self._job(message, reading))

    async def _job(self, message: ReadLog, reading: Reading) -> Job:
        await reading.include(message.run)
        job = reading.state.job(message.run, message.job)
        if job is None:
            raise NotFound(f"job {message.job} not found in run {message.run}")
        return job

    async def _next_change(self, message: ReadLog) -> None:
        key = (message.run, message.job)
        changed = asyncio.Event()
        self._waiting.setdefault(key, {})[changed] = None
        try:
            await changed.wait()  # ends with the job, or with the reader's connection
        finally:
            waiting = self._waiting.get(key, {})
            waiting.pop(changed, None)
            if not waiting:
                self._waiting.pop(key, None)

    def _is_awaited(self, attempt: AttemptId) -> bool:
        """Whether the attempt waits for its disconnected or restarting worker."""
        state = self._replica.state
        live = state.attempts.get(attempt)
        return live is not None and not state.workers[live.worker].online

    def _why_not(self, attempt: AttemptId, worker: WorkerId) -> TitanError:
        """A worker that is believed alive may be back in a moment; a lost one has taken its logs along."""
        where = f"the output of attempt {attempt} is on worker {worker}"
        record = self._replica.state.workers.get(worker)
        if record is not None and record.online:
            return Unavailable(f"{where}, which is connecting")
        if record is not None and not record.is_gone:
            return Unavailable(f"{where}, which is {lost_after.state_of(record)}")
        return NotFound(
            f"{where}, which is lost", hint="start a worker on that data directory to read it"
        )

    def _on_applied(self, index: int, events: Sequence[AnyEvent]) -> None:
        if not self._waiting:
            return
        for event in events:
            if isinstance(event, (JobChanged, AttemptAssigned)):
                self._wake(event.run, event.job)
            elif isinstance(event, JobsChanged):
                for run, job in [key for key in self._waiting if key[0] == event.run]:
                    self._wake(run, job)

    def _wake(self, run: RunId, job: JobId) -> None:
        for waiting in self._waiting.get((run, job), ()):
            waiting.set()

    async def _relay(
        self,
        message: ReadLog,
        attempt: AttemptId,
        channel: Stream,
        reading: Reading,
        *,
        offset: int,
    ) -> LogEnd:
        while message.follow and self._is_awaited(attempt):
            await asyncio.sleep(_RETURN_POLL_S)  # ends with the attempt or the reader's connection
        job = await self._job(message, reading)
        state = reading.whole
        worker = _worker_of(state, job, attempt)
        if attempt not in state.attempts:
            if _has_printed_nothing(job, attempt):
                return LogEnd(attempt=attempt, size=0)
            if expired := reading.expired(message.run):
                raise NotFound(
                    expired, hint="`titan cluster retention` shows how long they are kept"
                )
            end = await self._kept.send(state, message, attempt, channel, offset=offset)
            if end is not None:
                return end
        session = self._leadership.need().sessions.get(worker)
        if session is None or session.connection is None or not session.is_open:
            raise self._why_not(attempt, worker)
        asked = ReadLog(
            run=message.run,
            job=message.job,
            attempt=attempt,
            offset=offset,
            follow=message.follow,
            grep=message.grep,
            since_ms=message.since_ms,
            until_ms=message.until_ms,
            marks=message.marks,
            may_have_marks=decode_spec(job).may_mark_stderr,
            times_from=message.times_from,
        )
        source = session.connection.open(asked)
        try:
            async for piece in source:
                await channel.send(piece)
            last = await source.result(None)
        except NotFound:
            if _was_revoked(await self._job(message, reading), attempt):
                return LogEnd(attempt=attempt, size=0)  # before it began
            raise
        except BaseException:
            source.cancel()
            raise
        if not isinstance(last, LogEnd):
            raise TitanError("the worker's log stream ended unexpectedly")
        return last


def _newest(job: Job) -> AttemptId:
    if job.live:
        return job.live
    return job.history[-1].attempt if job.history else AttemptId(0)


def _has_printed_nothing(job: Job, attempt: AttemptId) -> bool:
    """Whether the attempt has told its end, and that it has written no output."""
    found = ranks.record_of(job, attempt)
    if found is None or found.log_bytes:
        return False
    return found.exit_code != _NEVER_RAN or found.cause in _NOT_STARTED


def _was_revoked(job: Job, attempt: AttemptId) -> bool:
    """Whether it was stopped, moved, replaced or the like: its record says nothing of its output."""
    found = ranks.record_of(job, attempt)
    return found is not None and found.exit_code == _NEVER_RAN


def _worker_of(state: State, job: Job, attempt: AttemptId) -> WorkerId:
    if attempt == job.live:
        return job.worker
    if job.live and 0 < attempt - job.live < len(live := ranks.current(state, job)):
        return live[attempt - job.live].worker
    if (record := ranks.record_of(job, attempt)) is not None:
        return record.worker
    raise NotFound(f"attempt {attempt} is not among the recent attempts of job {job.id}")
