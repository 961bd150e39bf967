"""Running commands in jobs."""

from __future__ import annotations

import contextlib
import secrets
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from titan.api.jobs import JobView
from titan.api.runs import CancelRun
from titan.errors import Conflict, NotFound, TitanError
from titan.ids import AttemptId, RunId, new_run_id
from titan.sdk.caller import owner
from titan.sdk.exec_session import ExecSession, OnOutput
from titan.wire.exec_stream import Exit
from titan.wire.messages.exec import Exec

if TYPE_CHECKING:
    from titan.sdk.session import Session


_CLEANUP_S: Final = 5.0


class ExecResult(NamedTuple):
    """The result of a command in a job. `reason` says why it ended, if not by itself.

    `attempt` is the job's attempt number. If it differs from the previous command's, the job has restarted
    and lost its files and processes.
    """

    exit_code: int
    stdout_bytes: bytes
    stderr_bytes: bytes
    timed_out: bool = False
    reason: str = ""
    attempt: int = 0

    @property
    def stdout(self) -> str:
        """Standard output as text. Invalid UTF-8 is replaced by U+FFFD."""
        return self.stdout_bytes.decode(errors="replace")

    @property
    def stderr(self) -> str:
        """Standard error as text. Invalid UTF-8 is replaced by U+FFFD."""
        return self.stderr_bytes.decode(errors="replace")


class JobCommands:
    """Commands in jobs."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def started_job(self, job: JobView) -> JobView:
        """Return the job once it runs or has finished."""
        if job.live or job.ended_ms:
            return job
        async for change, _ in self._session.watch_run(job.run, jobs=True):
            job = next((one for one in change.jobs if one.id == job.id), job)
            if job.live or job.ended_ms:
                break
        return job

    async def open(self, job: JobView, *, rank: int = 0, **fields: Any) -> ExecSession:
        """Return a session beside the job's live attempt, or else in a reconstruction."""
        if not 0 <= rank < (job.nodes if job.live else 1):
            raise NotFound(f"job '{job.id}' has no running rank {rank}")
        request = Exec(
            run=job.run,
            job=job.id,
            session=secrets.token_hex(16),
            attempt=AttemptId(job.live + rank),
            debug_run=RunId("") if job.live else new_run_id(),
            who=self._session.who,
            owner=owner(),
            **fields,
        )
        return ExecSession(self._session.transport, request)

    async def run(
        self, session: ExecSession, stdin: AsyncIterator[bytes], on_output: OnOutput
    ) -> Exit:
        """Run the session. A debug run does not outlive it, and explains why it could not start."""
        debug_run = session.request.debug_run
        try:
            end = await session.run(stdin, on_output)
        except BaseException as error:
            if debug_run and isinstance(error, Conflict):
                await self._raise_start_failure(debug_run)
            if debug_run:
                with contextlib.suppress(TitanError):
                    await self._session.write(CancelRun(run=RunId(debug_run)), timeout_s=_CLEANUP_S)
            raise
        if debug_run and not session.started.is_set():
            await self._raise_start_failure(debug_run)
        return end

    async def _raise_start_failure(self, debug_run: RunId) -> None:
        try:
            await self._session.wait_run(debug_run, _CLEANUP_S)
            job, *_ = await self._session.jobs(debug_run)
        except TitanError:
            return
        raise Conflict(
            f"the reconstruction failed: {job.reason or job.state}",
            reason="not_ready",
            hint=f"`titan logs {debug_run}` has the output. To try a failed build by hand, get the "
            "job's files with `titan checkout`, and run `titan run -it -- bash` among them",
        )
