"""Channels over HTTP: where people are told what needs them, and what they were told."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.channels import (
    ChannelView,
    ListChannels,
    ListNotices,
    NoticeView,
    RemoveChannel,
    SetChannel,
    TryChannel,
)
from titan.api.rules import Can
from titan.errors import UserError
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page
from titan.master.http.runs import ReadQuery
from titan.spec.channels import why_not_address
from titan.spec.pace import why_not_timezone


class NewChannel(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """`on`: what it is told of the whole cluster, by kind: after how many ms. What is left out stays; a new
    channel hears of everything. `quiet` is like 22:00-07:00, `digest` like 15m or 08:00, both in `timezone`
    and "" for none; `urgent` are kinds that wait for neither."""

    address: str = ""
    on: dict[str, int] | None = None
    quiet: str | None = None
    digest: str | None = None
    timezone: str | None = None
    urgent: tuple[str, ...] | None = None


class ChannelChange(msgspec.Struct, frozen=True):
    """It has taken effect. `done`: made, changed, removed, or the number of the notice that is sent."""

    index: int
    done: str | int


class NoticeQuery(msgspec.Struct, frozen=True):
    """To this channel, or only the notice of this number."""

    channel: str = ""
    number: int = 0
    limit: int = 100
    consistent: bool = False


async def list_channels(api: Api, call: Call) -> Page[ChannelView]:
    """By name: where each leads, what it is told, how it went last."""
    return Page(api.read(ListChannels()))


async def set_channel(api: Api, call: Call) -> ChannelChange:
    """Add one, or change it."""
    new: NewChannel = call.body
    if new.address and (problem := why_not_address(new.address)):
        raise UserError(problem)
    if new.timezone and (problem := why_not_timezone(new.timezone)):
        raise UserError(problem)
    command = SetChannel(name=call.path["name"], **msgspec.structs.asdict(new))
    done = await api.write(command, key=call.idempotency_key)
    return ChannelChange(done.index, done.value)


async def remove_channel(api: Api, call: Call) -> ChannelChange:
    """With what it has not been told yet."""
    done = await api.write(RemoveChannel(name=call.path["name"]), key=call.idempotency_key)
    return ChannelChange(done.index, "removed")


async def try_channel(api: Api, call: Call) -> ChannelChange:
    """Send a message now; `GET /notices?number=N` says what the other side answered."""
    done = await api.write(TryChannel(name=call.path["name"]), key=call.idempotency_key)
    return ChannelChange(done.index, done.value)


async def list_notices(api: Api, call: Call) -> Page[NoticeView]:
    """What people were told, or are to be, newest first."""
    asked: NoticeQuery = call.query
    query = ListNotices(channel=asked.channel, number=asked.number, limit=asked.limit)
    return Page(api.read(query))


_ONE: Final = "/api/v1/channels/{name}"
ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/channels", Can.VIEW, list_channels, "Channels", Page[ChannelView],
             ReadQuery),
    Endpoint("PUT", _ONE, Can.SET_CHANNELS, set_channel, "Set a channel", ChannelChange,
             body=NewChannel),
    Endpoint("DELETE", _ONE, Can.SET_CHANNELS, remove_channel, "Forget a channel", ChannelChange),
    Endpoint("POST", f"{_ONE}/test", Can.SET_CHANNELS, try_channel, "Try a channel", ChannelChange),
    Endpoint("GET", "/api/v1/notices", Can.VIEW, list_notices, "Notices", Page[NoticeView],
             NoticeQuery),
)  # fmt: skip
