"""The masters themselves over HTTP: who they are, who leads, who belongs."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.masters import Masters, masters_of
from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, ReadQuery
from titan.wire.messages import (
    AddMaster,
    LeaderNamed,
    Ok,
    RemoveMaster,
    SnapshotTaken,
    TakeSnapshot,
    TransferLeadership,
)


class Address(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The host:port at which workers and clients reach a master."""

    address: str


class To(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The next leader. If empty, the most up-to-date master is chosen."""

    address: str = ""


class Named(msgspec.Struct, frozen=True):
    """The current leader."""

    leader: str


class Snapshot(msgspec.Struct, frozen=True):
    """A snapshot that the leader has written to disk."""

    name: str
    size: int


async def get_cluster(api: Api, call: Call) -> Masters:
    """All masters."""
    return masters_of(await api.cluster())


async def add_master(api: Api, call: Call) -> Masters:
    """Let in a master that was started with --join."""
    await api.gateway.ask(AddMaster(address=call.body.address, who=api.who), Ok)
    return await get_cluster(api, call)


async def remove_master(api: Api, call: Call) -> Masters:
    """Remove a master for good."""
    await api.gateway.ask(RemoveMaster(address=call.path["address"], who=api.who), Ok)
    return await get_cluster(api, call)


async def transfer(api: Api, call: Call) -> Named:
    """Hand the leadership over."""
    order = TransferLeadership(address=call.body.address, who=api.who)
    done = await api.gateway.ask(order, LeaderNamed)
    return Named(done.address)


async def snapshot(api: Api, call: Call) -> Snapshot:
    """Write a snapshot now."""
    done = await api.gateway.ask(TakeSnapshot(), SnapshotTaken)
    return Snapshot(done.name, done.size)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/cluster", Can.VIEW, get_cluster, "Get cluster status", Masters, ReadQuery,
             in_outage=True),
    Endpoint("POST", "/api/v1/cluster/masters", Can.MANAGE_MASTERS, add_master, "Add a master",
             Masters, body=Address),
    Endpoint("DELETE", "/api/v1/cluster/masters/{address}", Can.MANAGE_MASTERS, remove_master,
             "Remove a master", Masters),
    Endpoint("POST", "/api/v1/cluster/transfer", Can.MANAGE_MASTERS, transfer,
             "Transfer leadership", Named, body=To),
    Endpoint("POST", "/api/v1/cluster/snapshot", Can.MANAGE_MASTERS, snapshot, "Take a snapshot",
             Snapshot),
)  # fmt: skip
