"""`titan volumes`: folders that outlive attempts and deploys, and their snapshots."""

from __future__ import annotations

import click

from titan.api.nouns.volumes import Volumes
from titan.api.printed import as_printed
from titan.api.volumes import FolderView, SnapshotSchedule, VolumeSnapshot, VolumeView
from titan.cli import output
from titan.cli.derived import add_plain_commands, reports, shows
from titan.cli.groups import Group
from titan.limits import VOLUME_SNAPSHOTS_MAX
from titan.sdk import AsyncClient
from titan.spec.byte_sizes import format_size
from titan.spec.durations import in_words


@click.group(cls=Group)
def volumes() -> None:
    """Manage volumes and their snapshots.

    \b
    Examples:
      titan volumes snapshot pgdata --stop
      titan volumes restore pgdata --snapshot 3
      titan volumes folders pgdata
    """


@shows(volumes, Volumes.list, get=Volumes.get)
def list_volumes(found: list[VolumeView]) -> None:
    rows = [
        (
            one.name,
            one.state.replace("_", " "),
            one.worker_name or "-",
            f"{one.run}/{one.job}" if one.run else "-",
            str(len(one.snapshots)),
            f"{output.ago(one.snapshots[-1].created_ms)} ago" if one.snapshots else "-",
            _when(one.schedule),
            str(sum(folder.state != "current" for folder in one.folders)),
        )
        for one in found
    ]
    columns = (
        "name",
        "state",
        "worker",
        "used by",
        "#snapshots",
        "latest",
        "schedule",
        "#kept folders",
    )
    output.print_table(columns, rows, empty="no volumes")
    for one in found:
        if one.problem:
            output.say(f"{one.name}: {one.problem}", err=True)


@shows(volumes, Volumes.snapshots)
async def snapshots(shown: list[VolumeSnapshot], *, name: str, client: AsyncClient) -> None:
    rows = [
        (str(one.number), format_size(one.size_bytes), f"{output.ago(one.created_ms)} ago")
        for one in shown
    ]
    output.print_table(("#snapshot", "#size", "taken"), rows, empty="no snapshots")
    for one in (one for one in shown if one.warning):
        output.say(f"warning: snapshot {one.number}: {one.warning}", err=True)
    if error := (await client.volumes.get(name)).snapshot_error:
        output.say(f"the last snapshot failed: {error}", err=True)


@shows(volumes, Volumes.snapshot)
def snapshot(made: VolumeSnapshot, *, name: str) -> None:
    """The command waits for the snapshot."""
    output.say(f"took snapshot {made.number} of {name} ({format_size(made.size_bytes)})")


@reports(volumes, Volumes.schedule)
async def schedule(_done: None, *, name: str, client: AsyncClient) -> None:
    """
    \b
    Examples:
      titan volumes schedule pgdata --cron '0 3 * * *' --stop
    """
    volume = await client.volumes.get(name)
    when = _when(volume.schedule)
    text = f"scheduled snapshots of {name}: {when}; the last {VOLUME_SNAPSHOTS_MAX} are kept"
    output.report(text, **as_printed(volume))


@reports(volumes, Volumes.unschedule)
async def unschedule(had_one: bool, /, *, name: str, client: AsyncClient) -> None:
    text = f"ended the scheduled snapshots of {name}" if had_one else f"{name} has no schedule"
    output.report(text, **as_printed(await client.volumes.get(name)))


@reports(volumes, Volumes.restore, snapshot={"type": click.IntRange(1, 2**31)})
def restore(number: int, *, name: str) -> None:
    output.report(
        f"the next job that uses {name} starts from snapshot {number}", name=name, snapshot=number
    )


@shows(volumes, Volumes.folders)
def folders(found: list[FolderView]) -> None:
    rows = [
        (
            one.name,
            one.state,
            one.worker_name,
            f"{output.ago(one.created_ms)} ago",
            f"{output.ago(one.since_ms)} ago" if one.since_ms else "-",
        )
        for one in found
    ]
    columns = ("folder", "state", "worker", "created", "replaced or found")
    output.print_table(columns, rows, empty="no folders")


@reports(volumes, Volumes.adopt)
def adopt(folder: str, *, name: str) -> None:
    output.report(
        f"the next job that uses {name} gets {folder or 'an empty folder'}",
        name=name,
        folder=folder,
    )


def _when(plan: SnapshotSchedule | None) -> str:
    if plan is None:
        return "-"
    return (
        f"every {in_words(plan.every_ms)}"
        if plan.every_ms
        else f"{plan.cron} {plan.timezone or 'UTC'}"
    )


add_plain_commands(volumes, Volumes)
