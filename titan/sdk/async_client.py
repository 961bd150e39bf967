"""`AsyncClient`: the client for asyncio. Most of its verbs are in `nouns`."""

from __future__ import annotations

__lazy_modules__ = [
    "titan.api.attention",
    "titan.api.cluster",
    "titan.api.fleet",
    "titan.api.security",
    "titan.api.sign_in",
    "titan.api.usage",
    "titan.sdk.calls",
    "titan.sdk.handles",
    "titan.sdk.logs",
    "titan.sdk.streams",
]


import contextlib
import functools
import os
from collections.abc import AsyncIterator, Iterable, Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

import msgspec

from titan.api.attention import Attention, GetAttention
from titan.api.cluster import ListOrders, OrderView
from titan.api.filters import audit_action, audit_kind, check_audit_filters
from titan.api.fleet import FleetStatus
from titan.api.operations.arguments import several
from titan.api.operations.verbs import Asynchronous
from titan.api.security import GetTrust, TrustView
from titan.api.sign_in import Me, me
from titan.api.usage import GetUsage, UsageReport
from titan.common.moments import Moment, timestamp_ms_of
from titan.ids import RunId
from titan.sdk.caller import Budget
from titan.sdk.calls import AsyncCallHandle
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.logs import by_stream
from titan.sdk.nouns import Nouns
from titan.sdk.session import Session
from titan.sdk.streams import items_of
from titan.sdk.transport import omissions
from titan.spec.durations import Duration, seconds_of
from titan.wire.messages import (
    AskFleet,
    FleetSeen,
    WhoAmI,
    YouAre,
)

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.sdk.futures.future import TaskFuture
    from titan.sdk.graph.pipeline import Pipeline
    from titan.sdk.graph.task import Task
    from titan.sdk.graph.values import ValueRef
    from titan.sdk.jobs.job import TitanJob
    from titan.sdk.sync_client import TitanClient
    from titan.spec.dates import Day

P = ParamSpec("P")
R = TypeVar("R")
H = TypeVar("H")
T = TypeVar("T")


