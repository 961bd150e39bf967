"""The waiting stage of a call: wait for its job, and turn the outcome into a value or a `CallFailed`.

Handles wait with `Results.values` and futures by ID with `Results.call`. The futures of an open run share
one watch (`open_runs/results.py`). All of them decode the outcome here.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import aclosing, suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final

import msgspec

from titan.api.calls import CallView, GetCall
from titan.api.jobs import ResultView
from titan.api.transient import RESULT_GONE, StoreResult, unreadable
from titan.api.waits import Wait
from titan.calls.exceptions import read_error
from titan.common.polling import Poll
from titan.common.user_log import warn
from titan.errors import (
    Conflict,
    NotFound,
    TimedOut,
    TitanError,
    TransientResult,
    UserError,
)
from titan.ids import Digest, JobId, RunId, is_digest
from titan.limits import (
    CALL_WAIT_S,
    LIST_PAGE_MAX,
    RESULTS_WATCHED_MAX,
    TRANSIENT_STORE_WAIT_S,
    WAIT_JOBS_MAX,
)
from titan.sdk.call_failed import CallFailed, call_failed
from titan.sdk.caller import (
    owner,
)
from titan.sdk.cluster import Cluster
from titan.sdk.graph.node import Node
from titan.sdk.hints import log_hint
from titan.sdk.task.call_order import current_order
from titan.sdk.task.context import identity, task_attempt
from titan.spec.call_buffers import Readable, has_prefix
from titan.spec.call_marks import PICKLED
from titan.wire.attempt_details import (
    CALL_FILES_DROPPED,
    CALL_FILES_UNKNOWN,
    OUTDATED,
    has_lost_work,
    is_of_call,
    read_call_finding,
)
from titan.wire.messages import WatchRun

if TYPE_CHECKING:
    from titan.sdk.task.waiting import Waiting

_has_warned_of_output = False
_UPSTREAM_MAX: Final = 32
_UPSTREAM_S: Final = 2.0
_STORED_POLL_S: Final = 0.03
_STORE_AGAIN_S: Final = 1.0  # The result may be lost before it is stored.
_ANCESTORS_MAX: Final = 50  # looked at to say why a call was never made
_ENDED: Final = ("COMPLETED", "FAILED", "DEAD", "CANCELLED", "SKIPPED")


class _Call(str):
    """The job of a function that this client does not have."""


class _Found(dict[str, Any]):
    """Results by job id; `keeps_failures`: also those of calls that have none, as `CallFailed`."""

    def __init__(self, *, keeps_failures: bool, skips_transient: bool) -> None:
        super().__init__()
        self.keeps_failures = keeps_failures
        self.skips_transient = skips_transient
        self.failure: CallFailed | None = None  # the first, unless it keeps them


class Results:
    """Reads the outcomes of jobs."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self._run_with_upstream_read = ""

    async def of(self, run: str, job: Any, *, timeout: float | None) -> Any:
        """Wait for one node or job, and return its result."""
        found = await self.values(run, [job], timeout=timeout)
        await self.warn_of_upstream(run, [job])
        return next(iter(found.values()))

    async def end_of(self, run: str, job: str, timeout: float | None) -> ResultView:
        try:
            waiting = await self.cluster.waits.begin(
                Wait(run=RunId(run), jobs=(JobId(job),)), timeout
            )
            async with waiting.lending():
                return await self.until_over(run, job, waiting)
        except TimeoutError:
            pass
        raise TimedOut(f"{job} has not finished after {timeout} s; run {run} continues")

    async def until_over(self, run: str, job: str, waiting: Waiting | None = None) -> ResultView:
        async with aclosing(self._moments(run, [job], waiting)) as moments:
            async for _ in moments:
                (view,) = await self.cluster.result_page(run, [job], stale=False)
                if view.over:
                    _note_read(view)
                    return view
        raise TimedOut(f"run {run} has finished, but its job {job} has not")

    async def values(
        self,
        run: str,
        jobs: Sequence[Any],
        *,
        timeout: float | None,
        keeps_failures: bool = False,
        skips_transient: bool = False,
    ) -> dict[str, Any]:
        wanted = {_job_id(job): job for job in jobs}
        found = _Found(keeps_failures=keeps_failures, skips_transient=skips_transient)
        try:
            waiting = await self.cluster.waits.begin(
                Wait(run=RunId(run), jobs=_last(wanted)), timeout
            )
            moments = self._moments(run, wanted, waiting)
            async with waiting.lending(), aclosing(moments):
                async for told, stale in moments:
                    await self._take_over(run, told, wanted, found)
                    if wanted and found.failure is None and (not told or told[-1].over):
                        await self._collect(run, wanted, found, stale=stale)
                    if found.failure is not None:
                        break
                    if not wanted:
                        return found
                    waiting.narrow(jobs=_last(wanted))
        except TimeoutError:
            if found.failure is None:
                if not wanted:  # the time ended while the watch was closing
                    return found
                late = next(iter(wanted))
                text = f"{late} has no result after {timeout} s; run {run} continues"
                raise TimedOut(text) from None
        if found.failure is not None:  # only here, because it may be a remote `TimeoutError`
            raise found.failure
        raise TimedOut(f"run {run} has finished, but its job {next(iter(wanted))} has not")

    async def _moments(
        self, run: str, wanted: Iterable[str], waiting: Waiting | None
    ) -> AsyncGenerator[tuple[list[ResultView], bool]]:
        """When to look: whenever something has ended. What is told may be read from who told it; of a
        few jobs it comes with the news."""
        few = tuple(map(JobId, wanted))
        # What an earlier attempt has left may run again, which some masters do not know yet.
        is_new = not task_attempt() or identity().number == 1
        results = few if is_new and len(few) <= RESULTS_WATCHED_MAX else ()
        is_few = task_attempt() and len(few) <= LIST_PAGE_MAX  # a task waits for a part of its run
        request = WatchRun(
            run=RunId(run), jobs=False, results=results, only=few if is_few else None
        )
        async with aclosing(self.cluster.changes(request)) as changes:
            async for view, _, told in changes:
                log_hint(view)
                if any(state in view.jobs for state in _ENDED):
                    yield told, is_new
                if waiting is not None:
                    waiting.has_looked()
        yield [], False

    async def _collect(
        self, run: str, wanted: dict[str, Any], found: _Found, *, stale: bool
    ) -> None:
        """Take over the results that are there. Those not there yet stay wanted."""
        async with aclosing(self.cluster.result_pages(run, list(wanted), stale=stale)) as pages:
            async for page in pages:
                await self._take_over(run, page, wanted, found)
                if found.failure is not None or (page and not page[-1].over):
                    return  # a run goes roughly in order: the rest is asked when more has happened

    async def _take_over(
        self,
        run: str,
        views: Iterable[ResultView],
        wanted: dict[str, Any],
        found: _Found,
    ) -> None:
        for view in views:
            if view.over and view.id in wanted:
                _note_read(view)
                if view.finding and task_attempt():
                    self._warn_of_files(run, view)
                if view.state != "COMPLETED":
                    failed = await self.failure(run, view, wanted[view.id])
                    if not found.keeps_failures:
                        found.failure = failed
                        return
                    del wanted[view.id]
                    found[view.id] = failed
                    continue
                job = wanted[view.id]
                if view.has_log and isinstance(job, Node) and not task_attempt():
                    self.warn_of_output(run, [view])
                if not (view.transient and view.blob is not None and found.skips_transient):
                    found[view.id] = await self.value(run, view, job)
                del wanted[view.id]  # Only now, since the time may end during the download.

    async def call(self, query: GetCall, *, wait_s: float = 0) -> CallView:
        """Return a call's state. The master waits for its end for up to `wait_s`, or less."""
        wait_s = max(min(wait_s, CALL_WAIT_S), 0)
        query = msgspec.structs.replace(query, wait_ms=math.ceil(wait_s * 1000))
        return await self.cluster.read(query, CallView, wait_s=wait_s)

    async def failure(self, run: str, view: ResultView, job: Any) -> CallFailed:
        reason = await self._reason(run, view) if view.state == "SKIPPED" else view.reason
        unpickles = isinstance(job, Node) and job.task.is_pickled
        raised = view.raised
        if raised and (remote := read_error(raised)) is not None and is_digest(remote.blob):
            with suppress(TitanError):  # it has expired, and the missing parts are named
                raised = await self.cluster.fetch(Digest(remote.blob))
        return call_failed(view.id, view.state, reason, run, raised=raised, unpickles=unpickles)

    async def _reason(self, run: str, view: ResultView) -> str:
        """Why a job has no result; of one that was never tried also why the first before it failed."""
        job = await self.cluster.job(view.id, run)
        for _ in range(_ANCESTORS_MAX):
            if job.state != "SKIPPED":
                break
            parents = [
                await self.cluster.job(parent, run) for parent in job.parents[:_ANCESTORS_MAX]
            ]
            failed = [one for one in parents if one.ended_ms and one.state != "COMPLETED"]
            if not failed:
                return view.reason  # its own condition
            job = min(failed, key=lambda one: one.ended_ms)
        if job.id == view.id or not job.reason:
            return view.reason
        return f"{view.reason}; first {job.id} was {job.state}: {job.reason}"

    async def content(self, run: str, view: ResultView) -> bytes | bytearray:
        if view.instances:
            return await self._collected(run, view)
        if view.has_future:
            view = await self._stored(run, view)
        if view.blob is None:
            return view.output
        if view.transient:
            raise unreadable(view.id)
        return await self.cluster.fetch_value(view.blob)

    async def _collected(self, run: str, view: ResultView) -> bytes:
        """Return a fan-out's output from its instances. A transient one stays a reference."""
        from titan.calls.plain_outputs import item_json

        names = [f"{view.id}.{place}" for place in range(view.instances)]
        parts = []
        for one in await self.cluster.result_views(run, names):
            data = one.output if one.transient else bytes(await self.content(run, one))
            parts.append(item_json(data, job=one.id))
        return b"[" + b",".join(parts) + b"]"

    async def _stored(self, run: str, view: ResultView) -> ResultView:
        """Have a future's transient result stored, and wait for that. A lost one is recomputed."""
        store = StoreResult(run=RunId(run), job=view.id)
        poll, ask_at_s = Poll(_STORED_POLL_S, timeout_s=TRANSIENT_STORE_WAIT_S), 0.0
        while True:
            (view,) = await self.cluster.result_page(run, [view.id], stale=False)
            if not view.over:
                waiting = self.cluster.waits.unrecorded(Wait(run=store.run, jobs=(view.id,)))
                async with waiting.lending():  # The recomputation may need this task's slot.
                    view = await self.until_over(run, view.id)
                poll, ask_at_s = Poll(_STORED_POLL_S, timeout_s=TRANSIENT_STORE_WAIT_S), 0.0
            if view.state != "COMPLETED":
                raise await self.failure(run, view, view.id)
            if not view.has_future:
                return view
            if time.monotonic() >= ask_at_s:
                await self._ask_to_store(store)
                ask_at_s = time.monotonic() + _STORE_AGAIN_S
            if not await poll.again():
                raise TimedOut(f"the transient result of {view.id} could not be stored in time")

    async def _ask_to_store(self, command: StoreResult) -> None:
        try:
            await self.cluster.write(command)
        except NotFound:
            why = f"the transient result of '{command.job}' is gone, and its run is archived"
            raise TransientResult(why) from None
        except Conflict as error:
            if error.reason != RESULT_GONE:
                raise
            raise TransientResult(str(error)) from None

    async def value(self, run: str, view: ResultView, job: Any) -> Any:
        """What a job that has completed has put out."""
        from titan.calls.arrival import unannotated

        self.warn_of_findings(view)
        data = await self.content(run, view)
        if isinstance(job, Node):
            return job.task.typed_result(data, view.notes)
        if data.startswith(PICKLED):
            return await self.unpickled(data, run=run, job=view.id)
        if isinstance(job, _Call):
            return without_task(data, view.notes, where=f"the result of {view.id}", unpickles=False)
        return unannotated(data, view.notes, where=f"the result of {view.id}")

    async def unpickled(self, data: Readable, *, run: str, job: JobId) -> Any:
        """Return a pickled result as far as this client may load it. Raises `UserError`."""
        is_own = await self.may_unpickle(run, job)
        return without_task(data, b"", where=f"the result of {job}", unpickles=is_own)

    async def may_unpickle(self, run: str, job: JobId) -> bool:
        """Ask this after reading the data, because another user may edit the job at any time."""
        if self.cluster.unpickles:
            with suppress(NotFound):  # The job is no call.
                return await self.is_own(await self.call(GetCall(run=RunId(run), job=job)))
        return False

    async def is_own(self, call: CallView) -> bool:
        """Return whether only this client's user has chosen the call's code."""
        if (user := await self.cluster.user()) is None:
            return call.author == owner() or bool(
                self.cluster.attempt
                and call.author == (await self.cluster.run(identity().run)).owner
            )
        return call.author == user

    async def warn_of_upstream(self, run: str, jobs: Sequence[Any]) -> None:
        """A caller may read only the end of its pipeline. This costs one request for each such run."""
        has_warned = "dropped" in self.cluster.warned
        if has_warned or run == self._run_with_upstream_read:
            return
        if upstream := _upstream(jobs):
            self._run_with_upstream_read = run
            with suppress(TitanError, TimeoutError):  # the result matters more
                async with asyncio.timeout(_UPSTREAM_S):
                    for view in await self.cluster.result_page(run, upstream, stale=False):
                        self.warn_of_findings(view)

    def _warn_of_dropped(self, view: ResultView) -> None:
        if CALL_FILES_DROPPED in view.finding and "dropped" not in self.cluster.warned:
            self.cluster.warned.add("dropped")
            advice = (
                "To keep a file, write it inside the project, declare it with "
                "@task(artifacts={'out': ['NAME']}) and fetch it with client.artifacts.download(run)"
            )
            warn(
                "worker_files",
                f"call {view.id}: {view.reason}. {advice}. Other calls may do the same. "
                "Put scratch files in $TMPDIR",
                once=False,
            )

    def _warn_of_files(self, run: str, view: ResultView) -> None:
        """Once for each client: a task may have thousands of such calls."""
        is_known = is_of_call(view.finding) and view.finding[0] != CALL_FILES_UNKNOWN
        if is_known and "files" not in self.cluster.warned:
            self.cluster.warned.add("files")
            warn(
                "worker_files",
                f"call {view.id} changed files in its own copy of the project, not in this task's: "
                f"{read_call_finding(view.finding)[1]}. Return their contents, or fetch them with "
                f"client.artifacts.download({str(run)!r}, {view.id!r})",
                once=False,
            )

    def warn_of_output(self, run: str, views: Iterable[ResultView]) -> None:
        """A process pool would show it, but the output of these calls stays in their logs."""
        global _has_warned_of_output
        with_log = (one for one in views if one.has_log and one.state == "COMPLETED")
        printing = (one.id for one in with_log if not has_lost_work(one.reason))  # Titan logs that
        if not _has_warned_of_output and (job := next(printing, "")):
            _has_warned_of_output = True
            warn(
                "hidden_output",
                f"what calls print is not shown here; see `titan logs {run} {job}`, or use task.submit",
                once=False,
            )

    def warn_of_findings(self, view: ResultView) -> None:
        if OUTDATED in view.reason:
            warn("call_finding", f"call {view.id}: {view.reason}", once=False)
        self._warn_of_dropped(view)


