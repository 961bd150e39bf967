"""Channels, as a client sees them: where people are told what needs them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Final

from titan.api.channels import (
    ChannelView,
    ListChannels,
    ListNotices,
    NoticeView,
    RemoveChannel,
    SetChannel,
    TryChannel,
)
from titan.common.polling import Poll
from titan.errors import NotFound, TimedOut, UserError
from titan.sdk.caller import several
from titan.sdk.session import ClientCore
from titan.spec.channels import why_not_address
from titan.spec.durations import Duration, seconds_of
from titan.spec.pace import why_not_timezone

_LOOK_PERIOD_S: Final = 0.2


class ChannelsApi(ClientCore):
    """Where people are told what needs them, and what they were told."""

    async def list_channels(self) -> list[ChannelView]:
        """Returns the notification channels by name, with their subscriptions and delivery status."""
        return await self._read(ListChannels(), list[ChannelView])

    async def set_channel(
        self,
        name: str,
        address: str = "",
        *,
        on: Mapping[str, Duration] | None = None,
        quiet: str | None = None,
        digest: str | timedelta | None = None,
        timezone: str | None = None,
        urgent: Sequence[str] | None = None,
    ) -> None:
        """Like `channels.set`, except that a number in `on` is in milliseconds."""
        delays = on and {
            kind: one / 1000 if isinstance(one, int | float) else one for kind, one in on.items()
        }
        await self._set_channel(
            name, address, on=delays, quiet=quiet, digest=digest, timezone=timezone, urgent=urgent
        )

    async def _set_channel(
        self,
        name: str,
        address: str = "",
        *,
        on: Mapping[str, Duration] | Sequence[str] | None = None,
        quiet: str | None = None,
        digest: Duration | None = None,
        timezone: str | None = None,
        urgent: Sequence[str] | None = None,
    ) -> None:
        """Creates or updates a notification channel. Raises `UserError` for invalid settings.

        - `on`: the cluster-wide events and their delays, such as `{"failed": 0, "late": "30m"}`,
          or only their names. None keeps the current setting, or subscribes a new channel to all events.
        - `quiet`: quiet hours in `timezone`, such as `"22:00-07:00"`. Notifications are held until
          they end. `""` disables them.
        - `digest`: batches notifications by interval (`"15m"`) or time of day in `timezone`
          (`"08:00"`). `""` disables batching.
        - `urgent`: the kinds of events that bypass `quiet` and `digest`.
        """
        if on is not None and not isinstance(on, Mapping):
            on = dict.fromkeys([on] if isinstance(on, str) else on, 0)
        if address and (problem := why_not_address(address)):
            raise UserError(problem)
        if timezone and (problem := why_not_timezone(timezone)):
            raise UserError(problem)
        command = SetChannel(
            name=name,
            address=address,
            on=None if on is None else {kind: _delay_ms(one) for kind, one in on.items()},
            quiet=quiet,
            digest=digest if isinstance(digest, str | None) else f"{seconds_of(digest):.0f}s",
            timezone=timezone,
            urgent=None if urgent is None else several(urgent),
        )
        await self._write(command)

    async def delete_channel(self, name: str) -> None:
        """Deletes a notification channel and its pending notifications. Raises `NotFound`."""
        await self._write(RemoveChannel(name=name))

    async def test_channel(self, name: str, *, timeout_s: float = 30.0) -> NoticeView:
        """Sends a test notification and returns the delivery result.

        In the result, `answer` is the receiver's response and `problem` is the error, if any. Raises
        `NotFound` or `TimedOut`.
        """
        number = await self._write(TryChannel(name=name))
        poll = Poll(_LOOK_PERIOD_S, timeout_s=None)
        try:
            async with asyncio.timeout(timeout_s):  # unlike `Poll`, it also ends a read that hangs
                while found := await self._read(ListNotices(number=number), list[NoticeView]):
                    if found[0].settled_ms:
                        return found[0]
                    await poll.again()
        except TimeoutError:
            raise TimedOut(
                f"the test notification to {name} was not sent within {timeout_s:g} s"
            ) from None
        raise NotFound(f"the test notification to {name} was displaced by newer notifications")

    async def list_notices(self, channel: str = "", *, limit: int = 100) -> list[NoticeView]:
        """Returns sent and pending notifications, newest first."""
        return await self._read(ListNotices(channel=channel, limit=limit), list[NoticeView])


def _delay_ms(given: Duration | None) -> int:
    return round(seconds_of(given or 0, "on") * 1000)
