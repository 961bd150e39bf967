"""Who follows what on this master, told by the events of apply: runs here, the rest by its own noun.

Works on every master, from its own applied state. What changed in a run since a watcher's last update is
a set of ids, read when the watcher is ready.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Sequence

import msgspec

from titan.api.calls import GetCall
from titan.api.jobs import GetJob, GetResults
from titan.api.paging import first_part
from titan.api.runs import GetRun
from titan.errors import NotFound
from titan.fsm.kernel.events import (
    AnyEvent,
    JobChanged,
    JobsChanged,
    LoanChanged,
    ProgressReported,
    RunChanged,
    RunSubmitted,
    StateReplaced,
)
from titan.fsm.queries.views import read
from titan.fsm.state.model import Job, State
from titan.ids import DEFAULT_NAMESPACE, JobId, RunId
from titan.limits import CALL_WAIT_S, CHUNK_BYTES, LIST_PAGE_MAX, RESULTS_WATCHED_MAX
from titan.master.history.reading import Reading
from titan.master.state.replica import Replica
from titan.master.watch.keys import KeyWatches
from titan.master.watch.queries import QueryWatches
from titan.master.watch.watcher import Admission, Watcher
from titan.wire.channel import Stream
from titan.wire.messages import Message, Ok, RunUpdate, WatchRun, encode

PUSH_INTERVAL_S = 0.05  # between two updates to one watcher, unless the run is over
FINISHED_INTERVAL_S = 0.005  # the same for a client that submits more when calls finish

_encode = msgspec.msgpack.Encoder().encode


class RunWatches:
    """The watchers of this master."""

    def __init__(self, replica: Replica, *, heard_ms_ago: Callable[[], int]) -> None:
        self._replica = replica
        self._admission = Admission(heard_ms_ago=heard_ms_ago)
        self._runs: dict[RunId, set[Watcher]] = {}
        self._narrow: dict[tuple[RunId, str], set[Watcher]] = {}  # by job; "" for the run's end
        self.keys = KeyWatches(replica, self._admission)
        self.follows = QueryWatches(replica, self._admission)
        replica.listen(self._on_applied, is_observer=True)

    def __len__(self) -> int:
        """How many watchers there are, of all kinds."""
        return self._admission.count

    def _on_applied(self, index: int, events: Sequence[AnyEvent]) -> None:
        self.keys.on_applied(index, events)
        self.follows.on_applied(events)
        if self._narrow:
            self._touch_narrow(events)
        if events and isinstance(events[0], StateReplaced):  # it comes alone
            self._touch_all()
        for event in events if self._runs else ():
            if isinstance(event, (JobChanged, ProgressReported, LoanChanged)):
                if watchers := self._runs.get(event.run):
                    job = self._replica.state.job(event.run, event.job)
                    is_live = job is not None and not job.state.is_over
                    for watcher in watchers:
                        if not (is_live and watcher.wants_only_ends):
                            watcher.touch(event.job)
            elif isinstance(event, JobsChanged):
                for watcher in self._runs.get(event.run, ()):
                    watcher.touch_all(event.jobs)
            elif isinstance(event, (RunChanged, RunSubmitted)):
                over = isinstance(event, RunChanged) and event.over
                for watcher in self._runs.get(event.run, ()):
                    watcher.touch("", over=over)

    def _touch_narrow(self, events: Sequence[AnyEvent]) -> None:
        """Hundreds of tasks may wait in one run, each for jobs of its own."""
        for event in events:
            names: Sequence[str]
            if isinstance(event, JobChanged):
                names = (event.job,)
            elif isinstance(event, JobsChanged):
                names = event.jobs
            elif isinstance(event, RunChanged) and event.over:
                names = ("",)
            else:
                continue
            for name in names:
                for watcher in self._narrow.get((event.run, name), ()):
                    watcher.touch(name, over=not name)

    def _touch_all(self) -> None:
        for watchers in (*self._runs.values(), *self._narrow.values()):
            for watcher in watchers:
                watcher.touch("")

    # --- calls --------------------------------------------------------------------------------

    def job_of(self, query: GetCall, *, namespace: str) -> Job | None:
        """Return the job of a call, if this master has it in memory."""
        run = self._replica.state.runs.get(query.run)
        if run is None or run.namespace != (namespace or DEFAULT_NAMESPACE):
            return None
        return run.jobs.get(query.job or next(iter(run.jobs)))

    async def until_over(self, query: GetCall, *, namespace: str) -> None:
        """Wait until the call has ended here, or for as long as the query allows."""
        job = self.job_of(query, namespace=namespace)
        if job is None or job.state.is_over:
            return
        with (
            self._admission.enter() as watcher,
            watcher.listed(self._narrow, [(query.run, ""), (query.run, job.id)]),
            contextlib.suppress(TimeoutError),
        ):
            async with asyncio.timeout(min(query.wait_ms / 1000, CALL_WAIT_S)):
                while job is not None and not job.state.is_over:
                    await watcher.next_changes(is_deaf=self._admission.is_deaf)
                    job = self.job_of(query, namespace=namespace)

    # --- runs ---------------------------------------------------------------------------------

    def has_to_wait(self, message: WatchRun) -> bool:
        """Whether the watcher asks only for ends, of a run and of jobs, and none of them has come."""
        run = self._replica.state.runs.get(message.run)
        if run is None or run.ended_ms or message.jobs or message.finished:
            return False
        jobs = map(run.jobs.get, (*message.results, *(message.only or ()))[:LIST_PAGE_MAX])
        return not any(job is None or job.state.is_over for job in jobs)

    async def run(self, message: WatchRun, channel: Stream, reading: Reading) -> Message:
        """Serve a `WatchRun` channel."""
        if (run := reading.state.runs.get(message.run)) is None:
            raise NotFound(f"run {message.run} not found")
        with self._admission.enter() as watcher:
            only, known = message.only, run.jobs
            if only is None or len(only) > LIST_PAGE_MAX or any(one not in known for one in only):
                listing = watcher.listed(self._runs, [message.run])
            else:
                listing = watcher.listed(self._narrow, {(message.run, one) for one in ("", *only)})
            with listing:
                follow = self._follow_finished if message.finished else self._follow_run
                await follow(message, channel, watcher, reading)
        return Ok()

    async def _follow_run(
        self, message: WatchRun, channel: Stream, watcher: Watcher, reading: Reading
    ) -> None:
        jobs = list(reading.whole.runs[message.run].jobs) if message.jobs else []
        over = await self._send_jobs(message, jobs, channel, reading)
        while not over:
            changed = await watcher.next_changes(is_deaf=self._admission.is_deaf)
            jobs = [JobId(one) for one in changed if one] if message.jobs else []
            over = await self._send_jobs(message, jobs, channel, reading)
            if not over:
                await watcher.rest(PUSH_INTERVAL_S)

    async def _follow_finished(
        self, message: WatchRun, channel: Stream, watcher: Watcher, reading: Reading
    ) -> None:
        """Push the results of jobs as they finish. "" stands for changes of unknown jobs too."""
        changed, watcher.wants_only_ends = [""], True
        while True:
            state, view = reading.state, reading.read(GetRun(run=message.run))
            known = state.runs[message.run].jobs
            jobs = (known.get(JobId(name)) for name in changed)
            names = tuple(job.id for job in jobs if job is not None and job.state.is_over)
            page = read(state, GetResults(run=message.run, jobs=names))
            if len(page) < len(names):
                watcher.touch_all(names[len(page) :])
            if page or "" in changed:
                update = RunUpdate(
                    index=state.index,
                    run=_encode(view),
                    results=_encode(page),
                    is_gapless="" not in changed,
                )
                await channel.send(encode(update))
                await asyncio.sleep(FINISHED_INTERVAL_S if len(page) > 1 else 0)
            changed = await watcher.next_changes(is_deaf=self._admission.is_deaf)

    async def _send_jobs(
        self, message: WatchRun, jobs: list[JobId], channel: Stream, reading: Reading
    ) -> bool:
        """Send pages of jobs, the run with each; whether the run was over in the last one."""
        run, at = message.run, 0
        while True:
            state, view = reading.state, reading.read(GetRun(run=run))
            views = (read(state, GetJob(run=run, job=job)) for job in jobs[at : at + LIST_PAGE_MAX])
            page = first_part(views, bytes_max=CHUNK_BYTES)
            at += len(page.rows)
            update = RunUpdate(
                index=state.index,
                run=_encode(view),
                jobs=page.encoded,
                results=self._results(message, state),
            )
            await channel.send(encode(update))
            await asyncio.sleep(0)  # a large run has many pages, and others are waiting too
            if at >= len(jobs):
                return bool(view.over)

    def _results(self, message: WatchRun, state: State) -> bytes:
        if not message.results:
            return b""
        few = message.results[:RESULTS_WATCHED_MAX]
        return _encode(read(state, GetResults(run=message.run, jobs=few)))
