"""Asks before a restored cluster takes over what its living original still uses."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.cli.confirmation import confirm
from titan.wire.messages import ClusterInfo, GetCluster

if TYPE_CHECKING:
    from titan.sdk import AsyncClient
    from titan.wire.connection import Connection

yes_option = click.option(
    "--yes",
    is_flag=True,
    help="After a restore, do not ask even if the original cluster still runs.",
)
adopt_option = click.option(
    "--adopt",
    is_flag=True,
    help="After a restore beside a running original, write to its destination. Its backups are kept.",
)
BACKUPS = "adds this copy's backups to those"
POOLS = "can end the workers and repeat the jobs"


async def age_of(client: AsyncClient) -> int:
    """0 unless the cluster was restored."""

    async def age(connection: Connection, _left_s: float) -> int:
        return connection.welcome.age

    return await client._session.transport.retry(age)


async def beside_original(client: AsyncClient) -> ClusterInfo | None:
    """What the cluster says of itself if it was restored and its original may still run."""
    if not await age_of(client):
        return None
    info = await client._session.ask(GetCluster(finds_original=True), ClusterInfo, slow_s=4)
    return info if info.original else None


async def is_recovery(client: AsyncClient) -> bool:
    """Whether its original served neither at the restore nor now, so that it continues the backups."""
    info = await client._session.ask(GetCluster(finds_original=True), ClusterInfo, slow_s=4)
    return not (info.original or info.is_drill)


def confirm_takeover(effect: str, *, original: str, yes: bool = False) -> None:
    """`effect` ends with what is the original's."""
    confirm(f"{effect} of the original cluster, last seen running at {original}", yes=yes)
