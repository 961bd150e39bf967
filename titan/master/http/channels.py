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
from titan.master.http.derived import reads, writes
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.spec.channels import why_not_address
from titan.spec.pace import why_not_timezone


class NewChannel(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A notification channel. Omitted fields are unchanged.

    `on` maps cluster-wide event kinds to delays in milliseconds; a new channel defaults to all kinds.
    `quiet` (such as 22:00-07:00) and `digest` (15m or 08:00) use `timezone`; "" or none disables them.
    The kinds in `urgent` bypass both.
    """

    address: str = ""
    on: dict[str, int] | None = None
    quiet: str | None = None
    digest: str | None = None
    timezone: str | None = None
    urgent: tuple[str, ...] | None = None


class ChannelChange(msgspec.Struct, frozen=True):
    """`done` is `made`, `changed`, `removed`, or the number of the test notification."""

    index: int
    done: str | int


class NoticeQuery(msgspec.Struct, frozen=True):
    """Filters by channel or by notification number."""

    channel: str = ""
    number: int = 0
    limit: int = 100
    consistent: bool = False


async def set_channel(api: Api, call: Call) -> ChannelChange:
    """Add one, or change it."""
    new: NewChannel = call.body
    if new.address and (problem := why_not_address(new.address)):
        raise UserError(problem)
    if new.timezone and (problem := why_not_timezone(new.timezone)):
        raise UserError(problem)
    fields = msgspec.structs.asdict(new)
    fields |= {name: "" for name in ("quiet", "digest") if fields[name] == "none"}
    command = SetChannel(name=call.path["name"], **fields)
    done = await api.write(command, key=call.idempotency_key)
    return ChannelChange(done.index, done.value)


_ONE: Final = "/api/v1/channels/{name}"
ENDPOINTS: Final = (
    reads("/api/v1/channels", ListChannels, "List channels", Page[ChannelView], ReadQuery),
    Endpoint("PUT", _ONE, Can.SET_CHANNELS, set_channel, "Create or update a notification channel",
             ChannelChange, body=NewChannel),
    writes("DELETE", _ONE, RemoveChannel, "Delete a notification channel", ChannelChange,
           result=lambda done: ChannelChange(done.index, "removed")),
    writes("POST", f"{_ONE}/test", TryChannel, "Send a test notification", ChannelChange,
           result=lambda done: ChannelChange(done.index, done.value)),
    reads("/api/v1/notices", ListNotices, "List notifications", Page[NoticeView], NoticeQuery),
)  # fmt: skip
