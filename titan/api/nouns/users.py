"""`client.users`: users, their logins, and what they own. The SDK creates and invites them."""

from __future__ import annotations

import builtins
import contextlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from titan.api.operations.arguments import several
from titan.api.operations.declarations import Change, Lookup, PlannedChange
from titan.api.operations.lists import matching, one_named, within
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.api.security import (
    EndSessions,
    GetTrust,
    HandOver,
    ListOwned,
    OwnedView,
    RemoveUser,
    RevokeLogins,
    TrustView,
    UserView,
)
from titan.common.moments import Moment
from titan.errors import AccessDenied, Conflict, NotFound, UserError

_ONE: Final = "/users/{name}"


class Users(Noun[M]):
    """The operations of `titan users`."""

    @Lookup("GET /users", Can.MANAGE_ACCESS)
    async def list(
        self, *, limit: int | None = None, since: Moment | None = None, until: Moment | None = None
    ) -> builtins.list[UserView]:
        """List users."""
        period = within("added_ms", since, until)
        return matching(
            (await self._session.read(GetTrust(), TrustView)).users, period, limit=limit
        )

    @Lookup(permission=Can.MANAGE_ACCESS)
    async def get(self, name: str) -> UserView:
        """Show one user, given the name.

        Raises `NotFound`.
        """
        return one_named("user", await self.list(), name)

    @PlannedChange(
        f"POST {_ONE}/remove",
        Can.MANAGE_ACCESS,
        fields={"new_owner": "to"},
        flags={"new_owner": "--new-owner NAME", "keep_tokens": "--keep-token ID"},
    )
    async def delete(
        self,
        name: str,
        *,
        new_owner: str = "",
        pause: bool = False,
        keep_tokens: Sequence[str] = (),
    ) -> None:
        """Delete a user, and revoke the tokens that they hold or have issued.

        Without `new_owner` or `pause`, their schedules and triggers keep firing.

        - `new_owner`: the user who gets their schedules, triggers and active runs.
        - `pause`: pause their schedules and triggers.
        - `keep_tokens`: keep this token that they have issued for somebody else.

        Raises `NotFound`.
        """
        with as_not_found():
            await self._write(
                RemoveUser(
                    name=name, successor=new_owner, pause=pause, keep_tokens=several(keep_tokens)
                )
            )

    @Change(f"POST {_ONE}/revoke", Can.MANAGE_ACCESS)
    async def revoke(self, name: str) -> None:
        """Revoke a user's certificates and sessions.

        The role, password and access tokens are kept.
        """
        await self._write(RevokeLogins(name=name))

    @Change(permission=Can.MANAGE_ACCESS, done="{name} is signed out")
    async def logout(self, name: str) -> None:
        """End a user's dashboard sessions and password logins.

        Raises `NotFound`.
        """
        with as_not_found():
            await self._write(EndSessions(owner=name))

    @Lookup(f"GET {_ONE}/owned", Can.MANAGE_ACCESS)
    async def owned(self, name: str) -> builtins.list[OwnedView]:
        """List a user's schedules, triggers and active runs, and the tokens that they hold or have issued.

        The list has at most 1,000 items besides the tokens.

        Raises `NotFound` for a name that is no user's and owns nothing.
        """
        found = await self._session.read(ListOwned(name=name), list[OwnedView])
        if not found:
            with suppress(AccessDenied):
                await self.get(name)
        return found

    @Change(
        f"POST {_ONE}/hand-over",
        Can.MANAGE_ACCESS,
        fields={"new_owner": "to"},
        flags={"new_owner": "--new-owner NAME"},
    )
    async def hand_over(self, name: str, *, new_owner: str = "", pause: bool = False) -> None:
        """Transfer or pause the work of a current or removed user.

        - `new_owner`: the user who gets their schedules, triggers and active runs.
        - `pause`: pause their schedules and triggers.

        Raises `NotFound` as `users.owned` does.
        """
        if not new_owner and not pause:
            raise UserError("specify a new owner, pause, or both")
        await self.owned(name)
        await self._write(HandOver(name=name, successor=new_owner, pause=pause))


@contextlib.contextmanager
def as_not_found() -> Iterator[None]:
    """The cluster rejects a change of a missing user or token as a `Conflict`."""
    try:
        yield
    except Conflict as error:
        if error.reason == "not_found":
            raise NotFound(str(error)) from None
        raise
