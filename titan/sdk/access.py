"""What `client.users` and `client.tokens` share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

from titan.api.operations.arguments import several
from titan.api.security import (
    GetTrust,
    SetUser,
    TrustView,
)
from titan.errors import Conflict, UserError
from titan.spec.namespaces import read_roles
from titan.spec.scopes import Scope, read_scopes

if TYPE_CHECKING:
    from titan.sdk.session import Session
    from titan.security.tokens import Token

JOINERS: Final = ("master", "worker", "admin")  # whom a join token is for


async def draw_join_token(session: Session, role: str) -> Token:
    from titan.security.tokens import JOIN, Token

    issuer = next(
        (root.digest for root in (await session.read(GetTrust(), TrustView)).roots if root.issues),
        "",
    )
    if not issuer:
        raise Conflict(
            "this cluster is insecure: machines join it without a token",
            hint="a cluster is secure when its first master listens on a non-loopback "
            "address or uses --tls",
            reason="not_safe",
        )
    return Token.draw(JOIN, role=role, authority=issuer)


def user_command(
    name: str,
    *,
    role: str | None = None,
    password: str | None = None,
    groups: Sequence[str] | None = None,
    may: Iterable[str] | None = None,
    sso: bool | None = None,
    namespaces: Iterable[str] | None = None,
) -> SetUser:
    """See `users.set`. Raises `UserError`."""
    kept = None
    if password is not None:
        from titan.security.passwords import hashed

        kept = hashed(password)
    return SetUser(
        name=name,
        role=role,
        password=kept,
        groups=None if groups is None else several(groups),
        may=None if may is None else _scopes(may),
        namespaces=None if namespaces is None else read_roles(namespaces),
        subject=None if sso is None else "*" if sso else "",
    )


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
