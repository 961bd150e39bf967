"""The environments on workers, over HTTP."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from titan.api.environments import EnvironmentList
from titan.api.nouns.environments import Environments
from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.caller import HttpCaller
from titan.master.http.endpoint import Call, Endpoint


class EnvironmentQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`worker` selects one worker by id or name."""

    worker: str = ""


async def remove_environment(api: Api, call: Call) -> EnvironmentList:
    """Answers what was removed."""
    environments = Environments[Any](HttpCaller(api, changes=True))
    return await environments._remove((call.path["environment"],), worker=call.query.worker)


ENDPOINTS: Final = (
    Endpoint("DELETE", "/api/v1/environments/{environment}", Can.OPERATE, remove_environment,
             "Remove an environment, so that the next job rebuilds it", EnvironmentList,
             EnvironmentQuery, role_in="default"),
)  # fmt: skip
