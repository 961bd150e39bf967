"""`client.cluster.storage` and `client.cluster.retention`: where data is kept, and for how long."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from titan.api.cluster import GetRetention, Retention, SetRetention
from titan.api.nouns import cluster
from titan.api.operations.verbs import M, verb
from titan.api.retention import (
    ListPipelineRetention,
    PipelineRetention,
    SetPipelineRetention,
    size_limit,
)
from titan.api.storage import StorageView, budget_command
from titan.errors import UserError
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import DURATION_MS_MAX
from titan.sdk.nouns import Noun
from titan.spec.durations import Duration, seconds_of
from titan.wire.messages import (
    GetStorage,
    ReadDone,
)

if TYPE_CHECKING:
    from titan.sdk.session import Session


class ClusterRetention(Noun[M]):
    """The operations of `titan cluster retention`."""

    @verb
    async def get(self, *, pipeline: str = "") -> Retention | PipelineRetention:
        """Returns the cluster's retention policy, or a `pipeline`'s own limits, where 0 is none."""
        if not pipeline:
            return await self._of_cluster()
        own = [one for one in await self._of_pipelines() if one.name == pipeline]
        return (
            own[0] if own else PipelineRetention(name=pipeline, runs_max=0, keep_ms=0, bytes_max=0)
        )

    @verb
    async def set(
        self,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        for_: Duration | None = None,
        files_for: Duration | None = None,
        size: int | str | None = None,
        pipeline: str = "",
        records_for: Duration | None = None,
        reset: bool = False,
        completed_for: Duration | None = None,
    ) -> Retention | PipelineRetention:
        """Updates and returns the retention policy. Omitted settings are unchanged; 0 removes a limit.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `for_`: how long to keep a run after it finishes.
        - `files_for`: how long to keep an unreferenced file after its upload.
        - `size`: the total size of the finished runs' files, in bytes or as `"500GB"`.
        - `pipeline`: sets `runs`, `for_` and `size` for this pipeline alone.
        - `records_for`: how long to keep a run's record; `for_` and `size` then limit only its files.
        - `reset`: start from the default policy, in which no count deletes a run.
        - `completed_for`: with `pipeline`, how long to keep its completed runs at most.
        """
        keep_s = seconds_of(for_, "for_")
        files_s = seconds_of(files_for, "files_for")
        history_s = seconds_of(records_for, "records_for")
        completed_s = seconds_of(completed_for, "completed_for")
        if not pipeline:
            if completed_s is not None:
                raise UserError("completed_for applies to one pipeline or task", hint="name it")
            _refuse_in_namespace(
                self._session, "these limits would delete runs", instead="pipeline='NAME'"
            )
            order = SetRetention(
                runs_max=runs,
                jobs_max=jobs,
                keep_ms=_ms(keep_s),
                lease_ms=_ms(files_s),
                bytes_max=size_limit(size),
                history_ms=_ms(history_s),
                reset=reset,
                zero_lifts=0 in (runs, jobs, keep_s),
            )
            await self._session.write(order)
            return await self.get()
        if reset or history_s is not None:
            raise UserError("records_for and reset apply to the cluster, not to one pipeline")
        if jobs is not None or files_s is not None:
            raise UserError("jobs and files_for apply to the cluster, not to one pipeline")
        await self._session.write(
            SetPipelineRetention(
                name=pipeline,
                runs_max=runs,
                keep_ms=None if keep_s is None else round(keep_s * 1000),
                bytes_max=size_limit(size),
                completed_ms=None if completed_s is None else round(completed_s * 1000),
            )
        )
        return await self.get(pipeline=pipeline)

    async def _of_cluster(self) -> Retention:
        return await self._session.read(GetRetention(), Retention)

    async def _of_pipelines(self) -> list[PipelineRetention]:
        return await self._session.read(ListPipelineRetention(), list[PipelineRetention])


class ClusterStorage(Noun[M], cluster.ClusterStorage[M]):
    """The operations of `titan cluster storage`."""

    @verb
    async def get(self) -> list[StorageView]:
        """Returns the usage and budgets of the cluster, named `*`, and of the client's namespace. In the
        default namespace it returns every namespace.
        """
        found = await self._session.ask(GetStorage(is_fresh=True), ReadDone)
        return msgspec.msgpack.decode(found.value, type=list[StorageView])

    @verb
    async def set(
        self, name: str = "*", *, memory: int | str | None = None, disk: int | str | None = None
    ) -> None:
        """Sets the budgets of the namespace `name`, or of the cluster. Each is a number of bytes, a size
        such as `"2GiB"`, or `"default"`; None leaves it unchanged. Raises `UserError`.
        """
        if name == "*":
            _refuse_in_namespace(
                self._session, "this would be the budget", instead=repr(self._client.namespace)
            )
        await self._session.write(budget_command(name, memory=memory, disk=disk))


def _refuse_in_namespace(session: Session, effect: str, *, instead: str) -> None:
    if session.current_namespace != DEFAULT_NAMESPACE:
        raise UserError(
            f"{effect} of every namespace, not only of {session.current_namespace}",
            hint=f"pass {instead}, or use a client of the default namespace",
        )


def _ms(seconds: float | None) -> int | None:
    return None if seconds is None else int(min(seconds * 1000, DURATION_MS_MAX + 1))
