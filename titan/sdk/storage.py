"""Storage usage and budgets, as a client sees them."""

from __future__ import annotations

import msgspec

from titan.api.cluster import Retention
from titan.api.objects import (
    ListStorageLocations,
    StorageLocation,
    UseStorage,
    bucket_settings,
)
from titan.api.retention import (
    ListPipelineRetention,
    PipelineRetention,
    SetPipelineRetention,
    size_limit,
)
from titan.api.storage import PruneRuns, StorageView, budget_command
from titan.errors import UserError
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import OBJECT_PROBE_S
from titan.sdk.fleet import FleetApi
from titan.spec.version_gates import Since
from titan.wire.messages import BucketProbed, GetStorage, ProbeBucket, ReadDone


class StorageApi(FleetApi):
    """The memory and disk of the masters, and object storage."""

    async def storage_usage(self) -> list[StorageView]:
        """Returns the usage and budgets of the cluster, named `*`, and of the client's namespace. In the
        default namespace it returns every namespace."""
        found = await self._ask(GetStorage(is_fresh=True), ReadDone)
        return msgspec.msgpack.decode(found.value, type=list[StorageView])

    async def set_storage_budget(
        self,
        name: str = "*",
        *,
        memory: int | str | None = None,
        disk: int | str | None = None,
    ) -> None:
        """Sets the budgets of the namespace `name`, or of the cluster. Each is a number of bytes, a size
        such as `"2GiB"`, or `"default"`; None leaves it unchanged. Raises `UserError`."""
        await self._write(budget_command(name, memory=memory, disk=disk))

    async def _set_storage_budget(
        self,
        name: str = "*",
        *,
        memory: int | str | None = None,
        disk: int | str | None = None,
    ) -> None:
        """Sets the budgets of the namespace `name`, or of the cluster. Each is a number of bytes, a size
        such as `"2GiB"`, or `"default"`; None leaves it unchanged. Raises `UserError`."""
        if name == "*":
            self._refuse_in_namespace("this would be the budget", instead=repr(self.namespace))
        await self.set_storage_budget(name, memory=memory, disk=disk)

    def _refuse_in_namespace(self, effect: str, *, instead: str) -> None:
        if self.namespace != DEFAULT_NAMESPACE:
            raise UserError(
                f"{effect} of every namespace, not only of {self.namespace}",
                hint=f"pass {instead}, or use a client of the default namespace",
            )

    async def prune_runs(self, *, older_than_s: float) -> int:
        """Deletes the namespace's runs that finished at least `older_than_s` seconds ago, with their logs
        and artifacts. Returns how many."""
        total = 0
        while deleted := await self._write(PruneRuns(older_than_ms=round(older_than_s * 1000))):
            total += deleted
        return total

    async def list_pipeline_retention(self) -> list[PipelineRetention]:
        """Returns the pipelines of the namespace that have their own retention limits."""
        return await self._read(ListPipelineRetention(), list[PipelineRetention])

    async def set_pipeline_retention(
        self,
        name: str,
        *,
        runs: int | None = None,
        keep_s: float | None = None,
        size: int | str | None = None,
        completed_s: float | None = None,
    ) -> None:
        """Limits the finished runs of a pipeline. None leaves a limit unchanged, and 0 removes it.

        - `runs`: how many of the newest runs to keep.
        - `keep_s`: seconds to keep a run, which may be longer than the cluster keeps others.
        - `size`: the total size of their files, in bytes or as a size such as `"50GB"`.
        - `completed_s`: seconds after which completed runs are deleted, while the others stay.
        """
        keep_ms = None if keep_s is None else round(keep_s * 1000)
        completed_ms = None if completed_s is None else round(completed_s * 1000)
        if completed_ms is not None:
            await self._need_version(Since.SUCCESS_RETENTION, what="a limit for completed runs")
        await self._write(
            SetPipelineRetention(
                name=name,
                runs_max=runs,
                keep_ms=keep_ms,
                bytes_max=size_limit(size),
                completed_ms=completed_ms,
            )
        )

    async def _get_retention(self, *, pipeline: str = "") -> Retention | PipelineRetention:
        """Returns the cluster's retention policy, or a `pipeline`'s own limits, where 0 is none."""
        if not pipeline:
            return await self.get_retention()
        own = [one for one in await self.list_pipeline_retention() if one.name == pipeline]
        return (
            own[0] if own else PipelineRetention(name=pipeline, runs_max=0, keep_ms=0, bytes_max=0)
        )

    async def _set_retention(
        self,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        keep_s: float | None = None,
        files_s: float | None = None,
        size: int | str | None = None,
        pipeline: str = "",
        history_s: float | None = None,
        reset: bool = False,
        completed_s: float | None = None,
    ) -> Retention | PipelineRetention:
        """Updates and returns the retention policy. Omitted settings are unchanged; 0 removes a limit.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `keep_s`: how long to keep a run after it finishes.
        - `files_s`: how long to keep an unreferenced file after its upload.
        - `size`: the total size of the finished runs' files, in bytes or as `"500GB"`.
        - `pipeline`: sets `runs`, `keep_s` and `size` for this pipeline alone.
        - `history_s`: how long to keep a run's record; `keep_s` and `size` then limit only its files.
        - `reset`: start from the default policy, in which no count deletes a run.
        - `completed_s`: with `pipeline`, how long to keep its completed runs at most.
        """
        if not pipeline:
            if completed_s is not None:
                raise UserError("completed_for applies to one pipeline or task", hint="name it")
            self._refuse_in_namespace("these limits would delete runs", instead="pipeline='NAME'")
            return await self._limit_cluster(
                runs=runs,
                jobs=jobs,
                keep_s=keep_s,
                files_s=files_s,
                size=size,
                history_s=history_s,
                reset=reset,
            )
        if reset or history_s is not None:
            raise UserError("records_for and reset apply to the cluster, not to one pipeline")
        if jobs is not None or files_s is not None:
            raise UserError("jobs and files_for apply to the cluster, not to one pipeline")
        await self.set_pipeline_retention(
            pipeline, runs=runs, keep_s=keep_s, size=size, completed_s=completed_s
        )
        return await self._get_retention(pipeline=pipeline)

    async def storage_locations(self) -> list[StorageLocation]:
        """Returns where blobs are stored: the masters, then each bucket."""
        return await self._read(ListStorageLocations(), list[StorageLocation])

    async def use_storage(
        self,
        location: str,
        *,
        endpoint: str = "",
        region: str = "",
        access_key: str = "",
        secret: str = "",
        ca: str = "",
        min_size: int | str = 0,
        migrate: bool = False,
        adopt: bool = False,
    ) -> None:
        """Stores new blobs in `s3://bucket/prefix`, or on the `"masters"`. Existing blobs stay readable.

        - `endpoint`, `ca`: the URL of an S3-compatible server, and PEM certificates to trust for it.
        - `access_key`, `secret`: the key's ID, and the *name* of the secret that holds the key. Without
          them, the masters use the AWS credential chain.
        - `min_size`: smaller blobs stay on the masters.
        - `migrate`: also move existing blobs, in the background.
        - `adopt`: after a restore, take over the original cluster's objects.

        Raises `UserError` if a master cannot write, read, list and delete in the bucket.
        """
        bucket = bucket_settings(
            location, endpoint=endpoint, region=region, access_key=access_key, secret=secret, ca=ca
        )
        command = UseStorage(bucket=bucket, min_bytes=size_limit(min_size) or 0, migrate=migrate)
        if bucket is not None:
            probe = ProbeBucket(bucket=bucket, adopt=adopt)
            found = await self._ask(probe, BucketProbed, slow_s=OBJECT_PROBE_S)
            command = msgspec.structs.replace(command, store=found.store, verifies=found.verifies)
        await self._write(command)
