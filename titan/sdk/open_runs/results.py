"""Resolves the futures of the calls in one run, from one watch that pushes results as jobs finish."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from titan.api.jobs import ResultView
from titan.api.waits import Wait
from titan.calls.methods import Construction
from titan.common.user_log import UserLog
from titan.errors import TitanError
from titan.ids import JobId, RunId
from titan.limits import CALL_UPLOADS_AT_ONCE, CLIENT_DEADLINE_S
from titan.sdk.open_runs.edges import CallFuture, Source, error_of, until_ended
from titan.sdk.results import Results
from titan.sdk.task.call_order import current_order
from titan.sdk.task.context import identity, task_attempt
from titan.wire.messages import WatchRun

if TYPE_CHECKING:
    from titan.sdk.cluster import Cluster
    from titan.sdk.graph.node import Node
    from titan.sdk.open_runs.echo import Echo
    from titan.sdk.open_runs.files import CallFiles
    from titan.sdk.task.waiting import Waiting

_log = UserLog(__name__)
_decode_results = msgspec.msgpack.Decoder(list[ResultView]).decode


class Awaited(NamedTuple):
    """A call that is being sent, or has been."""

    node: Node[Any]
    future: CallFuture[Any]
    sources: Mapping[str, Source]


class RunResults:
    """`on_done` is called with the number of futures that were just resolved. Unless it `decodes`, the
    result of a future is its `ResultView`."""

    def __init__(
        self,
        cluster: Cluster,
        run: RunId,
        *,
        on_done: Callable[[int], None],
        files: CallFiles,
        echo: Echo | None = None,
        decodes: bool = True,
    ) -> None:
        self.run = run
        self.copied: set[str] = set()  # the jobs that stand for those of other runs
        self._echo = echo
        self._decodes = decodes
        self.pending: dict[str, Awaited] = {}
        self.submitted = 0
        self._cluster = cluster
        self._results = Results(cluster)
        self._on_done = on_done
        self._files = files
        self._order = current_order()
        # What an earlier attempt of a task has left may run again, which a follower may not know yet.
        self._is_retry = bool(task_attempt()) and identity().number > 1
        self._unconfirmed: set[str] = set()  # the cluster may not know them yet
        self._missed: set[str] = set()  # of those, the ones whose end may not be pushed
        self._watching: asyncio.Task[None] | None = None
        self._is_following = False  # the watch waits for the next update
        self._downloads = asyncio.Semaphore(CALL_UPLOADS_AT_ONCE)

    def expect(self, calls: Mapping[str, Awaited]) -> None:
        """Before the jobs are sent, because their results may overtake the reply."""
        self.pending.update(calls)
        self._unconfirmed.update(calls)

    def withdraw(self, names: Iterable[str]) -> None:
        """The jobs were not accepted."""
        for name in names:
            self.pending.pop(name, None)
            self._unconfirmed.discard(name)

    async def confirm(self, names: list[str]) -> None:
        """The cluster has the jobs."""
        self.submitted += len(names)
        self._unconfirmed.difference_update(names)
        missed, self._missed = self._missed, set()
        if self._watching is None or self._watching.done():
            self._watching = self._cluster.beside(self._watch(), name=f"results of {self.run}")
        else:  # an earlier attempt of a task may have left them finished
            with self._failing():
                await self._ask(names if self._is_retry else missed)
            if task_attempt() and self._is_following and not self.pending:
                self._watching.cancel()  # No update would end its wait, which prevents suspension.
                self._watching, self._is_following = None, False

    def stop(self) -> None:
        """Nothing is pending, and nothing will be added."""
        watching = self._watching
        if watching is None or watching.cancel() or watching.cancelled():
            return
        if (error := watching.exception()) is not None:
            _log.error("titan: results of %s are no longer read: %r", self.run, error)

    async def _watch(self) -> None:
        with self._failing():
            while jobs := [JobId(one) for one in self.pending if one not in self._unconfirmed]:
                waiting = self._cluster.waits.unrecorded(Wait(run=self.run, jobs=(jobs[-1],)))
                waiting.blocker = self._blocker
                async with waiting.lending():
                    await self._follow(waiting)

    def _blocker(self) -> Wait | None:
        """Objects that wait for each other hold up every caller, so the leader has to end that."""
        for job, call in self.pending.items() if self._order is not None else ():
            counts = Construction.has_made_object or call.node.task._object is not None
            is_known = counts and job not in self._unconfirmed
            if is_known and self._order and self._order.blocking.is_for(call.future):
                return Wait(run=self.run, jobs=(JobId(job),))
        return None

    async def _follow(self, waiting: Waiting) -> None:
        """Ends when an old master closes the watch, and in a task when it needs its slot back."""
        request = WatchRun(run=self.run, jobs=False, finished=True)
        is_task = bool(task_attempt())
        async with contextlib.aclosing(self._cluster.watch(request)) as updates:
            self._is_following = True
            async for update in updates:
                self._is_following = False
                views = _decode_results(update.results) if update.results else []
                if not update.is_gapless:
                    if await self._ask(self.pending) and self._order is not None:
                        self._order.blocking.then(waiting.lend_now)
                elif self._is_retry:
                    await self._ask([view.id for view in views])
                else:
                    await self._resolve(views)
                if is_task and not self.pending:
                    return
                self._is_following = True
        self._is_following = False

    async def _ask(self, names: Iterable[str]) -> bool:
        """Resolve the futures of those that have ended. Returns whether one has not started yet."""
        is_queued = False
        wanted = [name for name in names if name in self.pending]
        self._missed.update(self._unconfirmed.intersection(wanted))
        asked = [name for name in wanted if name not in self._unconfirmed]
        async with contextlib.aclosing(self._cluster.result_pages(self.run, asked)) as pages:
            async for page in pages:
                is_queued = is_queued or any(view.state == "PENDING" for view in page)
                await self._resolve(page)
        return is_queued

    async def _resolve(self, views: list[ResultView]) -> None:
        if self._echo is not None:
            await self._echo.show_ended(self.run, views)
        elif not self._cluster.attempt:
            self._results.warn_of_output(self.run, views)
        large = []
        for view in views:
            if view.over and view.blob is not None and self._decodes:
                large.append(view)
            elif view.over:
                await self._settle(view)
        if large:
            await asyncio.gather(*map(self._download, large))

    async def _download(self, view: ResultView) -> None:
        async with self._downloads:
            await self._settle(view)

    async def _settle(self, view: ResultView) -> None:
        if (call := self.pending.get(view.id)) is None:
            return
        value: Any = None
        error: BaseException | None = None
        inherited: BaseException | None = None
        try:
            if view.state == "COMPLETED" and self._decodes:
                value = await self._results.value(self.run, view, call.node)
            elif view.state == "COMPLETED":
                self._results.warn_of_findings(value := view)
            elif (inherited := await self._parents_error(call, view)) is None:
                failed = await self._results.failure(self.run, view, call.node)
                error = await call.future._explain(error_of(failed), self._results)
        except Exception as problem:  # such as a result that cannot be unpickled here
            error = problem
        if self.pending.pop(view.id, None) is not None:
            self._files.note(self.run, view)
            if self._order is not None:
                self._order.note_ended(view.id, view.state)
            if inherited is not None:
                call.future._fail_like_parent(inherited, call.sources)
            elif error is None:
                call.future.set_result(value)
            else:
                call.future.set_exception(error)
            self._on_done(1)

    async def _parents_error(self, call: Awaited, view: ResultView) -> BaseException | None:
        """A call that never ran raises what the call before it raised, as it would locally."""
        if view.state not in ("SKIPPED", "CANCELLED") or call.future.wants_cancel:
            return None
        parents = [one for one in call.sources.values() if isinstance(one, CallFuture)]
        if all(one._failure() is None for one in parents):  # its end may have been told first
            await self._ask([one.job_id for one in parents if one._run == self.run])
        if all(one._failure() is None for one in parents):
            await self._await_failure_elsewhere(parents)
        return next((error for one in parents if (error := one._failure()) is not None), None)

    async def _await_failure_elsewhere(self, parents: list[CallFuture[Any]]) -> None:
        """Another open run has its own watch, which may tell of a failure after its consequence here."""
        by_run: dict[str, dict[str, CallFuture[Any]]] = {}
        for one in parents:
            if one._sender is not None and one._run not in ("", self.run) and not Future.done(one):
                by_run.setdefault(one._run, {})[one.job_id] = one
        with contextlib.suppress(TitanError, TimeoutError):  # The call then raises `CallFailed`.
            for run, futures in by_run.items():
                for view in await self._cluster.result_views(run, list(futures)):
                    if view.over and view.state != "COMPLETED":
                        await asyncio.wait_for(until_ended(futures[view.id]), CLIENT_DEADLINE_S)
                        return

    @contextlib.contextmanager
    def _failing(self) -> Iterator[None]:
        """Without the cluster, nobody would ever resolve the futures."""
        try:
            yield
        except Exception as error:
            lost = [name for name in self.pending if name not in self._unconfirmed]
            for name in lost:
                self.pending.pop(name).future.set_exception(error)
            self._on_done(len(lost))
