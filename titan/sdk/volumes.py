"""Persistent volumes, as a client sees them."""

from __future__ import annotations

from typing import Final

from titan.api.volumes import (
    DeleteVolume,
    ListVolumes,
    RestoreVolume,
    SnapshotVolume,
    VolumeSnapshot,
    VolumeView,
)
from titan.errors import Conflict, NotFound, TimedOut
from titan.polling import Poll
from titan.sdk.transport.session import ClientCore
from titan.spec.durations import Duration, seconds_of

_POLL_S: Final = 0.2


class VolumesApi(ClientCore):
    """Folders that outlive attempts and deploys, and their snapshots."""

    async def list_volumes(self) -> list[VolumeView]:
        """Returns the persistent volumes by name, each with its worker, its job and its snapshots."""
        return await self._read(ListVolumes(), list[VolumeView])

    async def _volume_snapshots(self, name: str) -> list[VolumeSnapshot]:
        """Returns a volume's snapshots, oldest first. Raises `NotFound`."""
        for one in await self.list_volumes():
            if one.name == name:
                return list(one.snapshots)
        raise NotFound(f"volume '{name}' not found")

    async def snapshot_volume(
        self, name: str, *, stop: bool = False, timeout: Duration | None = None
    ) -> VolumeSnapshot:
        """Archives a volume in the blob store once no job uses it, and waits for that.

        `stop` stops the job that uses the volume, which starts again afterwards; a service requires it.
        Raises `NotFound`, `Conflict`, or `TimedOut` after `timeout` seconds while the snapshot continues.
        """
        timeout = seconds_of(timeout)
        number = await self._write(SnapshotVolume(name=name, stop=stop))
        poll = Poll(_POLL_S, timeout_s=timeout)
        while found := await self._read(ListVolumes(name=name), list[VolumeView]):
            volume = found[0]
            for snapshot in volume.snapshots:
                if snapshot.number == number:
                    return snapshot
            if volume.pending_snapshot != number:
                raise Conflict(f"the snapshot of volume '{name}' failed: {volume.snapshot_error}")
            if volume.state == "unavailable":
                raise Conflict(
                    f"worker {volume.worker_name} went offline during the snapshot of '{name}'",
                    hint="the snapshot continues when the worker returns",
                )
            if not await poll.again():
                raise TimedOut(f"the snapshot of volume '{name}' is not finished yet")
        raise Conflict(f"volume '{name}' was deleted during its snapshot")

    async def restore_volume(self, name: str, *, snapshot: int = 0, stop: bool = False) -> int:
        """Replaces a volume's content with a snapshot, by default the latest. Returns its number.

        The next job that uses the volume gets that content, on any worker. `stop` stops the job that
        uses it now, which starts again. Raises `NotFound`, `Conflict`.
        """
        number: int = await self._write(RestoreVolume(name=name, snapshot=snapshot, stop=stop))
        return number

    async def delete_volume(self, name: str) -> None:
        """Deletes a volume and its snapshots. Raises `NotFound`, or `Conflict` while a job uses it."""
        await self._write(DeleteVolume(name=name))
