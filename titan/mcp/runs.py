"""Tools that look at runs: which there are, why one failed, what a job has written, how one ends."""

from __future__ import annotations

import asyncio
import time
from typing import TYPE_CHECKING, Final

from mcp.server.mcpserver import Context

from titan.api.attempts import begun
from titan.api.fanouts import (
    FAILED,
    FanOut,
    failures,
    finished_of,
    folded,
    items_of,
    urgency,
    with_item,
)
from titan.api.origins import date_words, given_words, origin_words
from titan.errors import NotFound, UserError
from titan.mcp import answers
from titan.mcp.service import Tools, tool
from titan.sdk.logs import lines_of

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.api.runs import RunView

_FAILURES_MAX: Final = 5
_WAIT_S_MAX: Final = 3600.0
_RUNS_MAX: Final = 50
_PARAMETERS_CHARS_MAX: Final = 2000


class RunTools(Tools):
    """All of them; none changes anything."""

    @tool
    async def find_runs(
        self,
        name: str = "",
        state: str = "",
        label: str = "",
        hours: float = 0,
        limit: int = 20,
        *,
        param: str = "",
        origin: str = "",
        dates: str = "",
        pipeline: str = "",
        since: str = "",
        until: str = "",
    ) -> str:
        """List runs, newest first.

        Filter by exact `pipeline` (or `name`), `state` (such as FAILED or RUNNING), `label`
        (key=value), `param` (name=value), `dates` (2026-12-01 or FIRST..LAST), or `origin`: manual,
        schedule, backfill, trigger, parent, task or rerun, optionally with :NAME. The start time is
        within the last `hours`, or from `since` until before `until`: ages such as 30d, dates or ISO
        timestamps. At most 50 runs are listed.
        """
        if name and pipeline and name != pipeline:
            raise UserError("name and pipeline are the same filter", hint="give one of them")
        if hours and since:
            raise UserError("hours and since are the same filter", hint="give one of them")
        wanted = min(max(1, limit), _RUNS_MAX)
        labels = [label] if label else []
        found = await self.client.runs.list(
            wanted,
            pipeline=pipeline or name,
            state=state.upper(),
            labels=labels,
            parameters=[param] if param else [],
            origin=origin,
            dates=dates or None,
            since=max(1.0, time.time() - hours * 3600) if hours else since or None,
            until=until or None,
        )
        more = "Filter by pipeline, state, label, param, since or until."
        rows = [_run_line(run) for run in found]
        rows += [f"There may be older runs. {more}"] * (len(found) == wanted)
        return answers.shortened(rows, more=more) if rows else "no matching runs"

    @tool
    async def show_run(self, run: str, group: str = "", item: str = "") -> str:
        """Show a run, its parameters and its jobs, with failed, running and waiting jobs first.

        A foreach or a large map is one group with counts. `group` lists its items, and `item`
        selects items whose name contains that text.
        """
        view, jobs = await asyncio.gather(self.client.runs.get(run), self.client._session.jobs(run))
        rows = items_of(jobs, group=group, text=item) if group or item else folded(jobs)
        ordered = sorted(rows, key=lambda row: urgency(row.state))
        lines = [
            _run_line(view),
            *([f"description: {view.description}"] if view.description else []),
        ]
        lines += [line for row in ordered for line in _row_lines(row)]
        return answers.shortened(lines, more="Use get_job_status for a single job.")

    @tool
    async def why_did_it_fail(self, run: str) -> str:
        """Explain a failed run: the jobs that caused it, their reasons and log excerpts."""
        view = await self.client.runs.get(run)
        jobs = await self.client._session.jobs(run)
        failed = [job for job in failures(jobs) if begun(job)]
        others = [job for job in failures(jobs) if not begun(job)]
        parts = [_run_line(view)]
        parts += await asyncio.gather(*map(self._failure, failed[:_FAILURES_MAX]))
        parts += [_job_line(job) for job in others[:_FAILURES_MAX]]
        if len(failed) > _FAILURES_MAX:
            names = ", ".join(map(with_item, failed[_FAILURES_MAX:][:_RUNS_MAX]))
            parts.append(f"{len(failed) - _FAILURES_MAX} more jobs failed: {names}")
        if not failed and not others:
            parts.append("none of its jobs has failed")
        return answers.shortened(parts, more="read_log shows the log of one job.")

    async def _failure(self, job: JobView) -> str:
        try:
            found = answers.around_error(lines_of(await self.client.jobs.logs(job.id, run=job.run)))
        except NotFound as error:  # expired, or lost with its worker
            return f"{_job_line(job)}\nits log cannot be read: {error}"
        told = f"its log, lines {found.start} to {found.start + len(found.lines) - 1} of {found.total}:"
        return f"{_job_line(job)}\n" + (f"{told}\n{found}" if found.total else "its log is empty")

    @tool
    async def read_log(
        self, job: str, run: str = "", first_line: int = -100, lines: int = 100, text: str = ""
    ) -> str:
        """Read `lines` lines of a job's log from `first_line`; negative counts from the end.

        `text` selects lines that contain it. `run` defaults to the latest run with that job.
        """
        pieces = self.client.jobs.log_bytes(job, run=run or None, grep=text or None)
        found = await answers.part_of(pieces, first=first_line, size=max(1, lines))
        if not found.lines:
            return "no matching lines" if found.total else "the log is empty"
        head = f"lines {found.start} to {found.start + len(found.lines) - 1} of {found.total}"
        rows = [head, *str(found).split("\n")]
        return answers.shortened(
            rows, more="Request fewer lines, starting from the last one shown."
        )

    @tool
    async def wait_for_run(self, run: str, context: Context, timeout_s: float = 300) -> str:
        """Wait for a run to finish, reporting progress, and return its result.

        If the wait times out, the run continues; call this tool again.
        """
        try:
            async with asyncio.timeout(min(timeout_s, _WAIT_S_MAX)):
                async for change in self.client.runs.watch(run, jobs=False):
                    done, count = finished_of(change.run)
                    await context.report_progress(done, count, f"{done} of {count} jobs have ended")
        except TimeoutError:
            pass  # it goes on, and the answer says so
        return _run_line(await self.client.runs.get(run))


