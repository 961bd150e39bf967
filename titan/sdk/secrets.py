"""The cluster's secrets, as a client sees them: everything but the values."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from titan.api.secrets import ListSecrets, RemoveSecret, SecretView
from titan.errors import Unavailable, UserError
from titan.sdk.caller import several
from titan.sdk.session import ClientCore
from titan.spec.secrets import why_not_name, why_not_value
from titan.spec.version_gates import Since
from titan.wire.messages import ClusterInfo, GetCluster, PutSecret, RotateSecrets, WriteDone
from titan.wire.refusals import refusal


class SecretsApi(ClientCore):
    """Secrets that jobs get by name, and that nobody reads back."""

    async def list_secrets(self) -> list[SecretView]:
        """Returns each secret's name, allowed pipelines, last update and last use, but not its value."""
        return await self._read(ListSecrets(), list[SecretView])

    async def set_secret(
        self, name: str, value: str, *, pipelines: Iterable[str] | None = None
    ) -> None:
        """Creates or updates a secret. Raises `UserError` for invalid input.

        `pipelines` holds name patterns of the pipelines that may use it, such as `"etl-*"`. An empty
        list allows all pipelines; None keeps the current setting.
        """
        if problem := why_not_name(name) or why_not_value(value):
            raise UserError(problem)
        allowed = None if pipelines is None else several(pipelines)
        await self._order(PutSecret(name=name, value=value, allowed=allowed, who=self._who))

    async def _set_secret(
        self, name: str, value: str, *, pipelines: Iterable[str] | None = None
    ) -> None:
        """Creates or updates a secret. Raises `UserError` for invalid input.

        `pipelines` holds name patterns of the pipelines that may use it, such as `"etl-*"`. `"*"`
        allows all pipelines; None keeps the current setting. An empty list is refused.
        """
        allowed = None if pipelines is None else several(pipelines)
        if allowed is not None and not allowed:
            raise UserError(
                "pipelines is empty",
                hint='pass "*" to allow all pipelines, or None to keep the current setting',
            )
        await self.set_secret(name, value, pipelines=() if allowed == ("*",) else allowed)

    async def delete_secret(self, name: str) -> None:
        """Deletes a secret. Jobs that use it fail before they start. Raises `NotFound`."""
        await self._write(RemoveSecret(name=name))

    async def rotate_secrets(self) -> int:
        """Re-encrypts all secrets with a new key and deletes the old key. Returns their count."""
        count: int = await self._order(RotateSecrets(who=self._who))
        return count

    async def _order(self, message: PutSecret | RotateSecrets) -> Any:
        known = await self._ask(GetCluster(), ClusterInfo)
        for master in known.masters:
            if (
                master.role != "down" and master.version < Since.SECRETS
            ):  # it would hang up, again and again
                raise Unavailable(
                    f"the master {master.address} is too old to store secrets",
                    hint="upgrade every master; the cluster version then advances automatically",
                )
        done = await self._ask(message, WriteDone)
        if (error := refusal(done)) is not None:
            raise error
        return done.value
