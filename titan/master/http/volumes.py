"""Persistent volumes over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.nouns.volumes import VolumeChange
from titan.api.rules import Can
from titan.api.volumes import (
    ListVolumes,
    ScheduleSnapshots,
    SnapshotSchedule,
    VolumeView,
)
from titan.errors import UserError
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.spec.backups import why_not_times


class SnapshotScheduleEdit(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The settings to change; all others stay. `cron` replaces an interval."""

    cron: str | None = None
    timezone: str | None = None
    stop: bool | None = None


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


ENDPOINTS: Final = (
    Endpoint("PATCH", "/api/v1/volumes/{name}/schedule", Can.MANAGE_VOLUMES, edit_schedule,
             "Change some settings of a volume's schedule", VolumeChange, body=SnapshotScheduleEdit),
)  # fmt: skip
