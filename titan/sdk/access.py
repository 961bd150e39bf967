"""Who is let in: people, tokens for machines and programs, and whom the cluster trusts."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from titan.api.authorities import AuthorityView, HurryRotation, ListAuthorities
from titan.api.security import (
    AccessTokenView,
    AddAccessToken,
    AddJoinToken,
    Bar,
    EndSessions,
    GetTrust,
    HandOver,
    InviteUser,
    JoinTokenView,
    ListOwned,
    OwnedView,
    RemoveUser,
    RevokeAccessToken,
    RevokeJoinToken,
    RevokeLogins,
    SetUser,
    TrustView,
    UserView,
)
from titan.common.user_log import warn_caller
from titan.errors import AccessDenied, Conflict, NotFound, UserError
from titan.ids import DEFAULT_NAMESPACE
from titan.sdk.caller import several
from titan.sdk.listing import one_named
from titan.sdk.sign_in import SignInApi
from titan.security.permissions import ROLES
from titan.spec.namespaces import ALL, read_roles
from titan.spec.scopes import Scope, read_scopes
from titan.spec.version_gates import Since
from titan.spec.worker_policy import worker_policy
from titan.wire.messages import Ok, ReplaceAuthority

if TYPE_CHECKING:
    from titan.security.tokens import Token

JOINERS: Final = ("master", "worker", "admin")  # whom a join token is for


class AccessApi(SignInApi):
    """Access to a safe cluster, as an admin sees it."""

    async def trust(self) -> TrustView:
        """Returns the CAs, users, tokens (without their secrets) and revoked machines."""
        return await self._read(GetTrust(), TrustView)

    async def _list_users(self) -> list[UserView]:
        """Returns the users."""
        return (await self.trust()).users

    async def _list_tokens(self) -> list[JoinTokenView | AccessTokenView]:
        """Returns the join tokens and then the access tokens, without their secrets."""
        found = await self.trust()
        return [*found.tokens, *found.access]

    async def list_authorities(self) -> list[AuthorityView]:
        """Returns the cluster's CAs with their certificate counts, the signing CA first."""
        return await self._read(ListAuthorities(), list[AuthorityView])

    async def rotate_authority(self, *, keep_s: float = 86_400, drop_old: bool = False) -> None:
        """Rotates the certificate authority. Machines and users renew their certificates
        automatically.

        The old CA stays trusted while it is in use, and for at least `keep_s` seconds for programs
        that read it from a file. With `drop_old`, it is trusted only until every connected peer has a
        new certificate. `drop_old` also applies to a rotation in progress, without starting another.
        """
        authorities = await self.list_authorities()
        if not authorities:
            raise Conflict(
                "TLS is not enabled, so this cluster has no certificate authority",
                reason="not_safe",
            )
        if not drop_old or len(authorities) == 1:
            order = ReplaceAuthority(
                replaces=authorities[0].digest, keep_ms=int(keep_s * 1000), who=self._who
            )
            await self._ask(order, Ok)
        if drop_old:
            await self._write(HurryRotation())

    async def create_join_token(
        self,
        role: str,
        *,
        uses: int = 1,
        valid_s: float = 86_400,
        namespaces: Iterable[str] = (),
        require_isolation: bool = False,
        about: str = "",
    ) -> str:
        """Creates and returns a join token for a `master`, `worker` or `admin`.

        The token works `uses` times; 0 means unlimited. `namespaces` and `require_isolation` restrict
        the jobs of the workers that join with it. It expires after `valid_s` seconds.
        """
        policy = worker_policy(namespaces, requires_isolation=require_isolation)
        if policy is not None:
            await self._need_version(policy.since, what="a limited worker token")
        if about:
            await self._need_version(Since.REASONS, what="a join token's name")
        token, valid_ms = await self._draw_join_token(role), int(valid_s * 1000)
        await self._write(
            AddJoinToken(
                id=token.id,
                role=role,
                digest=token.digest,
                valid_ms=valid_ms,
                uses=uses,
                policy=policy,
                about=about,
            )
        )
        return str(token)

    async def invite_user(
        self,
        name: str,
        *,
        role: str | None = None,
        namespaces: Iterable[str] | None = None,
        valid_s: float = 604_800,
    ) -> str:
        """Creates or updates a user, and returns a single-use login token valid for `valid_s` seconds.

        `role` and `namespaces` work as in `set_user`. The token replaces the user's previous
        invitation.
        """
        roles = None if namespaces is None else read_roles(namespaces)
        return await self._invite(name, valid_s=valid_s, role=role, namespaces=roles)

    async def _invite(self, name: str, *, valid_s: float, **fields: Any) -> str:
        await self._need_version(InviteUser.since, what="an invitation")
        token, valid_ms = await self._draw_join_token("user"), int(valid_s * 1000)
        await self._write(
            InviteUser(name=name, id=token.id, digest=token.digest, valid_ms=valid_ms, **fields)
        )
        return str(token)

    async def _draw_join_token(self, role: str) -> Token:
        from titan.security.tokens import JOIN, Token

        issuer = next((root.digest for root in (await self.trust()).roots if root.issues), "")
        if not issuer:
            raise Conflict(
                "this cluster is insecure: machines join it without a token",
                hint="a cluster is secure when its first master listens on a non-loopback "
                "address or uses --tls",
                reason="not_safe",
            )
        return Token.draw(JOIN, role=role, authority=issuer)

    async def create_access_token(
        self,
        owner: str,
        *,
        role: str = "",
        valid_s: float = 7_776_000,
        about: str = "",
        may: Iterable[str] = (),
        namespaces: Iterable[str] = (),
    ) -> str:
        """Creates and returns an API access token for `owner`. It expires after `valid_s` seconds
        and cannot be retrieved later.

        The token has the owner's role or a lower one. `may` restricts it to pipelines and keys, such
        as `"submit:etl-*"`, `"submit:team=data"` or `"keys:etl/*"`. `namespaces` restricts it to some
        of the owner's namespaces, such as `"research"` or `"prod=viewer"`.
        """
        from titan.security.tokens import ACCESS, Token

        roles, scopes = _limits(namespaces, may)
        token = Token.draw(ACCESS)
        await self._write(
            AddAccessToken(
                id=token.id,
                digest=token.digest,
                owner=owner,
                valid_ms=int(valid_s * 1000),
                role=role,
                about=about,
                may=scopes,
                namespaces=roles,
            )
        )
        return str(token)

    async def _create_token(
        self,
        user: str = "",
        *,
        name: str = "",
        role: str = "",
        valid_s: float | None = None,
        uses: int | None = None,
        may: Sequence[str] = (),
        namespaces: Sequence[str] = (),
        require_isolation: bool = False,
    ) -> str:
        """Creates and returns a token, which cannot be retrieved later.

        For `"master"`, `"worker"` or `"admin"`, it is a join token. It works `uses` times, by default
        once; 0 means unlimited. `namespaces` and `require_isolation` restrict a worker's jobs.

        Otherwise it is an access token for `user`, by default you, with that user's role or a lower
        one. `may` restricts it to pipelines and keys, such as `"submit:etl-*"` or `"keys:etl/*"`, and
        `namespaces` to some of the user's. With either, a missing user is created as a submitter.

        `valid_s` defaults to one day for a join token, and to 90 days otherwise.
        """
        lifetime: dict[str, Any] = {} if valid_s is None else {"valid_s": valid_s}
        if require_isolation and user != "worker":
            raise UserError("only a worker's token can require isolation")
        if user in JOINERS:
            if may or role or (namespaces and user != "worker"):
                what = "scopes are" if may else "a role is" if role else "namespaces are"
                raise UserError(f"{what} for access tokens, not join tokens")
            return await self.create_join_token(
                user, uses=1 if uses is None else uses, namespaces=namespaces,
                require_isolation=require_isolation, about=name, **lifetime,
            )  # fmt: skip
        if uses:  # an access token is unlimited, as 0 asks
            raise UserError("a number of uses is for join tokens, not access tokens")
        _limits(namespaces, may)  # before a user is created
        if not user:
            user = (await self.who_am_i()).name
            if not user:
                raise UserError("specify whose token it is: you are not logged in as a user")
        elif await self._is_new_user(user, is_limited=bool(may or namespaces)):
            await self.set_user(user, role="submitter", namespaces=namespaces or None)
        token = await self.create_access_token(
            user, role=role, about=name, may=may, namespaces=namespaces, **lifetime
        )
        with contextlib.suppress(AccessDenied):  # only admins can list users
            for owner in await self._list_users() if role or namespaces else ():
                if owner.name == user and (lacks := _beyond(owner, role, read_roles(namespaces))):
                    text = f"a token has no more rights than its user, and {user} {lacks}"
                    warn_caller("unused_setting", text)
        return token

    async def _is_new_user(self, user: str, *, is_limited: bool) -> bool:
        """Whether creating such an access token also creates its user."""
        return is_limited and all(one.name != user for one in await self._list_users())

    async def _delete_token(self, token: str) -> None:
        """Revokes a token, given its ID or name. Raises `NotFound`."""
        with _as_not_found():
            await self.revoke_token(await self._token_id(token))

    async def _delete_user(
        self, name: str, *, to: str = "", pause: bool = False, keep_tokens: Sequence[str] = ()
    ) -> None:
        """Deletes a user and revokes the tokens they hold or issued, except the ids in `keep_tokens`.

        `to` and `pause` work as in `hand_over`. Without them, schedules and triggers keep firing.
        Raises `NotFound`.
        """
        with _as_not_found():
            await self.remove_user(name, to=to, pause=pause, keep_tokens=keep_tokens)

    async def _token_id(self, token: str) -> str:
        found = await self._list_tokens()
        is_name = any(one.about == token for one in found)
        return one_named("tokens list", found, token).id if is_name else token

    async def revoke_token(self, token_id: str) -> None:
        """Revokes a join token or an access token."""
        joins = {one.id for one in (await self.trust()).tokens}
        kind = RevokeJoinToken if token_id in joins else RevokeAccessToken
        await self._write(kind(id=token_id))

    async def set_user(
        self,
        name: str,
        *,
        role: str | None = None,
        password: str | None = None,
        groups: Sequence[str] | None = None,
        may: Iterable[str] | None = None,
        sso: bool | None = None,
        namespaces: Iterable[str] | None = None,
    ) -> None:
        """Creates a user, or updates the given fields of an existing one.

        - `role`: viewer, submitter, operator or admin.
        - `may`: restricts a submitter, as in `create_access_token`. `()` removes the restriction.
        - `sso`: whether the identity provider's account of this name may sign in as this user.
        - `namespaces`: where the user has permissions, such as `"research"`, `"prod=viewer"` or
          `"*=viewer"`. `()` means only the default namespace.
        """
        kept = None
        if password is not None:
            from titan.security.passwords import hashed

            kept = hashed(password)
        await self._write(
            SetUser(
                name=name,
                role=role,
                password=kept,
                groups=None if groups is None else several(groups),
                may=None if may is None else _scopes(may),
                namespaces=None if namespaces is None else read_roles(namespaces),
                subject=None if sso is None else "*" if sso else "",
            )
        )

    async def end_sessions(self, name: str) -> None:
        """Ends a user's dashboard sessions and password logins."""
        await self._write(EndSessions(owner=name))

    async def revoke_logins(self, name: str) -> None:
        """Revokes a user's certificates and sessions. The role, password and access tokens are kept."""
        await self._need_version(RevokeLogins.since, what="revoking certificates")
        await self._write(RevokeLogins(name=name))

    async def list_owned(self, name: str) -> list[OwnedView]:
        """Returns a user's schedules, triggers and active runs, and the tokens they hold or issued."""
        await self._need_version(HandOver.since, what="listing what a user owns")
        return await self._read(ListOwned(name=name), list[OwnedView])

    async def _owned(self, name: str) -> list[OwnedView]:
        """Returns a user's schedules, triggers and active runs, and the tokens they hold or issued.

        The list has at most 1,000 items besides the tokens.
        Raises `NotFound` for a name that is no user's and owns nothing.
        """
        found = await self.list_owned(name)
        if not found:
            with contextlib.suppress(AccessDenied):
                one_named("users list", await self._list_users(), name)
        return found

    async def _hand_over(self, name: str, *, to: str = "", pause: bool = False) -> None:
        """Transfers the schedules, triggers and active runs of a current or removed user to another.

        `pause` pauses the schedules and triggers. Raises `NotFound` as `users.owned` does.
        """
        await self._owned(name)
        await self.hand_over(name, to=to, pause=pause)

    async def _log_out(self, name: str) -> None:
        """Ends a user's dashboard sessions and password logins. Raises `NotFound`."""
        with _as_not_found():
            await self.end_sessions(name)

    async def hand_over(self, name: str, *, to: str = "", pause: bool = False) -> None:
        """Transfers the schedules, triggers and active runs of a current or removed user to another.

        `pause` pauses the schedules and triggers.
        """
        await self._need_version(HandOver.since, what="a handover")
        await self._write(HandOver(name=name, successor=to, pause=pause))

    async def remove_user(
        self, name: str, *, to: str = "", pause: bool = False, keep_tokens: Sequence[str] = ()
    ) -> None:
        """Removes a user and revokes the tokens they hold or issued, except the ids in `keep_tokens`.

        `to` and `pause` work as in `hand_over`. Without them, schedules and triggers keep firing.
        """
        if to or pause or keep_tokens:
            await self._need_version(HandOver.since, what="a handover")
        await self._write(
            RemoveUser(name=name, successor=to, pause=pause, keep_tokens=several(keep_tokens))
        )

    async def bar(self, holder: str, *, lift: bool = False) -> None:
        """Revokes a machine's access immediately, or restores it.

        `holder` is `worker/w-…` or `master/m-…`.
        """
        await self._write(Bar(holder=holder, lift=lift))


