"""`client.users`: users, their roles and logins, and what they own."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from titan.api.nouns import users
from titan.api.operations.verbs import M, verb
from titan.api.security import (
    InviteUser,
    UserView,
)
from titan.sdk.access import draw_join_token, user_command
from titan.sdk.nouns import Noun
from titan.spec.durations import Duration, seconds_of
from titan.spec.namespaces import read_roles


class Users(Noun[M], users.Users[M]):
    """The operations of `titan users`."""

    @verb
    async def set(
        self,
        name: str,
        *,
        role: str | None = None,
        password: str | None = None,
        approver_roles: Sequence[str] | None = None,
        may: Iterable[str] | None = None,
        sso: bool | None = None,
        in_namespaces: Iterable[str] | None = None,
    ) -> UserView:
        """Creates a user, or updates the given fields of an existing one.

        - `role`: viewer, submitter, operator or admin.
        - `may`: restricts a submitter, as in `tokens.create`. `()` removes the restriction.
        - `sso`: whether the identity provider's account of this name may sign in as this user.
        - `in_namespaces`: where the user has permissions, such as `"research"`, `"prod=viewer"` or
          `"*=viewer"`. `()` means only the default namespace.

        Returns the resulting state, as `users.get` does.
        """
        command = user_command(
            name,
            role=role,
            password=password,
            groups=approver_roles,
            may=may,
            sso=sso,
            namespaces=in_namespaces,
        )
        await self._session.write(command)
        return await self.get(name)

    @verb
    async def invite(
        self,
        name: str,
        *,
        role: str | None = None,
        in_namespaces: Iterable[str] | None = None,
        ttl: Duration = 604_800,
    ) -> str:
        """Creates or updates a user, and returns a single-use login token valid for `ttl`.

        `role` and `in_namespaces` work as in `users.set`. The token replaces the user's previous
        invitation.
        """
        valid_s = seconds_of(ttl, "ttl")
        roles = None if in_namespaces is None else read_roles(in_namespaces)
        return await self._invite(name, valid_s=valid_s, role=role, namespaces=roles)

    async def _invite(self, name: str, *, valid_s: float, **fields: Any) -> str:
        token, valid_ms = await draw_join_token(self._session, "user"), int(valid_s * 1000)
        await self._session.write(
            InviteUser(name=name, id=token.id, digest=token.digest, valid_ms=valid_ms, **fields)
        )
        return str(token)
