"""Persistent volumes over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.volumes import DeleteVolume, ListVolumes, RestoreVolume, SnapshotVolume, VolumeView
from titan.master.http.derived import reads, writes
from titan.master.http.endpoint import Page, ReadQuery


class SnapshotRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`stop` stops the job that uses the volume, which starts again afterwards."""

    stop: bool = False


class RestoreRequest(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`snapshot` 0 is the latest. `stop` stops the job that uses the volume, which starts again."""

    snapshot: int = 0
    stop: bool = False


class VolumeChange(msgspec.Struct, frozen=True):
    """`snapshot` is the one that is being taken or restored; 0 after a deletion."""

    index: int
    snapshot: int = 0


_ONE: Final = "/api/v1/volumes/{name}"
ENDPOINTS: Final = (
    reads("/api/v1/volumes", ListVolumes, "List volumes", Page[VolumeView], ReadQuery),
    writes("POST", f"{_ONE}/snapshot", SnapshotVolume, "Take a snapshot of a volume", VolumeChange,
           body=SnapshotRequest, result=lambda done: VolumeChange(done.index, done.value)),
    writes("POST", f"{_ONE}/restore", RestoreVolume, "Restore a volume from a snapshot",
           VolumeChange, body=RestoreRequest,
           result=lambda done: VolumeChange(done.index, done.value)),
    writes("DELETE", _ONE, DeleteVolume, "Delete a volume", VolumeChange),
)  # fmt: skip
