"""Running commands in jobs."""

from __future__ import annotations

import asyncio
import contextlib
import os
import secrets
from collections.abc import AsyncIterator, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from titan.api.jobs import JobView
from titan.api.operations import Operations
from titan.errors import Conflict, LimitExceeded, NotFound, TimedOut, TitanError, UserError
from titan.ids import AttemptId, RunId, new_run_id
from titan.limits import EXEC_OUTPUT_BYTES_MAX, MIB
from titan.sdk.caller import owner
from titan.sdk.exec_session import ExecSession, OnOutput
from titan.sdk.views import ViewsApi
from titan.spec.durations import Duration, seconds_of
from titan.spec.version_gates import Since
from titan.wire.exec_stream import Exit, Kind
from titan.wire.messages.exec import Exec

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


class ExecApi(ViewsApi):
    """Commands in jobs."""

    async def exec(
        self,
        job_id: object,
        command: str | Sequence[str | bytes],
        run: object | None = None,
        *,
        stdin: str | bytes = b"",
        env: Mapping[str, str] | None = None,
        timeout: Duration | None = None,
        rank: int = 0,
        reconstruct: bool = False,
    ) -> ExecResult:
        """Runs a command in a job, with its files, environment, isolation and user.

        - `command`: a shell command line, or a list of arguments.
        - `run`: defaults to the newest run that has the job.
        - `timeout`: seconds after which the command is killed and `timed_out` is set. It also limits
          the wait for a pending job, which raises `TimedOut`.
        - `rank`: selects a node of a multi-node job.
        - `reconstruct`: if the job has finished, runs the command in a new reconstruction of it
          instead of raising `Conflict`.

        Files and background processes stay until the job ends. The command runs at most once and
        continues through a failover. Raises `LimitExceeded` if it prints more than 64 MiB.
        """
        timeout = seconds_of(timeout)
        if not command:
            raise UserError("the command is empty")
        try:
            async with asyncio.timeout(timeout):
                job = await self._started_job(await self.get_job(str(job_id), run))
        except TimeoutError:
            raise TimedOut(f"job {job_id} has not started after {timeout} s") from None
        if not job.live and not reconstruct:
            raise Conflict(
                f"job '{job.id}' of run {job.run} is {job.state}",
                hint="pass reconstruct=True to run the command in a reconstruction of it",
                reason="already_over",
            )
        words = ("-c", command) if isinstance(command, str) else command
        session = await self._exec_session(
            job,
            rank=rank,
            argv=tuple(map(os.fsencode, words)),
            is_shell=isinstance(command, str),
            env=dict(env or {}),
            timeout_ms=0 if timeout is None else max(1, round(timeout * 1000)),
        )
        output = {Kind.STDOUT: bytearray(), Kind.STDERR: bytearray()}

        async def collect(kind: Kind, data: bytes) -> None:
            output[kind] += data
            if sum(map(len, output.values())) > EXEC_OUTPUT_BYTES_MAX:
                raise LimitExceeded(
                    f"the command printed more than {EXEC_OUTPUT_BYTES_MAX // MIB} MiB and was killed",
                    hint="redirect its output to a file",
                )

        end = await self._run_session(session, _once(os.fsencode(stdin)), collect)
        stdout, stderr = map(bytes, output.values())
        return ExecResult(end.code, stdout, stderr, end.timed_out, end.reason, job.attempts)

    async def _started_job(self, job: JobView) -> JobView:
        """Return the job once it runs or has finished."""
        if job.live or job.ended_ms:
            return job
        async for change in self.watch_run(job.run):
            job = next((one for one in change.jobs if one.id == job.id), job)
            if job.live or job.ended_ms:
                break
        return job

    async def _exec_session(self, job: JobView, *, rank: int = 0, **fields: Any) -> ExecSession:
        """Return a session beside the job's live attempt, or else in a reconstruction."""
        if not 0 <= rank < (job.nodes if job.live else 1):
            raise NotFound(f"job '{job.id}' has no running rank {rank}")
        await self._need_version(Since.EXEC, what="exec")
        request = Exec(
            run=job.run,
            job=job.id,
            session=secrets.token_hex(16),
            attempt=AttemptId(job.live + rank),
            debug_run=RunId("") if job.live else new_run_id(),
            who=self._who,
            owner=owner(),
            **fields,
        )
        return ExecSession(self._transport, request)

    async def _run_session(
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
                    write = partial(self._write, timeout_s=_CLEANUP_S)
                    await Operations(write, recordable=self._recordable, by="").cancel(debug_run)
            raise
        if debug_run and not session.started.is_set():
            await self._raise_start_failure(debug_run)
        return end

    async def _raise_start_failure(self, debug_run: RunId) -> None:
        try:
            await self.wait(debug_run, _CLEANUP_S)
            job, *_ = await self.list_jobs(debug_run)
        except TitanError:
            return
        raise Conflict(
            f"the reconstruction failed: {job.reason or job.state}",
            reason="not_ready",
            hint=f"`titan logs {debug_run}` has the output. To try a failed build by hand, get the "
            "job's files with `titan checkout`, and run `titan run -it -- bash` among them",
        )


async def _once(data: bytes) -> AsyncIterator[bytes]:
    yield data
