"""Secrets over HTTP: setting one. No answer has a value."""

from __future__ import annotations

from typing import Any, Final

from titan.api.nouns.secrets import Secrets
from titan.api.operations.declarations import Outcome
from titan.api.rules import Can
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint
from titan.master.http.operations import Planned, change, with_plan


class NewSecret(Planned, frozen=True, forbid_unknown_fields=True):
    """A secret's value, and name patterns of the pipelines that may use it. `[]` allows all
    pipelines. For either, null keeps the current setting.
    """

    value: str | None = None
    allowed: tuple[str, ...] | None = None

    def __repr__(self) -> str:
        return "<a secret>"  # for nobody's log


async def set_secret(api: Api, call: Call) -> Any:
    """Add one, or give it another value."""
    new: NewSecret = call.body
    pipelines = ("*",) if new.allowed == () else new.allowed
    return await change(
        api, call, Secrets.set, {**call.path, "value": new.value, "pipelines": pipelines}
    )


ENDPOINTS: Final = (
    Endpoint("PUT", "/api/v1/secrets/{name}", Can.SET_SECRETS, set_secret, "Set a secret",
             with_plan(Outcome), body=NewSecret),
)  # fmt: skip
