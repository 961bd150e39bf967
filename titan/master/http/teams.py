"""Teams over HTTP: shares, quotas, and the limits that are in use."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.operations.declarations import Effect
from titan.api.rules import Can
from titan.api.teams import (
    team_command,
    unknown_resources,
)
from titan.api.workers import ListWorkers
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint


class TeamOrder(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Omitted fields are unchanged. `quota` replaces all quotas: `{"gpus": 8}` or
    `"gpus=8,slots=64"`.
    """

    share: int | str | None = None
    quota: dict[str, float] | str | None = None


class TeamChange(Effect, frozen=True, omit_defaults=True):
    """Whether the request changed anything. `warnings` name the quotas that limit nothing."""

    warnings: list[str] = []


async def set_team(api: Api, call: Call) -> TeamChange:
    """What runs beyond a lowered quota goes on."""
    command = team_command(call.path["team"], share=call.body.share, quota=call.body.quota)
    done = await api.write(command, key=call.idempotency_key)
    warnings = unknown_resources(command.quota or (), api.read_cluster(ListWorkers()))
    return TeamChange(done.index, bool(done.value), warnings)


ENDPOINTS: Final = (
    Endpoint("PUT", "/api/v1/teams/{team}", Can.OPERATE, set_team, "Set share and quotas", TeamChange,
             body=TeamOrder, role_in="default"),
)  # fmt: skip
