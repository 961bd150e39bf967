"""Secrets over HTTP: what there is, setting and removing them. No answer has a value."""

from __future__ import annotations

from typing import Final

import msgspec

from titan.api.rules import Can
from titan.api.secrets import ListSecrets, RemoveSecret, SecretView
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page
from titan.master.http.runs import ReadQuery
from titan.wire.messages import PutSecret, RotateSecrets


class NewSecret(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A secret's value, and name patterns of the pipelines that may use it. `[]` allows all
    pipelines; null keeps the current setting.
    """

    value: str
    allowed: tuple[str, ...] | None = None

    def __repr__(self) -> str:
        return "<a secret>"  # for nobody's log


class SecretChange(msgspec.Struct, frozen=True):
    """`done` is `made`, `changed`, `removed`, or the number of secrets re-encrypted."""

    index: int
    done: str | int


async def list_secrets(api: Api, call: Call) -> Page[SecretView]:
    """By name: who may use each, who set it, when it was last used."""
    return Page(api.read(ListSecrets()))


async def set_secret(api: Api, call: Call) -> SecretChange:
    """Add one, or give it another value."""
    new: NewSecret = call.body
    message = PutSecret(name=call.path["name"], value=new.value, allowed=new.allowed, who=api.who)
    done = await api.change_secrets(message)
    return SecretChange(done.index, done.value)


async def remove_secret(api: Api, call: Call) -> SecretChange:
    """Jobs that name it fail before they start."""
    done = await api.write(RemoveSecret(name=call.path["name"]), key=call.idempotency_key)
    return SecretChange(done.index, "removed")


async def rotate(api: Api, call: Call) -> SecretChange:
    """By a new key; the values stay."""
    done = await api.change_secrets(RotateSecrets(who=api.who))
    return SecretChange(done.index, done.value)


_ONE: Final = "/api/v1/secrets/{name}"
ENDPOINTS: Final = (
    Endpoint("GET", "/api/v1/secrets", Can.VIEW, list_secrets, "List secrets", Page[SecretView],
             ReadQuery),
    Endpoint("PUT", _ONE, Can.SET_SECRETS, set_secret, "Set a secret", SecretChange,
             body=NewSecret),
    Endpoint("DELETE", _ONE, Can.SET_SECRETS, remove_secret, "Delete a secret", SecretChange),
    Endpoint("POST", "/api/v1/secrets/rotate", Can.SET_SECRETS, rotate, "Rotate the encryption key",
             SecretChange, role_in="default"),
)  # fmt: skip
