"""Teams over HTTP: shares, quotas, and the limits that are in use."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.rules import Can
from titan.api.teams import LimitsView, ListLimits, RemoveTeam, TeamView, team_command
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page
from titan.master.http.runs import ReadQuery
from titan.master.http.schedules import Effect
from titan.wire.messages import AskFleet


class TeamOrder(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Omitted fields are unchanged. `quota` replaces all quotas: `{"gpus": 8}` or
    `"gpus=8,slots=64"`.
    """

    share: int | str | None = None
    quota: dict[str, float] | str | None = None


async def list_teams(api: Api, call: Call) -> Page[TeamView]:
    """The leader is asked: only it knows what waits."""
    return Page(list((await api.reads.fleet(api.admitted(AskFleet()))).teams))


async def set_team(api: Api, call: Call) -> Effect:
    """What runs beyond a lowered quota goes on."""
    command = team_command(call.path["team"], share=call.body.share, quota=call.body.quota)
    done = await api.write(command, key=call.idempotency_key)
    return Effect(done.index, bool(done.value))


async def remove_team(api: Api, call: Call) -> Effect:
    """Back to a share of 1 and no quota."""
    done = await api.write(RemoveTeam(name=call.path["team"]), key=call.idempotency_key)
    return Effect(done.index, bool(done.value))


async def list_limits(api: Api, call: Call) -> LimitsView:
    """Of the namespace."""
    found: LimitsView = api.read(ListLimits())
    return found


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/teams", Can.VIEW, list_teams, "List teams with their usage and queued jobs",
             Page[TeamView]),
    Endpoint("PUT", "/api/v1/teams/{team}", Can.OPERATE, set_team, "Set share and quotas", Effect,
             body=TeamOrder, role_in="default"),
    Endpoint("DELETE", "/api/v1/teams/{team}", Can.OPERATE, remove_team, "Remove share and quotas",
             Effect, role_in="default"),
    Endpoint("GET", "/api/v1/limits", Can.VIEW, list_limits, "List concurrency keys and rate limits",
             LimitsView, ReadQuery),
)  # fmt: skip