def _run_line(run: RunView) -> str:
    jobs = ", ".join(f"{many} {state}" for state, many in (run.counts or run.jobs).items())
    jobs += f" (tolerated failures: {run.tolerated})" if run.tolerated else ""
    jobs += f" (marked by people: {run.marked})" if run.marked else ""
    ended = f"ended {answers.ago(run.ended_ms)}" if run.over else "in progress"
    began = answers.ago(run.created_ms)
    state = run.state + ", outdated" * bool(run.dependency and run.dependency.is_outdated)
    head = f"run {run.id} {run.name!r} {state}: started {began}, {ended}; jobs: {jobs}"
    head += f"; {run.dependency.text}" if run.dependency else ""
    head += f"; {run.not_counted}" if run.not_counted else ""
    head += "; its logs and files have expired" if run.files_expired else ""
    given = given_words(run)
    if len(given) > _PARAMETERS_CHARS_MAX:
        given = f"{given[:_PARAMETERS_CHARS_MAX]}…"
    dated = run.date and f"for {date_words(run)}"
    return "; ".join(
        filter(None, (head, dated, origin_words(run), given and f"parameters: {given}"))
    )


def _row_lines(row: JobView | FanOut) -> list[str]:
    if not isinstance(row, FanOut):
        return [_job_line(row)]
    counts = ", ".join(f"{many} {state}" for state, many in row.counts.items())
    failed = [item for item in row.items[:_FAILURES_MAX] if item.state in FAILED]
    failed += [item for item in row.items if item.mark][:_FAILURES_MAX]
    return [f"group {row.id} {row.state}; items: {counts}", *map(_job_line, failed)]


def _job_line(job: JobView) -> str:
    parts = [f"job {with_item(job)} {job.state}"]
    if job.tolerated:
        parts.append("tolerated by allow_failure")
    if job.reason:
        parts.append(job.reason)
    is_the_reason = job.reason and job.history and not job.history[-1].cause
    if job.exit_code and (job.exit_code > 128 or not is_the_reason):
        parts.append(f"exit code {job.exit_code}")
    if begun(job) > 1:
        parts.append(f"{begun(job)} attempts")
    if job.parents:
        parts.append(f"after {', '.join(job.parents[:10])}")
    return "; ".join(parts)
