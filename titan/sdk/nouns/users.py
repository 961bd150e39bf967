"""`client.users`: users, their roles and logins, and what they own."""

from __future__ import annotations

import builtins
import contextlib
from collections.abc import Iterable, Sequence
from typing import Any

from titan.api.security import (
    EndSessions,
    HandOver,
    InviteUser,
    ListOwned,
    OwnedView,
    RemoveUser,
    RevokeLogins,
    UserView,
)
from titan.common.moments import Moment, check_moments
from titan.errors import AccessDenied
from titan.sdk.access import _as_not_found, draw_join_token, user_command
from titan.sdk.caller import several
from titan.sdk.listing import one_named, selected
from titan.sdk.nouns import M, Noun, verb
from titan.spec.durations import Duration, seconds_of
from titan.spec.namespaces import read_roles


class Users(Noun[M]):
    """The operations of `titan users`."""

    @verb
    async def list(
        self, *, limit: int | None = None, since: Moment | None = None, until: Moment | None = None
    ) -> builtins.list[UserView]:
        """Returns the users."""
        check_moments(since=since, until=until)
        return selected(
            "users list", (await self._client.trust()).users, limit=limit, since=since, until=until
        )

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
    async def delete(
        self,
        name: str,
        *,
        new_owner: str = "",
        pause: bool = False,
        keep_tokens: Sequence[str] = (),
    ) -> None:
        """Deletes a user and revokes the tokens they hold or issued, except the ids in `keep_tokens`.

        `new_owner` and `pause` work as in `users.hand_over`. Without them, schedules and triggers keep
        firing. Raises `NotFound`.
        """
        with _as_not_found():
            await self._session.write(
                RemoveUser(
                    name=name, successor=new_owner, pause=pause, keep_tokens=several(keep_tokens)
                )
            )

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

    @verb
    async def revoke(self, name: str) -> None:
        """Revokes a user's certificates and sessions. The role, password and access tokens are kept."""
        await self._session.write(RevokeLogins(name=name))

    @verb
    async def logout(self, name: str) -> None:
        """Ends a user's dashboard sessions and password logins. Raises `NotFound`."""
        with _as_not_found():
            await self._session.write(EndSessions(owner=name))

    @verb
    async def owned(self, name: str) -> builtins.list[OwnedView]:
        """Returns a user's schedules, triggers and active runs, and the tokens they hold or issued.

        The list has at most 1,000 items besides the tokens.
        Raises `NotFound` for a name that is no user's and owns nothing.
        """
        found = await self._session.read(ListOwned(name=name), list[OwnedView])
        if not found:
            with contextlib.suppress(AccessDenied):
                one_named("users list", await self.list(), name)
        return found

    @verb
    async def hand_over(self, name: str, *, new_owner: str = "", pause: bool = False) -> None:
        """Transfers the schedules, triggers and active runs of a current or removed user to another.

        `pause` pauses the schedules and triggers. Raises `NotFound` as `users.owned` does.
        """
        await self.owned(name)
        await self._session.write(HandOver(name=name, successor=new_owner, pause=pause))

    @verb
    async def get(self, name: str) -> UserView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return one_named("users list", await self.list(), name)

    async def _invite(self, name: str, *, valid_s: float, **fields: Any) -> str:
        token, valid_ms = await draw_join_token(self._session, "user"), int(valid_s * 1000)
        await self._session.write(
            InviteUser(name=name, id=token.id, digest=token.digest, valid_ms=valid_ms, **fields)
        )
        return str(token)
