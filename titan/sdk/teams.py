"""Teams, as a client sees them: shares, quotas, and the limits that are in use."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from titan.api.fleet import FleetStatus
from titan.api.teams import LimitsView, ListLimits, RemoveTeam, TeamView, team_command
from titan.common.user_log import warn_caller
from titan.sdk.session import ClientCore
from titan.spec.foreign_words import own_resource
from titan.wire.messages import AskFleet, FleetSeen


class TeamsApi(ClientCore):
    """Sharing a cluster: see `docs/operate/namespaces.md`."""

    async def set_team(
        self,
        name: str,
        *,
        share: int | None = None,
        quota: Mapping[str, float | str] | str | None = None,
    ) -> None:
        """Sets the fair-share weight and quotas of the namespace `name`.

        Quotas such as `{"gpus": 8, "slots": 64}` replace the existing ones. None leaves a setting
        unchanged. Raises `UserError` for invalid values.
        """
        await self._write(team_command(name, share=share, quota=quota))

    async def _set_namespace(
        self,
        name: str,
        *,
        share: int | None = None,
        quotas: Mapping[str, float | str] | str | None = None,
    ) -> None:
        """Sets the fair-share weight and quotas of the namespace `name`.

        Quotas such as `{"gpus": 8, "memory": "4GiB"}` replace the existing ones. None leaves a
        setting unchanged. Raises `UserError` for invalid values.
        """
        command = team_command(name, share=share, quota=quotas)
        for warning in filter(None, map(own_resource, command.quota or ())):
            warn_caller("custom_quota", f"quotas: {warning}", stacklevel=3)
        await self._write(command)

    async def remove_team(self, name: str) -> bool:
        """Resets a namespace to a share of 1 and no quotas. Returns whether it had custom settings."""
        return bool(await self._write(RemoveTeam(name=name)))

    async def list_teams(self) -> list[TeamView]:
        """Returns each namespace's share, quotas, usage and queued work, at most one second old."""
        answer = await self._ask(AskFleet(), FleetSeen)
        return list(msgspec.msgpack.decode(answer.fleet, type=FleetStatus).teams)

    async def list_limits(self) -> LimitsView:
        """Returns this namespace's concurrency keys and rate limits in use, with holders and waiters."""
        return await self._read(ListLimits(), LimitsView)
