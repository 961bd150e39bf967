"""`client.secrets`: everything about secrets but reading their values."""

from __future__ import annotations

import builtins
from collections.abc import Iterable

from titan.api.operations.arguments import several
from titan.api.operations.declarations import Change, Lookup, Outcome, PlannedChange, Removed
from titan.api.operations.lists import matching, one_named, within
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.api.secrets import ListSecrets, RemoveSecret, SecretView
from titan.common.moments import Moment
from titan.errors import UserError
from titan.spec.secrets import why_not_name, why_not_value
from titan.wire.messages import PutSecret, RotateSecrets


class Secrets(Noun[M]):
    """The operations of `titan secrets`."""

    @Lookup("GET /secrets")
    async def list(
        self, *, limit: int | None = None, since: Moment | None = None, until: Moment | None = None
    ) -> builtins.list[SecretView]:
        """List secrets with their scope, author and last use, but not their values."""
        period = within("set_ms", since, until)
        return matching(
            await self._session.read(ListSecrets(), list[SecretView]), period, limit=limit
        )

    @Lookup()
    async def get(self, name: str) -> SecretView:
        """Show one secret, given its name.

        Raises `NotFound`.
        """
        return one_named("secret", await self.list(), name)

    @PlannedChange(
        permission=Can.SET_SECRETS,
        flags={"value": "", "pipelines": "--pipeline PATTERN"},
        answer=Outcome,
    )
    async def set(
        self, name: str, value: str | None, *, pipelines: Iterable[str] | None = None
    ) -> SecretView:
        """Create or update a secret.

        In Python, None keeps the current `value` or `pipelines`, and an empty list is refused.

        - `pipelines`: restricts the secret to the pipelines that match a pattern, such as `etl-*`; `*`
          allows all.

        Returns the resulting state, as `secrets.get` does. Raises `UserError` for invalid input.
        """
        allowed = None if pipelines is None else several(pipelines)
        if allowed is not None and not allowed:
            raise UserError(
                "pipelines is empty",
                hint='pass "*" to allow all pipelines, or None to keep the current setting',
            )
        if problem := why_not_name(name) or (value is not None and why_not_value(value)):
            raise UserError(problem)
        allowed = () if allowed == ("*",) else allowed
        await self._write(PutSecret(name=name, value=value, allowed=allowed, who=self._session.who))
        return await self.get(name)

    @PlannedChange("DELETE /secrets/{name}", Can.SET_SECRETS, answer=Removed)
    async def delete(self, name: str) -> None:
        """Delete a secret.

        Jobs that request it fail before they start.

        Raises `NotFound`.
        """
        await self._write(RemoveSecret(name=name))

    @Change("POST /secrets/rotate", Can.SET_SECRETS, role_in="default", answer=Outcome)
    async def rotate(self) -> int:
        """Re-encrypt all secrets with a new key, and delete the old key.

        Their values do not change.

        Returns their count.
        """
        return int(await self._write(RotateSecrets(who=self._session.who)))
