"""The environments on workers, over HTTP."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.environments import EnvironmentList
from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.wire.messages import AskEnvironments, EnvironmentsSeen


class EnvironmentQuery(msgspec.Struct, frozen=True, kw_only=True):
    """`worker` selects one worker by id or name."""

    worker: str = ""


async def list_environments(api: Api, call: Call) -> EnvironmentList:
    """As the connected workers report them."""
    return await _ask(api, AskEnvironments(worker=call.query.worker))


async def remove_environment(api: Api, call: Call) -> EnvironmentList:
    """Answers what was removed."""
    remove = (call.path["environment"],)
    return await _ask(api, AskEnvironments(worker=call.query.worker, remove=remove, who=api.who))


async def _ask(api: Api, message: AskEnvironments) -> EnvironmentList:
    answer = await api.gateway.ask(api.admitted(message), EnvironmentsSeen)
    return msgspec.msgpack.decode(answer.found, type=EnvironmentList)


ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/environments", Can.OPERATE, list_environments,
             "List the environments that workers have built", EnvironmentList, EnvironmentQuery,
             role_in="default"),
    Endpoint("DELETE", "/api/v1/environments/{environment}", Can.OPERATE, remove_environment,
             "Remove an environment, so that the next job rebuilds it", EnvironmentList,
             EnvironmentQuery, role_in="default"),
)  # fmt: skip
