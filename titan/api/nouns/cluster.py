"""The settings of `client.cluster` that need no file of the user's."""

from __future__ import annotations

import msgspec

from titan.api.backups import BackupPlanView, DropBackups, ListBackupPlans
from titan.api.objects import ListStorageLocations, StorageLocation, UseStorage, bucket_settings
from titan.api.operations.declarations import Change, Changed, Effect, Lookup, PlannedChange
from titan.api.operations.verbs import M, Noun
from titan.api.retention import size_limit
from titan.api.rules import Can
from titan.api.storage import PruneRuns
from titan.limits import OBJECT_PROBE_S
from titan.spec.durations import Duration, ms_of
from titan.wire.messages import BucketProbed, ProbeBucket


class Dropped(Changed, frozen=True):
    """The plan was deleted at log position `index`."""

    done: str = "dropped"


class ClusterBackups(Noun[M]):
    """The operations of `titan cluster backups`."""

    @Lookup("GET /cluster/backups")
    async def get(self) -> list[BackupPlanView]:
        """List the backup plans by destination, with the next backup time and recent results."""
        return await self._session.read(ListBackupPlans(), list[BackupPlanView])

    @Change("DELETE /cluster/backups", Can.MANAGE_MASTERS, answer=Dropped)
    async def disable(self, to: str) -> None:
        """Delete a backup plan.

        Existing backups are kept.

        - `to`: the plan's destination.

        Raises `NotFound`.
        """
        await self._write(DropBackups(to=to))


class ClusterStorage(Noun[M]):
    """The operations of `titan cluster storage`."""

    @Lookup("GET /storage/locations")
    async def locations(self) -> list[StorageLocation]:
        """List where blobs are stored: the masters, then each bucket."""
        return await self._session.read(ListStorageLocations(), list[StorageLocation])

    @PlannedChange(permission=Can.OPERATE)
    async def prune(self, *, older_than: Duration) -> int:
        """Delete a namespace's finished runs, logs and artifacts.

        - `older_than`: the time since the run finished; 0s deletes all finished runs.

        Returns how many runs it has deleted.
        """
        command, total = PruneRuns(older_than_ms=ms_of(older_than, "older_than")), 0
        while deleted := await self._write(command):
            total += deleted
        return total

    @Change(
        "PUT /storage/location",
        Can.MANAGE_MASTERS,
        fields={"secret_name": "secret"},
        flags={
            "endpoint": "--endpoint URL",
            "access_key": "--access-key ID",
            "secret_name": "--secret-name NAME",
            "ca": "",
            "min_size": "",
        },
        answer=Effect,
    )
    async def use(
        self,
        location: str,
        *,
        endpoint: str = "",
        region: str = "",
        access_key: str = "",
        secret_name: str = "",
        ca: str = "",
        min_size: int | str = 0,
        migrate: bool = False,
        adopt: bool = False,
    ) -> None:
        """Choose where new blobs are stored.

        `location` is s3://bucket/prefix, or `masters`. Existing blobs stay readable. A bucket is tested
        first.

        - `endpoint`: the URL of an S3-compatible server.
        - `region`: the bucket's region.
        - `access_key`: the ID of the access key. Without it, the masters use the AWS credential chain.
        - `secret_name`: the name of the secret that holds that key.
        - `ca`: PEM certificates to trust for the `endpoint`.
        - `min_size`: smaller blobs stay on the masters.
        - `migrate`: also move existing blobs, in the background.
        - `adopt`: after a restore, take over the original cluster's objects.

        Raises `UserError` if a master cannot write, read, list and delete in the bucket.
        """
        bucket = bucket_settings(
            location,
            endpoint=endpoint,
            region=region,
            access_key=access_key,
            secret=secret_name,
            ca=ca,
        )
        command = UseStorage(bucket=bucket, min_bytes=size_limit(min_size) or 0, migrate=migrate)
        if bucket is not None:
            probe = ProbeBucket(bucket=bucket, adopt=adopt)
            found = await self._session.ask(probe, BucketProbed, slow_s=OBJECT_PROBE_S)
            command = msgspec.structs.replace(command, store=found.store, verifies=found.verifies)
        await self._write(command)