def without_task(data: Readable, notes: bytes, *, where: str, unpickles: bool) -> Any:
    """Decode a value for a reader that does not have its task. Raises `UserError` or `TypeError`.

    Unpickling runs code of the call's author, so without `unpickles` a pickle must be plain data.
    """
    from titan.calls.arrival import received
    from titan.calls.pickles import load_plain, load_result
    from titan.sdk.user_code.projects import modules_here

    if not has_prefix(data, PICKLED):
        return received(data, notes, None, where=where)
    if unpickles:
        return load_result(data, modules=modules_here())
    try:
        return load_plain(bytes(data))
    except ValueError as error:
        raise UserError(
            f"{where} is pickled, and {error}",
            hint="return plain data; a client unpickles only calls that its own user alone has "
            "submitted and changed, and tasks that it has saved with pipelines.set",
        ) from None


def _upstream(jobs: Sequence[Any]) -> list[str]:
    """The nearest calls that these nodes depend on, without themselves."""
    nodes = [one for one in jobs if isinstance(one, Node) and one.parents]
    seen, found = set(map(_job_id, jobs)) if nodes else set(), list[str]()
    for node in nodes:  # it grows
        for parent in node.parents:
            if parent.id not in seen:
                seen.add(parent.id)
                nodes.append(parent)
                found.append(parent.id)
                if len(found) == _UPSTREAM_MAX:
                    return found
    return found


def _last(wanted: dict[str, Any]) -> tuple[JobId, ...]:
    """Those that stand for all: a run goes roughly in order."""
    return tuple(map(JobId, islice(reversed(wanted), WAIT_JOBS_MAX)))


def _note_read(view: ResultView) -> None:
    if (order := current_order()) is not None:
        order.note_ended(view.id, view.state, is_asked=True)


def _job_id(job: Any) -> str:
    return job.id if isinstance(job, Node) else str(job)
