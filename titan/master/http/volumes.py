"""Persistent volumes over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.rules import Can
from titan.api.volumes import (
    AdoptFolder,
    DeleteFolder,
    DeleteVolume,
    ListVolumes,
    RestoreVolume,
    ScheduleSnapshots,
    SnapshotSchedule,
    SnapshotVolume,
    UnscheduleSnapshots,
    VolumeView,
)
from titan.errors import UserError
from titan.master.http.api import Api
from titan.master.http.derived import reads, writes
from titan.master.http.effects import of_deletion
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.spec.backups import why_not_times


class SnapshotRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`stop` stops the job that uses the volume, which starts again afterwards."""

    stop: bool = False


class RestoreRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`snapshot` 0 is the latest. `stop` stops the job that uses the volume, which starts again.

    `allow_two_writers` accepts that the last writer may still be running on an offline worker.
    """

    snapshot: int = 0
    stop: bool = False
    allow_two_writers: bool = False


class AdoptRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Without `folder` or `empty`, the only unknown folder. The other fields are those of a restore."""

    folder: str = ""
    empty: bool = False
    stop: bool = False
    allow_two_writers: bool = False


class SnapshotScheduleRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Either `every_ms` or `cron`. `stop` stops the volume's service for each snapshot."""

    every_ms: int = 0
    cron: str = ""
    timezone: str = ""
    stop: bool = False

    def __post_init__(self) -> None:
        if self.cron and (problem := why_not_times(self.cron, timezone=self.timezone)):
            raise ValueError(problem)


class SnapshotScheduleEdit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings to change; all others stay. `cron` replaces an interval."""

    cron: str | None = None
    timezone: str | None = None
    stop: bool | None = None


class DeleteVolumeQuery(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`allow_two_writers` is that of a restore."""

    allow_two_writers: bool = False
    dry_run: bool = False


class VolumeChange(msgspec.Struct, frozen=True):
    """`snapshot` is the one that is being taken or restored; otherwise 0."""

    index: int
    snapshot: int = 0


class VolumeDeleted(VolumeChange, frozen=True):
    """A `dry_run` changes nothing, and says in `effects` what the request would do."""

    effects: list[str] = []


async def edit_schedule(api: Api, call: Call) -> VolumeChange:
    """A volume without a schedule gets one. A change between the read and the write is a conflict."""
    await api.catch_up()
    name = call.path["name"]
    found: list[VolumeView] = api.read(ListVolumes(name=name))
    known = (found[0].schedule if found else None) or SnapshotSchedule()
    new = msgspec.structs.replace(known, **call.edited)
    if new.cron and (problem := why_not_times(new.cron, timezone=new.timezone)):
        raise UserError(problem)
    every_ms = 0 if new.cron else new.every_ms
    command = ScheduleSnapshots(
        name=name,
        every_ms=every_ms,
        cron=new.cron,
        timezone=new.timezone,
        stop=new.stop,
        if_revision=known.revision,
    )
    return VolumeChange((await api.write(command, key=call.idempotency_key)).index)


_ONE: Final = "/api/v1/volumes/{name}"
ENDPOINTS: Final = (
    reads("/api/v1/volumes", ListVolumes, "List volumes", Page[VolumeView], ReadQuery),
    writes("POST", f"{_ONE}/snapshot", SnapshotVolume, "Take a snapshot of a volume", VolumeChange,
           body=SnapshotRequest, result=lambda done: VolumeChange(done.index, done.value)),
    writes("POST", f"{_ONE}/restore", RestoreVolume, "Restore a volume from a snapshot",
           VolumeChange, body=RestoreRequest,
           result=lambda done: VolumeChange(done.index, done.value)),
    writes("PUT", f"{_ONE}/schedule", ScheduleSnapshots, "Schedule snapshots of a volume",
           VolumeChange, body=SnapshotScheduleRequest),
    Endpoint("PATCH", f"{_ONE}/schedule", Can.MANAGE_VOLUMES, edit_schedule,
             "Change some settings of a volume's schedule", VolumeChange, body=SnapshotScheduleEdit),
    writes("DELETE", f"{_ONE}/schedule", UnscheduleSnapshots,
           "End the scheduled snapshots of a volume", VolumeChange),
    writes("POST", f"{_ONE}/adopt", AdoptFolder, "Make a folder the content of a volume",
           VolumeChange, body=AdoptRequest),
    writes("DELETE", f"{_ONE}/folders/{{folder}}", DeleteFolder,
           "Delete a replaced or unknown folder of a volume", VolumeChange),
    writes("DELETE", _ONE, DeleteVolume, "Delete a volume", VolumeDeleted, query=DeleteVolumeQuery,
           effects=of_deletion),
)  # fmt: skip
