"""How people sign in, as an admin sets it; and who one is oneself."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from titan.api.sign_in import GetSignIn, Grant, Me, Provider, SignInView, me
from titan.sdk.caller import several
from titan.sdk.session import ClientCore
from titan.wire.messages import PutSignIn, WhoAmI, WriteDone, YouAre
from titan.wire.refusals import refusal


class SignInApi(ClientCore):
    """Signing in by a provider of OpenID Connect."""

    async def who_am_i(self) -> Me:
        """Returns this client's authenticated identity and permissions."""
        found = await self._ask(WhoAmI(), YouAre)
        return me(
            name=found.name,
            how=found.how,
            rights=found.rights,
            groups=found.groups,
            is_safe=found.is_safe,
            may=found.may,
            namespace=self.namespace,
            operates_cluster=found.operates_cluster,
        )

    async def sign_in(self) -> SignInView:
        """Returns the single sign-on (SSO) configuration, without the client secret."""
        return await self._read(GetSignIn(), SignInView)

    async def set_sign_in(
        self,
        issuer: str,
        client_id: str,
        *,
        client_secret: str | None = None,
        name_claim: str = "email",
        scopes: Sequence[str] = (),
        grants: Sequence[Grant] = (),
    ) -> None:
        """Configures single sign-on with an OIDC provider, replacing any previous provider.

        For `client_secret`, None keeps the current secret and "" means no secret. `name_claim` is the
        claim that becomes the user's name. `scopes` are requested in addition to openid, profile and
        email. `grants` give roles to all users, or to those with a matching claim.
        """
        provider = Provider(
            issuer=issuer,
            client_id=client_id,
            name_claim=name_claim,
            scopes=several(scopes),
            grants=tuple(grants),
        )
        await self._put_sign_in(msgspec.msgpack.encode(provider), secret=client_secret)

    async def remove_sign_in(self) -> None:
        """Disables single sign-on and signs out the users who used it."""
        await self._put_sign_in(b"", secret=None)

    async def _put_sign_in(self, provider: bytes, *, secret: str | None) -> None:
        message = PutSignIn(provider=provider, secret=secret, who=self._who)
        refused = refusal(await self._ask(message, WriteDone))
        if refused is not None:
            raise refused
