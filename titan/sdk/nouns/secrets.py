"""`client.secrets`: everything about secrets but reading their values."""

from __future__ import annotations

import builtins
from collections.abc import Iterable
from typing import Any

from titan.api.secrets import ListSecrets, RemoveSecret, SecretView
from titan.common.moments import Moment, check_moments
from titan.errors import UserError
from titan.sdk.caller import several
from titan.sdk.listing import one_named, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.secrets import why_not_name, why_not_value
from titan.wire.messages import PutSecret, RotateSecrets, WriteDone
from titan.wire.refusals import refusal


class Secrets(Noun[M]):
    """The operations of `titan secrets`."""

    @verb
    async def list(
        self, *, limit: int | None = None, since: Moment | None = None, until: Moment | None = None
    ) -> builtins.list[SecretView]:
        """Returns each secret's name, allowed pipelines, last update and last use, but not its value."""
        check_moments(since=since, until=until)
        return selected(
            "secrets list",
            await self._session.read(ListSecrets(), list[SecretView]),
            limit=limit,
            since=since,
            until=until,
        )

    @verb
    async def set(
        self, name: str, value: str | None, *, pipelines: Iterable[str] | None = None
    ) -> SecretView:
        """Creates or updates a secret. Raises `UserError` for invalid input.

        `pipelines` holds name patterns of the pipelines that may use it, such as `"etl-*"`. `"*"`
        allows all pipelines; None keeps the current setting, as it does for `value`. An empty list is
        refused.

        Returns the resulting state, as `secrets.get` does.
        """
        allowed = None if pipelines is None else several(pipelines)
        if allowed is not None and not allowed:
            raise UserError(
                "pipelines is empty",
                hint='pass "*" to allow all pipelines, or None to keep the current setting',
            )
        await self._put(name, value, allowed=() if allowed == ("*",) else allowed)
        return one_named("secrets list", await self.list(), name)

    @verb
    async def delete(self, name: str) -> None:
        """Deletes a secret. Jobs that use it fail before they start. Raises `NotFound`."""
        await self._session.write(RemoveSecret(name=name))

    @verb
    async def rotate(self) -> int:
        """Re-encrypts all secrets with a new key and deletes the old key. Returns their count."""
        count: int = await self._order(RotateSecrets(who=self._session.who))
        return count

    @verb
    async def get(self, name: str) -> SecretView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return one_named("secrets list", await self.list(), name)

    async def _put(self, name: str, value: str | None, *, allowed: tuple[str, ...] | None) -> None:
        if problem := why_not_name(name) or (value is not None and why_not_value(value)):
            raise UserError(problem)
        await self._order(PutSecret(name=name, value=value, allowed=allowed, who=self._session.who))

    async def _order(self, message: PutSecret | RotateSecrets) -> Any:
        done = await self._session.ask(message, WriteDone)
        if (error := refusal(done)) is not None:
            raise error
        return done.value
