"""Functions as jobs: starting graphs of calls, and getting results as values."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import re
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Mapping, Sequence
from contextlib import aclosing, closing, suppress
from itertools import islice
from typing import TYPE_CHECKING, Any, Final, Generic, ParamSpec, TypeVar, cast

import msgspec

from titan.api.jobs import GetResults, ResultView
from titan.api.pipeline_commands import run_command
from titan.api.states import CHILD_KILLED, SETUP_KILLED
from titan.api.submission import addition
from titan.api.transient import unreadable
from titan.api.waits import Wait
from titan.calls.exceptions import read_error
from titan.common.progress import QUIET_S, CallProgress, has_terminal
from titan.common.user_log import warn
from titan.errors import Conflict, ConnectionLost, InvalidSpec, TimedOut, TitanError, UserError
from titan.ids import Digest, JobId, RunId, is_digest, new_run_id
from titan.limits import (
    BLOB_LEASE_MS_MIN,
    CALLS_AWAITED_MAX,
    LIST_PAGE_MAX,
    PROJECT_PACK_TRIES_MAX,
    RESULTS_WATCHED_MAX,
    WAIT_JOBS_MAX,
)
from titan.project.bundle import Bundle
from titan.sdk.budgets import Budget, budget_of
from titan.sdk.call_failed import CallFailed as CallFailed  # noqa: PLC0414 - released programs import it here
from titan.sdk.call_failed import call_failed
from titan.sdk.caller import date_of, description_of, execution, labels_of, owner, several
from titan.sdk.graph.node import Node, as_argument, placing
from titan.sdk.graph.pipeline import Pipeline, call_graph
from titan.sdk.graph.project_layout import ProjectLayout, layout_for, settle_in
from titan.sdk.graph.task import Task, opened
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.hints import log_hint
from titan.sdk.runs import RunsApi, checked, without_task
from titan.sdk.streams import items_of
from titan.sdk.task.call_order import current_order, send_with_history
from titan.sdk.task.context import attempt_id, identity
from titan.sdk.task.folder import changed_project
from titan.sdk.transport.thread_loop import if_interrupted
from titan.sdk.user_code import main_guard
from titan.sdk.user_code.projects import bundle_here, script_of
from titan.sdk.values import ValuesApi
from titan.spec.call_marks import PICKLED
from titan.spec.dates import Day
from titan.spec.durations import Duration, seconds_of
from titan.spec.isolation import needs_provisioning
from titan.spec.model import JobSpec, PipelineSpec
from titan.spec.version_gates import Since
from titan.wire.attempt_details import (
    CALL_FILES_DROPPED,
    CALL_FILES_UNKNOWN,
    LEFT_FINALIZERS,
    OUTDATED,
    SLOW_STARTS,
    has_lost_work,
    is_of_call,
    read_call_finding,
)
from titan.wire.messages import Read, ReadDone

if TYPE_CHECKING:
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.futures.future import TaskFuture
    from titan.sdk.graph.moments import Moment
    from titan.sdk.sync_client import TitanClient
    from titan.sdk.task.waiting import Waiting

P = ParamSpec("P")
R = TypeVar("R")
H = TypeVar("H")
_has_warned_of_output = False


_UPSTREAM_MAX: Final = 32
_UPSTREAM_S: Final = 2.0
_ANCESTORS_MAX: Final = 50  # looked at to say why a call was never made
_CHILD: Final = re.compile(r"\.[0-9a-f]{12}(?:-[0-9]+)?(?=\.|$)")  # see `child_id`
_ENDED: Final = ("COMPLETED", "FAILED", "DEAD", "CANCELLED", "SKIPPED")


class AsyncCallHandle(AsyncRunHandle, Generic[R]):
    """A handle to a submitted call. It prints as its run id."""

    def __init__(self, client: AsyncClient, run_id: str, node: Node[R]) -> None:
        super().__init__(client, run_id)
        self.node = node

    def __reduce__(self) -> Any:
        if placing.get() is None:
            raise TypeError("a call's handle can be an argument only of task.submit or task.map")
        return as_argument(self)

    async def result(self, node: Any = None, timeout: Duration | None = None) -> Any:
        """Waits for the call and returns its result.

        Raises `CallFailed` if the call finishes without a result, and `TimedOut` after `timeout`
        seconds.
        """
        return await super().result(self.node if node is None else node, timeout)

    async def cancel(self) -> None:
        """Cancels the call and the calls it submitted; if it was made outside a task, its whole run."""
        is_child = attempt_id(os.environ) and identity().run == self.id
        await (self._client.cancel(self.node.id, self.id) if is_child else super().cancel())

    def stream(self, timeout: Duration | None = None) -> AsyncIterator[Any]:
        """Yields the items of a generator task as it produces them. See `AsyncClient.stream`."""
        timeout = seconds_of(timeout)
        return self._client.stream(self.id, self.node, timeout)

    async def done(self) -> bool:
        """Returns whether the call has finished, successfully or not."""
        return (await self._client.get_job(self.node.id, self.id)).state in _ENDED


class _Call(str):
    """The job of a function that this client does not have."""


class _Found(dict[str, Any]):
    """Results by job id; `keeps_failures`: also those of calls that have none, as `CallFailed`."""

    def __init__(self, *, keeps_failures: bool, skips_transient: bool) -> None:
        super().__init__()
        self.keeps_failures = keeps_failures
        self.skips_transient = skips_transient
        self.failure: CallFailed | None = None  # the first, unless it keeps them


class CallsApi(RunsApi, ValuesApi):
    """Calls of a client."""

    _uploads_checked_s = 0.0

    async def submit(
        self, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncCallHandle[R]:
        """Submits one call of a task as a new run and returns its handle.

        Inside a task, the call joins that task's run. Raises `TypeError` if an argument does not
        match the signature or cannot be serialized.
        """
        graph, node = call_graph(task, args, kwargs, snapshots=self._snapshots)
        handle = await self.submit_pipeline(graph)
        return AsyncCallHandle(cast("AsyncClient", self), handle.id, node)

    def future(self, call_id: str, /) -> TaskFuture[Any]:
        """Returns the future of the call with this `TaskFuture.id`, also if its run is archived.

        This does not contact the cluster. Using the future raises `NotFound` for an unknown ID, and
        `Expired` for a call that retention has deleted. Values are unpickled only if this client's user
        has submitted the call and nobody else has changed it. Otherwise they must be plain data.
        """
        return self._for_futures.future(call_id)

    @functools.cached_property
    def _for_futures(self) -> TitanClient:
        """A future also has blocking methods, so it needs a client outside of this event loop.

        That client closes itself once this one and all its futures are gone.
        """
        from titan.sdk.sync_client import TitanClient

        own = self._transport
        return TitanClient(
            own._masters, deadline=own.deadline_s, who=self._who, namespace=own.namespace
        )

    async def map(
        self,
        task: Task[..., R],
        *iterables: Iterable[Any],
        timeout: Duration | None = None,
        return_exceptions: bool = False,
        progress: bool = True,
        idempotency_key: str | None = None,
    ) -> list[R]:
        """Calls a task in parallel over the iterables, like the built-in `map`, as one run.

        Returns the results in input order. Raises `CallFailed` for the first call without a result;
        the other calls in its `run` continue. Raises `TimedOut` after `timeout` seconds.

        With `return_exceptions`, waits for all calls and returns a `CallFailed` in place of each
        missing result. `progress` shows a bar if standard error is a terminal. `idempotency_key` is
        as in `submit_dag`.
        """
        timeout = seconds_of(timeout)
        known, first, named = opened(task, (), {})
        graph = Pipeline(known.job_name)
        rows = zip(*iterables, strict=False)
        is_lazy = not all(type(one) in (list, tuple, range) for one in iterables)
        nodes = graph.add_each(known, ((*first, *args) for args in rows), named, is_lazy=is_lazy)
        if not nodes:
            return []
        handle = await self.submit_pipeline(graph, idempotency_key=idempotency_key)
        is_shown = progress and not self._attempt and has_terminal()
        bar = self._beside(self._show(handle.id, len(nodes)), name="progress") if is_shown else None
        note = f"run {handle} is still running; to cancel it: titan cancel {handle}"
        try:
            with if_interrupted(note):
                found = await self._results(
                    handle.id, nodes, timeout=timeout, keeps_failures=return_exceptions
                )
        finally:
            if bar is not None:
                bar.cancel()
                await asyncio.wait([bar])
        return [found[node.id] for node in nodes]

    async def _show(self, run: str, total: int) -> None:
        """Draws the bar until it is cancelled."""
        with closing(CallProgress(run, total=total)) as bar, suppress(TitanError):
            while True:
                await asyncio.sleep(QUIET_S / 2)
                counts = (await self.get_run(run)).jobs
                finished = sum(counts.get(state, 0) for state in _ENDED)
                bar.update(finished, failed=finished - counts.get("COMPLETED", 0))

    async def as_completed(
        self, calls: Iterable[H], timeout: Duration | None = None
    ) -> AsyncIterator[H]:
        """Yields the handles from `submit` as their calls finish, successfully or not.

        Watches the first 1,000 unfinished calls at a time. Raises `TimedOut` if calls are unfinished
        `timeout` seconds after the iteration began; they continue.
        """
        timeout = seconds_of(timeout)
        handles: list[Any] = list({id(one): one for one in calls}.values())
        finished: asyncio.Queue[Any] = asyncio.Queue()  # holds each handle at most once
        unwatched = iter(handles)

        async def watch() -> None:
            try:
                for handle in unwatched:
                    await self._until_over(handle.id, handle.node.id)
                    finished.put_nowait(handle)
            except Exception as error:
                finished.put_nowait(error)

        count = min(len(handles), CALLS_AWAITED_MAX)
        watchers = [self._beside(watch(), name="as_completed") for _ in range(count)]
        deadline_s = None if timeout is None else asyncio.get_running_loop().time() + timeout
        try:
            for left in range(len(handles), 0, -1):
                if finished.empty():
                    waiting = self._waits.unrecorded(Wait(run=RunId(handles[0].id)))
                    try:
                        async with waiting.lending(), asyncio.timeout_at(deadline_s):
                            found = await finished.get()
                    except TimeoutError:
                        raise TimedOut(f"{left} calls are unfinished after {timeout} s") from None
                else:
                    found = finished.get_nowait()
                if isinstance(found, Exception):
                    raise found
                yield found
        finally:
            for watcher in watchers:
                watcher.cancel()
            await asyncio.gather(*watchers, return_exceptions=True)

    async def stream(
        self, run: object, node: Any, timeout: Duration | None = None
    ) -> AsyncIterator[Any]:
        """Yields the items of a generator task's node as it produces them, each once and in order.

        With a job id in place of the node, items are plain data, or unpickled as in `future`.

        A retry starts the generator again. Items already delivered are skipped if it repeats them;
        otherwise this raises `Conflict` (`stream_changed`). Raises `CallFailed` after the items that
        came before a failure, and `TimedOut` after `timeout` seconds without an item.
        """
        timeout = seconds_of(timeout)
        async with aclosing(items_of(self, str(run), node, timeout=timeout)) as items:
            async for item in items:
                if (order := current_order()) is not None:  # an item is a part of its outcome
                    order.note_ended(_job_id(node), "COMPLETED", is_asked=True)
                yield item

    async def submit_pipeline(
        self,
        graph: Pipeline,
        *,
        labels: Mapping[str, str] | None = None,
        budget: Budget | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits a `Pipeline` and returns the run's handle.

        Inside a task, the jobs join that task's run, and none of the options is allowed. See
        `submit_dag` for them.
        """
        tags = labels_of(labels)
        _check_guard(graph)
        if tags and attempt_id(os.environ):
            raise UserError(
                "labels: the jobs would join this task's own run, whose labels do not change",
                hint="label the run when it is submitted",
            )
        if budget is not None and attempt_id(os.environ):
            raise UserError(
                "budget: the jobs would join this task's own run and use its budget",
                hint="give the run a budget when it is submitted",
            )
        if no_cache and attempt_id(os.environ):
            raise UserError(
                "no_cache applies to a whole run, and these jobs would join this task's run",
                hint="use task.options(cache=0)",
            )
        if date is not None and attempt_id(os.environ):
            raise UserError("date: the jobs would join this task's own run and have its date")
        key = graph.idempotency_key(idempotency_key)
        if key is not None and attempt_id(os.environ):
            raise UserError(
                "idempotency_key names a whole run, and these jobs would join this task's run",
                hint="leave it out: a retried task already reuses its calls",
            )
        if (order := current_order()) is not None:
            await order.name_graph(self, graph)
        is_in_task = bool(attempt_id(os.environ))
        specs, bundle, times = await self._store_graph(graph, open_world=is_in_task)
        specs = await self._of_program(specs, execution())
        if is_in_task:
            return await self._add_children(graph, specs, bundle)
        declared = PipelineSpec(
            name=graph.name,
            jobs=specs,
            labels=tags,
            budget=budget_of(budget),
            description=description_of(graph.description),
        )
        command = run_command(
            declared,
            run=new_run_id(),
            bundle=bundle,
            bundle_times=times,
            no_cache=no_cache,
            date=date_of(date),
            owner=owner(),
        )
        with if_interrupted(f"{'the run' if key else f'run {command.run}'} may have started"):
            started = await self._submit(command, key=key)
        return self._handle(started.id, graph)

    async def _store_graph(
        self, graph: Pipeline, *, open_world: bool = False
    ) -> tuple[tuple[JobSpec, ...], Digest, Digest]:
        """Upload what the graph needs. Returns its jobs, its project and the times of its files."""
        layout = layout_for(
            graph.roots(), graph.project, needs_project=any(map(needs_provisioning, graph.specs()))
        )
        settle_in(layout, graph, is_given=graph.project is not None)
        specs = checked(graph.name, graph.specs(), open_world=open_world)
        bundle, times = await self._bundle_of(layout)
        if graph.moments():
            specs = await self._with_moments(specs, graph.moments(), latest=bundle)
        await self._store_arguments([graph])
        return await self._readable(specs, bundle=bundle), bundle, times

    async def _store_arguments(self, graphs: Sequence[Pipeline]) -> None:
        """Upload the large ones, and renew those from `put`. Raises `NotFound` if one has expired."""
        await self._store_blobs({key: data for one in graphs for key, data in one.blobs().items()})
        await self._renew_values(
            tuple(dict.fromkeys(digest for one in graphs for digest in one.references()))
        )

    def _with_project(self, spec: JobSpec, bundle: Digest, times: Digest) -> JobSpec:
        """For a job whose project is not that of its run."""
        times = Digest("") if self._attempt else times
        return msgspec.structs.replace(spec, bundle=bundle, bundle_times=times)

    async def _with_moments(
        self, specs: Sequence[JobSpec], moments: Sequence[Moment], *, latest: Digest
    ) -> tuple[JobSpec, ...]:
        """Upload the earlier versions of the project, and give each job its own."""
        found: list[JobSpec] = []
        for end, layout, version in moments:
            bundle, times = Digest(bundle_here(layout.root)), Digest("")
            if version is not None and version.parts and not await self._splits_projects():
                raise UserError(
                    "the project changed between the calls of one graph, and this cluster's version "
                    "cannot store that",
                    hint="write the files first, or use task.submit",
                )
            if version is not None:
                bundle, times = await self._store_project(version)
            found += (
                one if bundle == latest else self._with_project(one, bundle, times)
                for one in specs[len(found) : end]
            )
        return (*found, *specs[len(found) :])

    async def _add_children(
        self, graph: Pipeline, specs: Iterable[JobSpec], bundle: Digest
    ) -> AsyncRunHandle:
        """Add them to the task's own run, without those that an earlier attempt has added."""
        me = identity()
        run = RunId(me.run)
        if (order := current_order()) is not None:
            await order.warn_of_outdated(self, graph.nodes)
        keeps_files = await self._has_version(Since.CALL_FILES)
        own = tuple(_as_child(spec, bundle, keeps_files=keeps_files) for spec in specs)
        command = addition(run, own, detached=graph.detached())
        is_ordered = any(node.task.task_options.get("after") != [] for node in graph)
        may_undo = order is not None and order.may_undo(is_independent=not is_ordered)
        if may_undo and await self._has_version(Since.ORDERED_CALLS):
            command = msgspec.structs.replace(command, follows_failure=True)
        try:
            await send_with_history(self, command)
        except InvalidSpec as error:
            if me.number == 1 or error.reason != "duplicate_job":
                raise
            graph.rename(f".{me.number}")  # a cluster that was older does not know who added them
            versions = await self._with_moments(graph.specs(), graph.moments(), latest=bundle)
            readable = await self._readable(versions, bundle=bundle)
            specs = await self._of_program(readable, execution())
            own = tuple(_as_child(spec, bundle, keeps_files=keeps_files) for spec in specs)
            await self._write(addition(run, own, detached=graph.detached()))
        return self._handle(run, graph)

    async def _bundle_of(self, layout: ProjectLayout | None) -> tuple[Digest, Digest]:
        """Upload the project. Returns the digests of its files and their times, "" without one."""
        if layout is None:
            return Digest(""), Digest("")
        if here := bundle_here(layout.root):
            own = await asyncio.to_thread(changed_project)
            return (Digest(here), Digest("")) if own is None else await self._store_project(own)
        from titan.sdk.graph.live_project import live_project

        project = live_project(layout, split=await self._splits_projects())
        tries_left = PROJECT_PACK_TRIES_MAX
        while True:
            bundle = project.unchanged()
            if bundle is None:
                bundle = await asyncio.to_thread(project.now)
            try:
                return await self._store_project(bundle)
            except Conflict as error:  # a part that is read only if the cluster lacks it
                tries_left -= 1
                if error.reason != "file_changed" or not tries_left:
                    raise
                await asyncio.to_thread(project.discard)

    def _forget_old_uploads(self) -> None:
        """A server may outlive all runs that hold its project, so it renews the project's lease."""
        if time.monotonic() - self._uploads_checked_s > BLOB_LEASE_MS_MIN / 1000 / 2:
            self._uploads_checked_s = time.monotonic()
            self._stored.clear()
            self._travelled.clear()

    async def _store_project(self, bundle: Bundle) -> tuple[Digest, Digest]:
        if bundle in self._travelling:
            await self._travelling[bundle].wait()  # only for the first: time-outs must not add up
        if (known := self._travelled.get(bundle)) is not None:
            return known
        tried = self._travelling.setdefault(bundle, asyncio.Event())
        try:
            digests = bundle.digest, await self._times_of(bundle)
            if not self._stored.issuperset(digests):
                await self._put_bundle(bundle)
                self._stored.update(digests)
        finally:
            tried.set()
        self._travelled[bundle] = digests
        return digests

    # --- results --------------------------------------------------------------------------------

    async def wait_job(
        self, job_id: object, run: object | None = None, timeout: Duration | None = None
    ) -> str:
        """Waits for a job or gate to finish and returns its state.

        `run` defaults to the current task's run, or outside a task to the newest run that has the
        job. Raises `NotFound`, or `TimedOut` after `timeout` seconds.
        """
        timeout = seconds_of(timeout)
        if run is None and self._attempt:
            run = identity().run
        found = await self.get_job(_job_id(job_id), run)
        return await self._wait_call(found.run, found.id, timeout)

    async def _wait_call(self, run: str, job: str, timeout: float | None) -> str:
        """How a call has ended, once it has; its result stays where it is."""
        return (await self._end_of(run, job, timeout)).state

    async def _end_of(self, run: str, job: str, timeout: float | None) -> ResultView:
        try:
            waiting = await self._waits.begin(Wait(run=RunId(run), jobs=(JobId(job),)), timeout)
            async with waiting.lending():
                return await self._until_over(run, job, waiting)
        except TimeoutError:
            pass
        raise TimedOut(f"{job} has not finished after {timeout} s; run {run} continues")

    async def _until_over(self, run: str, job: str, waiting: Waiting | None = None) -> ResultView:
        async with aclosing(self._moments(run, [job], waiting)) as moments:
            async for _ in moments:
                (view,) = await self._ask_results(run, [job], stale=False)
                if view.over:
                    _note_read(view)
                    return view
        raise TimedOut(f"run {run} has finished, but its job {job} has not")

    async def get_result(self, run: object, job: Any, timeout: Duration | None = None) -> Any:
        """Waits for a node or job and returns its result.

        A node's result has its task's return type. For a job id, the result is the job's output,
        which is unpickled as in `future`.
        Raises `NotFound`, `TransientResult`, `CallFailed` if the job finishes without a result, and
        `TimedOut` after `timeout` seconds.
        """
        timeout = seconds_of(timeout)
        found = await self._results(str(run), [job], timeout=timeout)
        await self._warn_of_upstream(str(run), [job])
        return next(iter(found.values()))

    async def get_results(
        self,
        run: object,
        nodes: Sequence[Any],
        timeout: Duration | None = None,
        *,
        skip_transient: bool = False,
    ) -> dict[str, Any]:
        """Waits for several nodes or jobs and returns their results by job id. See `get_result`.

        `skip_transient` leaves out transient results instead of raising `TransientResult`.
        """
        timeout = seconds_of(timeout)
        nodes = several(nodes) if isinstance(nodes, str) else nodes
        if skip_transient and not nodes:  # from the handle of a run that was submitted without any
            nodes = await self._declared_calls(str(run))
        if skip_transient and not nodes:
            warn(
                "unknown_nodes",
                f"no nodes of run {run} are known here; use result(JOB_ID)",
                once=False,
            )
        found = await self._results(
            str(run), nodes, timeout=timeout, skips_transient=skip_transient
        )
        await self._warn_of_upstream(str(run), nodes)
        return found

    @functools.cached_property
    def _saved_nodes(self) -> dict[str, tuple[int, list[Node[Any]]]]:
        """By pipeline: the version that this client has last saved, and its nodes."""
        return {}

    async def _declared_calls(self, run: str) -> list[Node[Any] | _Call]:
        """Of a run that was not submitted as a graph."""
        if attempt_id(os.environ) and identity().run == run:
            return []  # a task would wait for itself
        view = await self.get_run(run)
        version, nodes = self._saved_nodes.get(view.pipeline, (0, []))
        own = {one.id: one for one in nodes if version == view.pipeline_version}
        calls = (one.id for one in await self.list_jobs(run) if one.group.endswith("()"))
        return [own.get(one, _Call(one)) for one in calls if not _CHILD.search(one)]

    async def _results(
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
            waiting = await self._waits.begin(Wait(run=RunId(run), jobs=_last(wanted)), timeout)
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
        is_new = not attempt_id(os.environ) or identity().number == 1
        results = few if is_new and len(few) <= RESULTS_WATCHED_MAX else ()
        is_few = self._attempt and len(few) <= LIST_PAGE_MAX  # a task waits for a part of its run
        updates = self._watch_run(run, jobs=False, results=results, only=few if is_few else None)
        async with aclosing(updates):
            async for change, told in updates:
                log_hint(change.run)
                if any(state in change.run.jobs for state in _ENDED):
                    yield told, is_new
                if waiting is not None:
                    waiting.has_looked()
        yield [], False

    async def _collect(
        self, run: str, wanted: dict[str, Any], found: _Found, *, stale: bool
    ) -> None:
        """Take over the results that are there. Those not there yet stay wanted."""
        async with aclosing(self._result_pages(run, list(wanted), stale=stale)) as pages:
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
                if view.finding and attempt_id(os.environ):
                    self._warn_of_files(run, view)
                if view.state != "COMPLETED":
                    failed = await self._failure(run, view, wanted[view.id])
                    if not found.keeps_failures:
                        found.failure = failed
                        return
                    del wanted[view.id]
                    found[view.id] = failed
                    continue
                job = wanted[view.id]
                if view.has_log and isinstance(job, Node) and not attempt_id(os.environ):
                    self._warn_of_output(run, [view])
                if not (view.transient and view.blob is not None):
                    found[view.id] = await self._value(run, view, job)
                elif not found.skips_transient:
                    raise unreadable(view.id)
                del wanted[view.id]  # Only now, since the time may end during the download.

    async def _warn_of_upstream(self, run: str, jobs: Sequence[Any]) -> None:
        """A caller may read only the end of its pipeline. This costs one request for each such run."""
        has_warned = self._has_warned_of_dropped and self._has_warned_of_work
        if has_warned or run == self._run_with_upstream_read:
            return
        if upstream := _upstream(jobs):
            self._run_with_upstream_read = run
            with contextlib.suppress(TitanError, TimeoutError):  # the result matters more
                async with asyncio.timeout(_UPSTREAM_S):
                    for view in await self._ask_results(run, upstream, stale=False):
                        self._warn_of_findings(view)

    def _warn_of_dropped(self, view: ResultView) -> None:
        if CALL_FILES_DROPPED in view.finding and not self._has_warned_of_dropped:
            self._has_warned_of_dropped = True
            warn(
                "discarded_files",
                f"call {view.id}: {view.reason}. Other calls may do the same. To keep a file, write it"
                f" inside the project, declare it with @task(artifacts={{'out': ['NAME']}}) and fetch "
                f"it with client.artifacts.download(run). Put scratch files in $TMPDIR",
                once=False,
            )

    def _warn_of_files(self, run: str, view: ResultView) -> None:
        """Once for each client: a task may have thousands of such calls."""
        is_known = is_of_call(view.finding) and view.finding[0] != CALL_FILES_UNKNOWN
        if is_known and not self._has_warned_of_files:
            self._has_warned_of_files = True
            warn(
                "discarded_files",
                f"call {view.id} changed files in its own copy of the project, not in this task's: "
                f"{read_call_finding(view.finding)[1]}. Return their contents, or fetch them with "
                f"client.artifacts.download({str(run)!r}, {view.id!r})",
                once=False,
            )

    async def _result_pages(
        self, run: str, jobs: Sequence[str], *, stale: bool = False
    ) -> AsyncGenerator[list[ResultView], None]:
        """Of any number of jobs, in their order. An answer ends early if its outputs are large."""
        count = 0
        while asked := jobs[count : count + LIST_PAGE_MAX]:
            page = await self._ask_results(run, list(asked), stale=stale)
            count += len(page)
            yield page

    async def _all_results(self, run: str, jobs: Sequence[str]) -> list[ResultView]:
        return [view async for page in self._result_pages(run, jobs) for view in page]

    async def _ask_results(self, run: str, jobs: list[str], *, stale: bool) -> list[ResultView]:
        query = GetResults(run=RunId(run), jobs=tuple(map(JobId, jobs)))
        reply = await self._transport.call(Read(query=msgspec.msgpack.encode(query), stale=stale))
        if not isinstance(reply, ReadDone):
            raise ConnectionLost(f"expected ReadDone, got {type(reply).__name__}")
        return msgspec.msgpack.decode(reply.value, type=list[ResultView])

    async def _failure(self, run: str, view: ResultView, job: Any) -> CallFailed:
        reason = await self._reason(run, view) if view.state == "SKIPPED" else view.reason
        unpickles = isinstance(job, Node) and job.task.is_pickled
        raised = view.raised
        if raised and (remote := read_error(raised)) is not None and is_digest(remote.blob):
            with contextlib.suppress(TitanError):  # it has expired, and the missing parts are named
                raised = await self._fetched(Digest(remote.blob))
        return call_failed(view.id, view.state, reason, run, raised=raised, unpickles=unpickles)

    async def _reason(self, run: str, view: ResultView) -> str:
        """Why a job has no result; of one that was never tried also why the first before it failed."""
        job = await self.get_job(view.id, run)
        for _ in range(_ANCESTORS_MAX):
            if job.state != "SKIPPED":
                break
            parents = [await self.get_job(parent, run) for parent in job.parents[:_ANCESTORS_MAX]]
            failed = [one for one in parents if one.ended_ms and one.state != "COMPLETED"]
            if not failed:
                return view.reason  # its own condition
            job = min(failed, key=lambda one: one.ended_ms)
        if job.id == view.id or not job.reason:
            return view.reason
        return f"{view.reason}; first {job.id} was {job.state}: {job.reason}"

    def _warn_of_output(self, run: str, views: Iterable[ResultView]) -> None:
        """A process pool would show it, but released programs rely on a standard output without it."""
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

    def _warn_of_findings(self, view: ResultView) -> None:
        if SETUP_KILLED in view.finding and not self._has_warned_of_setup:
            self._has_warned_of_setup = True
            warn("call_finding", f"call {view.id}: {view.reason}", once=False)
        elif CHILD_KILLED in view.finding or OUTDATED in view.reason:  # each result may be wrong
            warn("call_finding", f"call {view.id}: {view.reason}", once=False)
        elif view.reason and not self._has_warned_of_work and has_lost_work(view.reason):
            self._has_warned_of_work = True
            warn(
                "killed_threads",
                f"call {view.id}: {view.reason}. That work is lost, and other calls may do the same. "
                f"Wait for threads and processes before the function returns",
                once=False,
            )
        if LEFT_FINALIZERS in view.reason:
            warn(
                "late_finalizer",
                "a finalizer of multiprocessing runs only when its idle worker process exits, so files "
                "and results lack its work; commit and close in each call",
            )
        if SLOW_STARTS in view.finding:
            warn(
                "process_starts",
                "these calls spend most of their time starting a process each. Edition 3 reuses "
                "processes: set `edition = 3` under [tool.titan] in pyproject.toml",
            )
        self._warn_of_dropped(view)

    async def _result_bytes(self, view: ResultView) -> bytes | bytearray:
        if view.blob is None:
            return view.output
        if view.transient:
            raise unreadable(view.id)
        return await self._fetched_value(view.blob)

    async def _value(self, run: str, view: ResultView, job: Any) -> Any:
        """What a job that has completed has put out."""
        from titan.calls.arrival import unannotated

        self._warn_of_findings(view)
        data = await self._result_bytes(view)
        if isinstance(job, Node):
            return job.task.typed_result(data, view.notes)
        await self._has_notes()  # this client need not have submitted it
        if data.startswith(PICKLED):
            return await self._unpickled(data, run=run, job=view.id)
        if isinstance(job, _Call):
            return without_task(data, view.notes, where=f"the result of {view.id}", unpickles=False)
        return unannotated(data, view.notes, where=f"the result of {view.id}")


def _check_guard(graph: Pipeline) -> None:
    """Raise `UserError` if a worker would send the graph again by importing its functions."""
    main_guard.refuse_while_importing()
    for home in graph.roots():
        if (script := script_of(home)) is not None:
            main_guard.check(script)


def _as_child(spec: JobSpec, bundle: Digest, *, keeps_files: bool) -> JobSpec:
    """Its parent would have seen its files locally. Keeping them would change the key of a cached call,
    and make a transient result be stored."""
    call = spec.call
    if keeps_files and call and not (spec.cache_ms or spec.transient or spec.artifacts_out):
        call = msgspec.structs.replace(call, keeps_files=not call.workspace)
    return msgspec.structs.replace(spec, bundle=spec.bundle or bundle, call=call)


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
