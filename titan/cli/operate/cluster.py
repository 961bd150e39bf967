"""`titan cluster`: the masters."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Final

import click
import msgspec

from titan.api.backups import BackupPlanView
from titan.api.masters import masters_of, version_of
from titan.api.printed import as_printed
from titan.api.workers import WorkerView
from titan.cli import ask, output
from titan.cli.groups import Group
from titan.cli.operate import backup, recovery_key, scheduled_backups
from titan.cli.operate.cluster_inspect import inspect
from titan.cli.operate.retention import retention
from titan.cli.options import json_option, masters_option
from titan.config import split_address
from titan.sdk import caller
from titan.spec.version_gates import Since
from titan.wire.messages import (
    AddMaster,
    ClusterInfo,
    LeaderNamed,
    MasterInfo,
    Message,
    RemoveMaster,
    TransferLeadership,
)

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

SNAPSHOT_TIMEOUT_S: Final = 150.0


@click.group(cls=Group)
def cluster() -> None:
    """Manage masters, failover, backup and restore.

    The masters replicate the cluster's state for high availability. Use backups for disaster
    recovery.

    \b
    Examples:
      titan cluster status
      titan cluster backups set --to /mnt/backups --every 6h
    """


@cluster.command()
@masters_option()
@json_option()
def status(*, masters: ask.Masters, as_json: bool) -> None:
    """Show the masters, their roles and the workers."""
    info, workers, plans = ask.run(masters, look)
    if as_json:
        output.print_json(
            {
                **as_printed(masters_of(info)),
                "workers": [as_printed(one) for one in workers],
                "backups": msgspec.to_builtins(plans),
            }
        )
        return
    version = f", version {version_of(info)}" if version_of(info) else ""
    output.say(f"cluster {info.cluster_id or '(not formed yet)'}{version}")
    if held := [one.address for one in info.masters if one.holds_version]:
        output.say(f"  version held for rollback by: {', '.join(held)}")
    output.print_table(
        ("master", "address", "http", "role", "member", "#term", "#applied", "#behind"),
        [
            (
                master.id or "-",
                master.address,
                master.http or "-",
                output.styled(master.role),
                "learner" if master.is_learner else "voter",
                str(master.term),
                str(master.applied_index),
                _behind(master, info),
            )
            for master in info.masters
        ],
        empty="no masters",
    )
    for master in info.masters:
        if master.impostor:
            output.say(_about_impostor(master))
    output.say("")
    output.print_table(
        ("worker", "name", "state", "capabilities", "#running", "#slots"),
        [
            (
                worker.id,
                worker.name,
                output.styled(worker.state),
                ", ".join(worker.capabilities),
                str(worker.running),
                str(worker.slots),
            )
            for worker in workers
        ],
        empty="no workers",
    )
    for plan in plans:
        output.say(f"\nbackups to {plan.to}: {scheduled_backups.how_it_goes(plan)}")


def _about_impostor(master: MasterInfo) -> str:
    return (
        f"\n{master.address}: {master.impostor} runs there, which is not the member {master.id}: its data "
        "was lost or swapped.\n  Start it with its old data; or replace the member: `titan cluster remove "
        f"{master.address}`, then start it with an empty directory and --join."
    )


def _behind(master: MasterInfo, info: ClusterInfo) -> str:
    if master.role == "down":
        return "-"
    return str(max(each.applied_index for each in info.masters) - master.applied_index)


@cluster.command()
@click.argument("address")
@masters_option()
def add(*, address: str, masters: ask.Masters) -> None:
    """Add a master to the cluster.

    Start it with --join first. It counts toward the quorum once it has caught up. Add one master
    at a time.
    """
    split_address(address)
    tell(masters, AddMaster(address=address, who=caller.who("cli")))
    output.say(f"{address} was added and is catching up")


@cluster.command()
@click.argument("address")
@masters_option()
def remove(*, address: str, masters: ask.Masters) -> None:
    """Remove a master permanently.

    Its process exits. Remove one master at a time. To replace a master that lost its disk,
    remove it and rejoin with an empty data directory.

    \b
    Examples:
      titan cluster remove 10.0.0.3:9090
      titan node --listen 10.0.0.3:9090 --data NEW --join 10.0.0.1:9090
    """
    split_address(address)
    tell(masters, RemoveMaster(address=address, who=caller.who("cli")))
    output.say(f"{address} was removed")


@cluster.command()
@click.argument("address", required=False, default="")
@masters_option()
def transfer(*, address: str, masters: ask.Masters) -> None:
    """Transfer leadership to another master.

    ADDRESS defaults to the most up-to-date master. Requests do not fail during the transfer.
    """
    answer = tell(masters, TransferLeadership(address=address, who=caller.who("cli")))
    assert isinstance(answer, LeaderNamed)
    output.say(f"{answer.address} is the leader")


for _command in (
    backup.snapshot,
    backup.snapshots,
    backup.restore,
    scheduled_backups.backups,
    retention,
):
    cluster.add_command(_command)
cluster.add_command(inspect)
cluster.add_command(recovery_key.recovery_key)


def tell(masters: ask.Masters, message: Message, *, timeout_s: float = ask.DEADLINE_S) -> Message:
    """One request to the cluster, through elections."""
    return asyncio.run(_tell(masters, message, timeout_s=timeout_s))


async def _tell(masters: ask.Masters, message: Message, *, timeout_s: float) -> Message:
    transport = await ask.transport(masters)
    try:
        return await transport.call(message, timeout_s=timeout_s)
    finally:
        await transport.close()


async def look(
    client: AsyncClient,
) -> tuple[ClusterInfo, list[WorkerView], list[BackupPlanView]]:
    """The masters as the asked one sees them, the workers, and how backups go; without a leader only the
    first."""
    info = await client.cluster_info()
    if not info.leader:
        return info, [], []
    plans = await client.list_backup_plans() if version_of(info) >= Since.BACKUPS else []
    return info, await client.list_workers(), plans
