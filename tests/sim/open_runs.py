"""I17: each future of an open run gets its own job's result, no reader mixes two attempts of a stream,
and every open run finishes, also if its client disappears.

The SDK's own sender and reader do the work. Half of the calls are those of `calls.py`. The others are
generators; the items of odd ones name their attempt, so a retry changes them.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import BrokenExecutor
from typing import TYPE_CHECKING, Any, Final

import msgspec

from tests.sim import calls
from tests.sim.function_processes import Broken
from tests.sim.loop import Life
from titan.api.calls import EmitItems, ItemBatch
from titan.api.states import JobState
from titan.calls.pickles import load_result
from titan.errors import Conflict, TitanError
from titan.fsm.state.model import State
from titan.ids import AttemptId
from titan.sdk import task
from titan.sdk.call_failed import CallFailed
from titan.sdk.graph.pipeline import numbered_call
from titan.sdk.graph.values import Snapshots
from titan.sdk.open_runs import sender
from titan.sdk.open_runs.edges import CallFuture
from titan.sdk.task.context import identity

if TYPE_CHECKING:
    from tests.sim.world import World

FIRST_SEED = 41  # the tests of `breaks.py` rely on what the seeds before it do
_PREFIX: Final = "streamed-"
_SENDERS_MAX: Final = 3
_ITEMS: Final = 4


@task(id=_PREFIX.removesuffix("-"), retries=3, retry_backoff=0.02)
async def count(items: int) -> AsyncIterator[Any]:
    me = identity()
    for number in range(items):
        yield [me.job, 0 if _is_repeatable(me.job) else me.attempt, number]
        await asyncio.sleep(calls.Calls.current.rng.choice((0.0, 0.02, 0.1)))
    await calls.work()


def _is_repeatable(job: str) -> bool:
    return int(job.removeprefix(_PREFIX)) % 2 == 0


class OpenRuns:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"open runs {world.seed}")
        self._senders = 0
        self._futures: dict[str, CallFuture[Any]] = {}
        self._abandoned: set[str] = set()  # calls whose program has disappeared
        self._streamed: dict[str, list[Any]] = {}  # what readers have got, to the end
        sender.OPEN_RUN_LEASE_S = 3.0  # so that outages outlast it

    def tend(self, host: str) -> None:
        """Now and then: a program with an open run starts on this host."""
        if self._world.seed < FIRST_SEED or self._senders >= _SENDERS_MAX:
            return
        if self._rng.random() < 0.05:
            self._senders += 1
            self._world.workload.spawn(host, self._send(host))

    def emitter(self, host: str, attempt: int) -> Callable[[bytes | None], None]:
        """Takes the items of a generator, then None. What it sends may arrive after the attempt's end."""
        items: asyncio.Queue[bytes | None] = asyncio.Queue()
        life = Life(host, 4_000_000 + attempt)
        self._world.loop.spawn(life, self._emit(AttemptId(attempt), items), name=f"items {life}")
        return items.put_nowait

    async def _send(self, host: str) -> None:
        rng = self._rng
        cluster = self._world.client()._session
        sending = sender.Sender(
            cluster,
            "open",
            labels={},
            calls_max=rng.choice((None, 2)),
            keeps_files=False,
        )

        async def serve() -> None:
            async with contextlib.aclosing(cluster):
                await sending.serve()

        serving = asyncio.create_task(serve())
        names = []
        for _ in range(rng.choice((2, 4, 8))):
            call = self._call()
            names.append(call.node.id)
            sending.queue.append(call)
            sending.wake.set()
            await asyncio.sleep(rng.choice((0.0, 0.05, 0.3)))
            if call.node.id.startswith(_PREFIX):
                self._world.workload.spawn(host, self._read(call.future))
        if rng.random() < 0.25:
            self._world.happened("open run abandoned")
            self._abandoned.update(names)
            serving.cancel()
        sending.is_closing = True
        sending.wake.set()
        with contextlib.suppress(asyncio.CancelledError):
            await serving

    def _call(self) -> sender.Queued:
        is_streamed = self._rng.random() < 0.5
        function, args = (
            (count, (_ITEMS,)) if is_streamed else self._world.workload.calls.draw_call({})
        )
        if not is_streamed:
            function = function.options(id="item")  # no other run has jobs of this name
        graph, node = numbered_call(
            function,
            args,
            {},
            number=len(self._futures) + 1,
            snapshots=Snapshots(),
            uses=(),
            edges=lambda node: node,
        )
        future = self._futures[node.id] = CallFuture[Any]()
        future.job_id = node.id
        return sender.Queued(graph, node, sender.Uploaded(), future, {})

    async def _emit(self, attempt: AttemptId, items: asyncio.Queue[bytes | None]) -> None:
        async with self._world.client() as client:
            with self._world.expecting("attempt_not_live"):
                while (item := await items.get()) is not None:
                    batch = ItemBatch(msgspec.msgpack.encode([item]))
                    await client._session.write(EmitItems(batch=batch), attempt=attempt)
                    self._world.happened("item emitted")

    async def _read(self, future: CallFuture[Any]) -> None:
        while not future._run:
            if future.done():  # it was never sent
                return
            await asyncio.sleep(0.02)
        run, job = future._run, future.job_id
        async with self._world.client() as client:
            try:
                self._streamed[job] = [item async for item in client.stream(run, job)]
                self._world.happened("stream read")
            except TitanError as error:
                self._world.expect(error, CallFailed, "stream_changed")
                self._world.note(f"the stream of {job} ends with {error}")
                if isinstance(error, Conflict) and error.reason == "stream_changed":
                    self._world.happened("stream changed")
                    if _is_repeatable(job):
                        self._world.violate(f"I17 {job} repeats its items, but: {error}")

    def waiting(self, state: State) -> str:
        """What has yet to finish."""
        return next((f"{one.id} is open" for one in state.runs.values() if one.open_until_ms), "")

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        for name, future in self._futures.items():
            runs = [run for run in state.runs.values() if name in run.jobs]
            if len(runs) > 1 or not future.done():
                yield f"I17 {name} has {len(runs)} jobs, and its future is {future._state}"
            elif (error := future.exception()) is None:
                self._world.happened("future resolved")
                self._world.workload.calls.received(runs[0].id, name, future.result(), by="future")
            elif isinstance(error, Broken):
                self._world.workload.calls.failed(runs[0].id, name, error)
            elif isinstance(error, CallFailed):  # its process died, or it timed out
                if runs[0].jobs[name].state is JobState.COMPLETED:
                    yield f"I17 {name} has completed, but its future raises {error!r}"
            elif not (isinstance(error, BrokenExecutor) and name in self._abandoned):
                self._world.expect(error)
            if name in self._streamed:
                outputs = [load_result(run.jobs[name].output) for run in runs]
                if [self._streamed[name]] != outputs:
                    yield f"I17 a reader of {name} got {self._streamed[name]}, not {outputs}"
