"""Who is let in: people, tokens for machines and programs, and whom the cluster trusts."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from titan.api.authorities import AuthorityView, HurryRotation, ListAuthorities
from titan.api.security import (
    AddAccessToken,
    AddJoinToken,
    Bar,
    EndSessions,
    GetTrust,
    RemoveUser,
    RevokeAccessToken,
    RevokeJoinToken,
    SetUser,
    TrustView,
)
from titan.errors import Conflict, UserError
from titan.sdk.transport.session import ClientCore
from titan.spec.namespaces import read_roles
from titan.spec.scopes import Scope, read_scopes
from titan.wire.messages import Ok, ReplaceAuthority


class AccessApi(ClientCore):
    """Access to a safe cluster, as an admin sees it."""

    async def trust(self) -> TrustView:
        """Authorities, people, tokens without their secrets, and machines that were shut out."""
        return await self._read(GetTrust(), TrustView)

    async def list_authorities(self) -> list[AuthorityView]:
        """The cluster's authorities, the one that signs first, and how many certificates each has."""
        return await self._read(ListAuthorities(), list[AuthorityView])

    async def rotate_authority(self, *, keep_s: float = 86_400, drop_old: bool = False) -> None:
        """Let a new authority sign. Machines and people get new certificates by themselves.

        The old one counts for `keep_s` at least, for programs that have it in a file, and as long as
        somebody needs it. `drop_old`: only until all that are connected have new certificates; also for
        a rotation that is under way, which is not begun again.
        """
        authorities = await self.list_authorities()
        if not authorities:
            raise Conflict("this cluster is open: it has no authority", reason="not_safe")
        if not drop_old or len(authorities) == 1:
            order = ReplaceAuthority(
                replaces=authorities[0].digest, keep_ms=int(keep_s * 1000), who=self._who
            )
            await self._ask(order, Ok)
        if drop_old:
            await self._write(HurryRotation())

    async def create_join_token(self, role: str, *, uses: int = 1, valid_s: float = 86_400) -> str:
        """A token by which a `master`, `worker` or `admin` joins, `uses` times or (0) always."""
        from titan.security.tokens import JOIN, Token

        issuer = next((root.digest for root in (await self.trust()).roots if root.issues), "")
        if not issuer:
            raise Conflict(
                "this cluster is open: machines join it without a token",
                hint="a cluster is safe when its first master listens beyond this machine, or by --tls",
                reason="not_safe",
            )
        token = Token.draw(JOIN, role=role, authority=issuer)
        valid_ms = int(valid_s * 1000)
        await self._write(
            AddJoinToken(id=token.id, role=role, digest=token.digest, valid_ms=valid_ms, uses=uses)
        )
        return str(token)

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
        """A token for a program of `owner`, with the owner's role or a smaller one. Shown once.

        `may` narrows it to some pipelines and keys: "submit:etl-*", "submit:team=data", "keys:etl/*".
        `namespaces` narrows it to some of the owner's: "research", "prod=viewer".
        """
        from titan.security.tokens import ACCESS, Token

        token = Token.draw(ACCESS)
        await self._write(
            AddAccessToken(
                id=token.id,
                digest=token.digest,
                owner=owner,
                valid_ms=int(valid_s * 1000),
                role=role,
                about=about,
                may=_scopes(may),
                namespaces=read_roles(namespaces),
            )
        )
        return str(token)

    async def revoke_token(self, token_id: str) -> None:
        """A token of either kind opens nothing any more."""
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
        """Add a person, or change what is given. Roles: viewer, submitter, operator, admin.

        `may` narrows a submitter as it does a token; () lifts that. `sso`: whether whom the provider of
        sign-ins calls so is this person. `namespaces`: where they have rights, as "research",
        "prod=viewer" or "*=viewer"; () is the default one alone.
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
                groups=None if groups is None else tuple(groups),
                may=None if may is None else _scopes(may),
                namespaces=None if namespaces is None else read_roles(namespaces),
                subject=None if sso is None else "*" if sso else "",
            )
        )

    async def end_sessions(self, name: str) -> None:
        """Sign a person out of the dashboard, in every browser."""
        await self._write(EndSessions(owner=name))

    async def remove_user(self, name: str) -> None:
        """Remove a person, with all tokens."""
        await self._write(RemoveUser(name=name))

    async def bar(self, holder: str, *, lift: bool = False) -> None:
        """Shut a machine out at once, or let it in again. `holder`: worker/w-… or master/m-…"""
        await self._write(Bar(holder=holder, lift=lift))


def _scopes(texts: Iterable[str]) -> tuple[Scope, ...]:
    try:
        return read_scopes([texts] if isinstance(texts, str) else texts)
    except ValueError as error:
        raise UserError(str(error)) from None