@contextlib.contextmanager
def _as_not_found() -> Iterator[None]:
    """The released methods raise `Conflict` for a missing user or token."""
    try:
        yield
    except Conflict as error:
        if error.reason == "not_found":
            raise NotFound(str(error)) from None
        raise


def _beyond(user: UserView, role: str, namespaces: Mapping[str, str]) -> str:
    """What the user lacks of that which a token asks for; "" if nothing."""
    own = {ALL: ""} if user.role == "admin" else read_roles(user.namespaces or [DEFAULT_NAMESPACE])
    for name, wanted in (namespaces or dict.fromkeys(own, "")).items():
        if (has := own.get(name, own.get(ALL))) is None:
            if name != ALL:
                return f"has none in the namespace {name}"
        elif not ROLES[wanted or role or "viewer"] <= ROLES[has or user.role]:
            return f"has only the role {has or user.role}" + f" in {name}" * (name != ALL)
    return ""


def _limits(
    namespaces: Iterable[str], may: Iterable[str]
) -> tuple[dict[str, str], tuple[Scope, ...]]:
    """An empty name, as from an unset variable, must not give a token all of its owner's rights."""
    namespaces, may = (list(one) if isinstance(one, Iterator) else one for one in (namespaces, may))
    roles, scopes = read_roles(namespaces), _scopes(may)
    for what, given, found in (("namespace", namespaces, roles), ("scope", may, scopes)):
        if not found and (given or given == ""):
            raise UserError(f"the token's {what} is empty", hint="leave it out for no restriction")
    return roles, scopes


def _scopes(texts: Iterable[str]) -> tuple[Scope, ...]:
    try:
        return read_scopes([texts] if isinstance(texts, str) else texts)
    except ValueError as error:
        raise UserError(str(error)) from None
