"""`client.volumes`: persistent volumes with their snapshots and folders."""

from __future__ import annotations

import builtins
from typing import Final

from titan.api.volumes import (
    AdoptFolder,
    DeleteFolder,
    DeleteVolume,
    FolderView,
    ListVolumes,
    RestoreVolume,
    ScheduleSnapshots,
    SnapshotVolume,
    UnscheduleSnapshots,
    VolumeSnapshot,
    VolumeView,
)
from titan.common.moments import Moment, check_moments
from titan.common.polling import Poll
from titan.common.user_log import warn
from titan.errors import Conflict, NotFound, TimedOut, UserError
from titan.sdk.listing import one_named, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.backups import why_not_times
from titan.spec.durations import Duration, seconds_of

_POLL_S: Final = 0.05


class Volumes(Noun[M]):
    """The operations of `titan volumes`."""

    @verb
    async def list(self, *, limit: int | None = None, state: str = "") -> builtins.list[VolumeView]:
        """Returns the persistent volumes by name, each with its worker, its job and its snapshots."""
        return selected(
            "volumes list",
            await self._session.read(ListVolumes(), list[VolumeView]),
            limit=limit,
            state=state,
        )

    @verb
    async def delete(self, name: str, *, allow_two_writers: bool = False) -> None:
        """Deletes a volume with its snapshots and replaced folders.

        `allow_two_writers` is as for `volumes.restore`. Raises `NotFound`, or `Conflict` while a job
        uses it.
        """
        await self._session.write(DeleteVolume(name=name, allow_two_writers=allow_two_writers))

    @verb
    async def snapshot(
        self, name: str, *, stop: bool = False, timeout: Duration | None = None
    ) -> VolumeSnapshot:
        """Archives a volume in the blob store once no job uses it, and waits for that.

        `stop` stops the job that uses the volume, which starts again afterwards; a service requires it.
        Raises `NotFound`, `Conflict`, or `TimedOut` after `timeout` seconds while the snapshot continues.
        """
        timeout = seconds_of(timeout)
        number = await self._session.write(SnapshotVolume(name=name, stop=stop))
        poll = Poll(_POLL_S, timeout_s=timeout)
        while found := await self._session.read(ListVolumes(name=name), list[VolumeView]):
            volume = found[0]
            for snapshot in volume.snapshots:
                if snapshot.number == number:
                    if snapshot.warning:
                        warn("volume_snapshot", f"volume '{name}': {snapshot.warning}", once=False)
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

    @verb
    async def snapshots(
        self,
        name: str,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[VolumeSnapshot]:
        """Returns a volume's snapshots, oldest first. Raises `NotFound`."""
        check_moments(since=since, until=until)
        return selected(
            "volumes snapshots",
            list((await self._volume(name)).snapshots),
            limit=limit,
            since=since,
            until=until,
        )

    @verb
    async def restore(
        self, name: str, *, snapshot: int = 0, stop: bool = False, allow_two_writers: bool = False
    ) -> int:
        """Replaces a volume's content with a snapshot, by default the latest. Returns its number.

        The next job that uses the volume gets that content, on any worker, and the old folder is kept.
        `stop` stops the job that uses it now, which starts again. `allow_two_writers` accepts that the
        last writer may still be running on an offline worker. Raises `NotFound`, `Conflict`.
        """
        number: int = await self._session.write(
            RestoreVolume(
                name=name, snapshot=snapshot, stop=stop, allow_two_writers=allow_two_writers
            )
        )
        return number

    @verb
    async def schedule(
        self,
        name: str,
        *,
        every: Duration | None = None,
        cron: str = "",
        timezone: str = "",
        stop: bool = False,
    ) -> None:
        """Takes a snapshot of a volume at the interval `every` or at the times of `cron`.

        `stop` stops a service for each snapshot, which a service requires. Jobs are waited for.
        Raises `NotFound`, `UserError`.
        """
        if cron and (problem := why_not_times(cron, timezone=timezone)):
            raise UserError(problem)
        if timezone and not cron:
            raise UserError("a time zone needs a cron expression")
        every_ms = int((seconds_of(every, "every") or 0) * 1000)
        await self._session.write(
            ScheduleSnapshots(name=name, every_ms=every_ms, cron=cron, timezone=timezone, stop=stop)
        )

    @verb
    async def unschedule(self, name: str) -> bool:
        """Ends a volume's scheduled snapshots. Returns whether it had a schedule. Raises `NotFound`."""
        return bool(await self._session.write(UnscheduleSnapshots(name=name)))

    @verb
    async def folders(self, name: str) -> builtins.list[FolderView]:
        """Returns a volume's current folder, then its replaced and unknown ones. Raises `NotFound`."""
        return list((await self._volume(name)).folders)

    @verb
    async def adopt(
        self,
        name: str,
        folder: str = "",
        *,
        empty: bool = False,
        stop: bool = False,
        allow_two_writers: bool = False,
    ) -> str:
        """Makes a folder the volume's content, by default its only unknown one. Returns its name.

        With `empty`, the volume starts empty instead. Its other folders are kept. `stop` and
        `allow_two_writers` are as for `volumes.restore`. Raises `NotFound`, `Conflict`, `UserError`.
        """
        adopted: str = await self._session.write(
            AdoptFolder(
                name=name,
                folder=folder,
                empty=empty,
                stop=stop,
                allow_two_writers=allow_two_writers,
            )
        )
        return adopted

    @verb
    async def delete_folder(self, name: str, folder: str) -> None:
        """Deletes a replaced or unknown folder of a volume. Raises `NotFound`, `UserError`."""
        await self._session.write(DeleteFolder(name=name, folder=folder))

    @verb
    async def get(self, name: str) -> VolumeView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return one_named("volumes list", await self.list(), name)

    async def _volume(self, name: str) -> VolumeView:
        for one in await self.list():
            if one.name == name:
                return one
        raise NotFound(f"volume '{name}' not found")
