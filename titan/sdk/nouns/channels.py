"""`client.channels`: where people are notified, and what they were sent."""

from __future__ import annotations

import asyncio
import builtins
from collections.abc import Mapping, Sequence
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
from titan.common.moments import Moment, check_moments
from titan.common.polling import Poll
from titan.errors import NotFound, TimedOut, UserError
from titan.sdk.caller import several
from titan.sdk.listing import one_named, rows_needed, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.channels import why_not_address
from titan.spec.durations import Duration, seconds_of
from titan.spec.pace import why_not_timezone

_LOOK_PERIOD_S: Final = 0.2


class Channels(Noun[M]):
    """The operations of `titan channels`."""

    @verb
    async def list(self, *, limit: int | None = None) -> builtins.list[ChannelView]:
        """Returns the notification channels by name, with their subscriptions and delivery status."""
        return selected(
            "channels list",
            await self._session.read(ListChannels(), list[ChannelView]),
            limit=limit,
        )

    @verb
    async def set(
        self,
        name: str,
        address: str = "",
        *,
        on: Mapping[str, Duration] | Sequence[str] | None = None,
        quiet_hours: str | None = None,
        digest: Duration | None = None,
        timezone: str | None = None,
        urgent: Sequence[str] | None = None,
    ) -> ChannelView:
        """Creates or updates a notification channel. Raises `UserError` for invalid settings.

        - `on`: the cluster-wide events and their delays, such as `{"failed": 0, "late": "30m"}`,
          or only their names. None keeps the current setting, or subscribes a new channel to all events.
        - `quiet_hours`: quiet hours in `timezone`, such as `"22:00-07:00"`. Notifications are held until
          they end. `""` disables them.
        - `digest`: batches notifications by interval (`"15m"`) or time of day in `timezone`
          (`"08:00"`). `""` disables batching.
        - `urgent`: the kinds of events that bypass `quiet_hours` and `digest`.

        Returns the resulting state, as `channels.get` does.
        """
        command = _command(
            name, address, on=on, quiet=quiet_hours, digest=digest, timezone=timezone, urgent=urgent
        )
        await self._session.write(command)
        return await self.get(name)

    @verb
    async def delete(self, name: str) -> None:
        """Deletes a notification channel and its pending notifications. Raises `NotFound`."""
        await self._session.write(RemoveChannel(name=name))

    @verb
    async def test(self, name: str, *, timeout: Duration = 30.0) -> NoticeView:
        """Sends a test notification and returns the delivery result.

        In the result, `answer` is the receiver's response and `problem` is the error, if any. Raises
        `NotFound` or `TimedOut`.
        """
        timeout_s = seconds_of(timeout, "timeout")
        number = await self._session.write(TryChannel(name=name))
        poll = Poll(_LOOK_PERIOD_S, timeout_s=None)
        try:
            async with asyncio.timeout(timeout_s):  # unlike `Poll`, it also ends a read that hangs
                while found := await self._session.read(
                    ListNotices(number=number), list[NoticeView]
                ):
                    if found[0].settled_ms:
                        return found[0]
                    await poll.again()
        except TimeoutError:
            raise TimedOut(
                f"the test notification to {name} was not sent within {timeout_s:g} s"
            ) from None
        raise NotFound(f"the test notification to {name} was displaced by newer notifications")

    @verb
    async def messages(
        self,
        name: str = "",
        *,
        limit: int = 100,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[NoticeView]:
        """Returns sent and pending notifications, newest first."""
        check_moments(since=since, until=until)
        query = ListNotices(channel=name, limit=rows_needed(limit, since, until))
        found = await self._session.read(query, list[NoticeView])
        return selected("channels messages", found, limit=limit, since=since, until=until)

    @verb
    async def get(self, name: str) -> ChannelView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return one_named("channels list", await self.list(), name)


def _command(
    name: str,
    address: str,
    *,
    on: Mapping[str, Duration] | Sequence[str] | None,
    quiet: str | None,
    digest: Duration | None,
    timezone: str | None,
    urgent: Sequence[str] | None,
) -> SetChannel:
    """See `channels.set`. Raises `UserError`."""
    if on is not None and not isinstance(on, Mapping):
        on = dict.fromkeys([on] if isinstance(on, str) else on, 0)
    if address and (problem := why_not_address(address)):
        raise UserError(problem)
    if timezone and (problem := why_not_timezone(timezone)):
        raise UserError(problem)
    return SetChannel(
        name=name,
        address=address,
        on=None if on is None else {kind: _delay_ms(one) for kind, one in on.items()},
        quiet=quiet,
        digest=digest if isinstance(digest, str | None) else f"{seconds_of(digest):.0f}s",
        timezone=timezone,
        urgent=None if urgent is None else several(urgent),
    )


def _delay_ms(given: Duration | None) -> int:
    return round(seconds_of(given or 0, "on") * 1000)
