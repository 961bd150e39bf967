"""`AsyncRunHandle`: a run that was submitted, to wait for, look at and change.

`RunHandle` is generated from it: `tools/generate_sync.py`.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, Any, TypeVar, overload

from titan.ids import RunId
from titan.spec.durations import Duration

if TYPE_CHECKING:
    from typing import Self

    from titan.api.gates import GateView
    from titan.api.jobs import JobView
    from titan.api.nouns.gates import Decided, GateName
    from titan.sdk.artifacts import JobFile
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.edits import RunEdits
    from titan.sdk.graph.node import Node
    from titan.sdk.jobs.job import TitanJob
    from titan.sdk.views import RunChange

T = TypeVar("T")


class AsyncRunHandle(str):
    """A handle to a submitted run. It is a `str` equal to the run id, and usable wherever an id is."""

    def __new__(
        cls,
        client: AsyncClient,  # noqa: ARG004 - for `__init__`
        run_id: str,
        nodes: Iterable[Node[Any]] = (),  # noqa: ARG004
    ) -> Self:
        """Creates a handle whose string value is the run id."""
        return super().__new__(cls, run_id)

    def __init__(self, client: AsyncClient, run_id: str, nodes: Iterable[Node[Any]] = ()) -> None:
        self.id = RunId(run_id)
        self._client = client
        self._nodes = list(nodes)

    def __str__(self) -> str:
        return self.id

    def __repr__(self) -> str:
        return f"<run {self.id}>"

    async def wait(self, timeout: Duration | None = None) -> str:
        """Waits for the run to finish and returns its state.

        Raises `TimedOut` after `timeout` seconds; the run continues.
        """
        return await self._client.runs.wait(self.id, timeout)

    async def status(self) -> str:
        """Returns the run's current state."""
        return (await self._client.runs.get(self.id)).state

    async def jobs(self) -> list[JobView]:
        """Returns the run's jobs in submission order."""
        return await self._client.jobs.list(self.id)

    async def logs(self, job: str | None = None) -> str | dict[str, str]:
        """Returns one job's log or, if no job is given, all logs by job id."""
        if job is not None:
            return await self._client.jobs.logs(job, run=self.id)
        return {
            one.id: await self._client.jobs.logs(one.id, run=self.id) if one.attempts else ""
            for one in await self.jobs()
        }

    async def artifacts(self, job: str | None = None) -> list[JobFile]:
        """Returns the artifacts of one job or, if no job is given, of all jobs."""
        if job is not None:
            return await self._client.jobs.artifacts(job, run=self.id)
        return await self._client.runs.artifacts(self.id)

    async def cancel(self) -> None:
        """Cancels every unfinished job."""
        await self._client.runs.cancel(self.id)

    async def add(self, jobs: Iterable[TitanJob]) -> None:
        """Atomically adds jobs to the run, which must be active."""
        await self._client._add_jobs(self.id, jobs)

    async def signal(self, name: str, payload: Any = None, *, job: str | None = None) -> int:
        """Sends a signal to the run or one of its jobs. See `client.runs.signal`."""
        return await self._client.runs.signal(self.id, name, payload, job=job)

    def mutate(
        self, *, if_revision: int = 0, reason: str = ""
    ) -> AbstractAsyncContextManager[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises.

        `reason` is recorded in the run's history.
        """
        return self._client.runs.changing(self.id, if_revision=if_revision, reason=reason)

    def watch(self) -> AsyncIterator[RunChange]:
        """Yields the run and its jobs, then every change until the run finishes. Survives failovers."""
        return self._client.runs.watch(self.id)

    async def approve(self, gate: GateName, **how: Any) -> Decided:
        """Approves a gate in this run. See `client.gates.approve`."""
        return await self._client.gates.approve(gate, run=self.id, **how)

    async def reject(self, gate: GateName, **how: Any) -> Decided:
        """Rejects a gate in this run. See `client.gates.reject`."""
        return await self._client.gates.reject(gate, run=self.id, **how)

    async def pending_gates(self) -> list[GateView]:
        """Returns the run's gates that are waiting for approval."""
        return await self._client.gates.list(self.id)

    @overload
    async def result(self, node: Node[T], timeout: Duration | None = None) -> T: ...

    @overload
    async def result(self, node: T, timeout: Duration | None = None) -> T: ...

    async def result(self, node: Any, timeout: Duration | None = None) -> Any:
        """Waits for a node and returns its result. For a job id, returns the job's output.

        Raises `CallFailed` if the job finishes without a result, and `TimedOut` after `timeout`
        seconds.
        """
        return await self._client.jobs.result(self.id, node, timeout)

    async def results(self, timeout: Duration | None = None) -> dict[str, Any]:
        """Waits for all nodes of the submitted pipeline and returns their results by job id.

        For a saved pipeline or a file, the nodes are its functions, without the calls that they make.
        Transient results that stayed on the workers are left out.
        """
        return await self._client.runs.results(self.id, self._nodes, timeout, skip_transient=True)

    async def get_output(self, job: str) -> Any:
        """Returns a job's output. See `client.jobs.output`."""
        return await self._client.jobs.output(job, run=self.id)
