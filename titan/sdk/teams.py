"""Teams, as a client sees them: shares, quotas, and the limits that are in use."""

from __future__ import annotations

from collections.abc import Mapping

import msgspec

from titan.api.fleet import FleetStatus
from titan.api.teams import LimitsView, ListLimits, RemoveTeam, TeamView, team_command
from titan.sdk.transport.session import ClientCore
from titan.wire.messages import AskFleet, FleetSeen


class TeamsApi(ClientCore):
    """Sharing a cluster: see `docs/sharing.md`."""

    async def set_team(
        self, name: str, *, share: int | None = None, quota: Mapping[str, float] | str | None = None
    ) -> None:
        """Give the namespace `name` a share, and quotas such as `{"gpus": 8, "slots": 64}` in place of
        those it has. What is None stays as it is. Raises `UserError`."""
        await self._write(team_command(name, share=share, quota=quota))

    async def remove_team(self, name: str) -> bool:
        """Back to a share of 1 and no quota. Answers whether it had any of its own."""
        return bool(await self._write(RemoveTeam(name=name)))

    async def list_teams(self) -> list[TeamView]:
        """Every namespace with its share and quotas, what it uses and waits for; at most a second old."""
        answer = await self._ask(AskFleet(), FleetSeen)
        return list(msgspec.msgpack.decode(answer.fleet, type=FleetStatus).teams)

    async def list_limits(self) -> LimitsView:
        """The concurrency keys and rates in use in this namespace, with who holds and who waits."""
        return await self._read(ListLimits(), LimitsView)