class AsyncClient(Nouns[Asynchronous]):
    """An asyncio client for a Titan cluster, bound to one event loop.

        async with AsyncClient() as client:
            print(await client.runs.list(limit=5))

    `masters`, `namespace`, `deadline` and `who` work as in `TitanClient`. Each call is
    retried across failovers until the `deadline` and takes effect once. Close the client when you are
    done, or use it in an `async with` block.
    """

    def __init__(
        self,
        masters: str | Iterable[str] | None = None,
        *,
        deadline: Duration | None = None,
        who: str | None = None,
        namespace: str | None = None,
    ) -> None:
        self._session = Session(masters, deadline=deadline, who=who, namespace=namespace)

    def _noun(self, kind: Any) -> Any:
        return kind(self._session, client=self)

    @property
    def namespace(self) -> str:
        """The client's namespace."""
        return self._session.current_namespace

    @property
    def is_safe(self) -> bool:
        """Whether the cluster is secure. An insecure cluster does not verify callers' names."""
        return self._session.transport.is_safe

    @property
    def bytes_uploaded(self) -> int:
        """How many bytes of files and values this client has sent. What the cluster had is not sent."""
        return self._session.blobs.bytes_uploaded

    async def close(self) -> None:
        """Closes the connection and stops background tasks."""
        await self._session.aclose()

    async def submit(
        self, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs
    ) -> AsyncCallHandle[R]:
        """Submits one call of a task as a new run and returns its handle.

        Inside a task, the call joins that task's run. Raises `TypeError` if an argument does not
        match the signature or cannot be serialized.
        """
        return AsyncCallHandle(self, *await self._session.calls.submit(task, args, kwargs))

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
        `runs.submit` for them.
        """
        run = await self._session.calls.submit_pipeline(
            graph,
            labels=labels,
            budget=budget,
            no_cache=no_cache,
            idempotency_key=idempotency_key,
            date=date,
        )
        return AsyncRunHandle(self, run, graph)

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
        as in `runs.submit`.
        """
        return await self._session.calls.map(
            task,
            *iterables,
            timeout=timeout,
            return_exceptions=return_exceptions,
            progress=progress,
            idempotency_key=idempotency_key,
        )

    def as_completed(self, calls: Iterable[H], timeout: Duration | None = None) -> AsyncIterator[H]:
        """Yields the handles from `submit` as their calls finish, successfully or not.

        Watches the first 1,000 unfinished calls at a time. Raises `TimedOut` if calls are unfinished
        `timeout` seconds after the iteration began; they continue.
        """
        return self._session.calls.as_completed(calls, timeout)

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
        async with contextlib.aclosing(
            items_of(self._session.results, str(run), node, timeout=timeout)
        ) as items:
            async for item in items:
                yield item

    def future(self, call_id: str, /) -> TaskFuture[Any]:
        """Returns the future of the call with this `TaskFuture.id`, also if its run is archived.

        This does not contact the cluster. Using the future raises `NotFound` for an unknown ID, and
        `Expired` for a call that retention has deleted. Values are unpickled only if this client's user
        has submitted the call and nobody else has changed it. Otherwise they must be plain data.
        """
        return self._for_futures.future(call_id)

    async def put(self, value: T, *, serializer: str = "") -> ValueRef[T]:
        """Stores a value once and returns a reference that any number of calls can take in its place.

        Later changes to the object do not affect the stored value. It is kept while a retained run uses
        it, and by default for at least half an hour after it was stored or submitted. `serializer` is
        as in `task`. By default, any picklable value can be stored. Raises `TypeError` if the
        value cannot be serialized, and `LimitExceeded` if it is too large.
        """
        return await self._session.calls.put(value, serializer=serializer)

    async def publish_checkpoint(self, folder: str | os.PathLike[str]) -> None:
        """Atomically publishes a folder as the current task's checkpoint.

        Hidden folders and temporary hidden files are excluded, as in the worker's checkpoints.
        Raises `UserError` outside a task, and `Conflict` if
        the attempt has been superseded or files change during the upload.
        """
        await self._session.artifacts.publish_checkpoint(folder)

    async def get_job(self, job_id: str, run: object | None = None) -> JobView:
        """Returns a job in `run`, by default the newest run that has it. Raises `NotFound`."""
        return await self._session.job(job_id, run)

    async def _add_jobs(self, run: str, jobs: Iterable[TitanJob]) -> None:
        await self._session.write(await self._session.submitter.addition(run, jobs))

    async def log_streams(
        self, job_id: object, run: object | None = None, *, follow: bool = False
    ) -> AsyncIterator[tuple[str, bytes]]:
        """Like `jobs.log_bytes`, but labels each chunk "stdout" or "stderr".

        The streams are separate only for jobs started by `titan run` with one of them redirected. For
        other jobs, everything is "stdout".
        """
        job = await self._session.job(str(job_id), run)
        async for part in by_stream(self._session.logs.marked(job, follow=follow)):
            yield part

    async def get_attention(self, namespaces: str | Iterable[str] = ()) -> Attention:
        """Returns what needs attention, by default in all namespaces that you may view.

        Raises `AccessDenied` for a namespace that you may not view.
        """
        wanted = (namespaces,) if isinstance(namespaces, str) else tuple(namespaces)
        return await self._session.read(GetAttention(namespaces=wanted), Attention)

    async def get_fleet(self, run_id: object | None = None) -> FleetStatus:
        """Returns the leader's view of queues, active and recent runs, and worker heartbeats.

        The request is cheap enough to poll. With `run_id`, the result includes that run's jobs.
        """
        run = RunId("" if run_id is None else str(run_id))
        answer = await self._session.ask(AskFleet(whole=True, run=run), FleetSeen)
        return msgspec.msgpack.decode(answer.fleet, type=FleetStatus)

    async def audit(
        self,
        limit: int = 100,
        *,
        who: str = "",
        about: str = "",
        kind: str = "",
        action: str = "",
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> list[OrderView]:
        """Returns audit log entries, newest first.

        `who` and `about` (the object) match case-insensitive substrings. `kind` (`run`, `job`,
        `worker`, …) and `action` (`run.cancel`, `worker.mode`, …) must be known ones. The log is as
        long as the history of runs, but has only the newest 2,000 entries about store keys. It logs a
        warning if entries of the period have been deleted.
        """
        since_ms, until_ms = timestamp_ms_of(since, "since"), timestamp_ms_of(until, "until")
        kind, action = audit_kind(kind), audit_action(action)
        query = ListOrders(
            who=who, object=about, kind=kind, action=action, since_ms=since_ms, until_ms=until_ms
        )
        with omissions.said_once():
            found = await self._session.read_all(query, OrderView, limit=limit)
        if not found:
            check_audit_filters(kind=kind, action=action)
        return found

    async def usage(
        self,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        by: Iterable[str] = ("namespace", "user", "pipeline"),
        namespaces: Iterable[str] = (),
    ) -> UsageReport:
        """Returns runs, failures, queue time, and CPU and GPU time from `since` up to `until`.

        The default period is the whole history. `by` has any of "namespace", "user" and "pipeline".
        Without `namespaces`, it covers all that you may view. The report's `incomplete` says if runs of
        the period have been deleted. Raises `Unavailable` while a part of the archive cannot be read.
        """
        query = GetUsage(
            since_ms=timestamp_ms_of(since, "since"),
            until_ms=timestamp_ms_of(until, "until"),
            by=several(by),
            namespaces=several(namespaces),
        )
        return await self._session.read(query, UsageReport)

    async def who_am_i(self) -> Me:
        """Returns this client's authenticated identity and permissions."""
        found = await self._session.ask(WhoAmI(), YouAre)
        return me(
            name=found.name,
            how=found.how,
            rights=found.rights,
            groups=found.groups,
            is_safe=found.is_safe,
            may=found.may,
            namespace=self.namespace,
            operates_cluster=found.operates_cluster,
        )

    async def trust(self) -> TrustView:
        """Returns the CAs, users, tokens (without their secrets) and revoked machines."""
        return await self._session.read(GetTrust(), TrustView)

    @functools.cached_property
    def _for_futures(self) -> TitanClient:
        """A future also has blocking methods, so it needs a client outside of this event loop.

        That client closes itself once this one and all its futures are gone.
        """
        from titan.sdk.sync_client import TitanClient

        own = self._session.transport
        return TitanClient(
            own._masters, deadline=own.deadline_s, who=self._session.who, namespace=own.namespace
        )

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        await self.close()
