"""People who sign in by a provider of OpenID Connect: with a browser, or by a code at a terminal.

Nothing of a sign-in that is under way is kept here. The caller holds it as a sealed note that any master
can open (`titan/security/seals.py`), so it may end at another master than it began. What proves this client
to the provider lies in the key rings of the masters, never in the log.
"""

from __future__ import annotations

import hmac
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, Final

import msgspec

from titan.api.base import ClientCommand
from titan.api.commands import encode_command
from titan.api.security import RecordLogin
from titan.api.sign_in import AdmitPerson, Grant, Provider, RemoveSignIn, SetSignIn
from titan.errors import AccessDenied, Conflict, NotSignedIn, Unavailable, UserError
from titan.fsm.state.model import State
from titan.ids import new_key_id
from titan.limits import PROVIDER_QUESTIONS_MAX, WHO_CHARS_MAX
from titan.master.keys.exchange import KeyExchange
from titan.security.keyring import Key, Keyring
from titan.security.permissions import ROLES, signature
from titan.security.seals import Seals
from titan.wire.messages import (
    BeginSignIn,
    Enrolled,
    FinishSignIn,
    Message,
    PutSignIn,
    SignInBegun,
    SignInPending,
    Write,
    WriteDone,
)
from titan.wire.refusals import refusal

if TYPE_CHECKING:
    from titan.master.sign_in.provider import ProviderClient

OF_CLIENT: Final = "sign-in"  # the kind of the key that holds its secret
PAGE_S: Final = 600  # for typing a password, and for a second factor

WriteHere = Callable[[Write], Awaitable[WriteDone]]


class Begun(msgspec.Struct, frozen=True, kw_only=True):
    """A sign-in in a browser that is under way."""

    state: str
    nonce: str
    verifier: str
    redirect: str
    to: str  # the page to go on at
    ends_s: float


class DeviceBegun(msgspec.Struct, frozen=True, kw_only=True):
    """A sign-in at a terminal that is under way."""

    device_code: str


class SignIns:
    """Of one master. `write`: commits by the masters' own right, and returns once it is applied here;
    `certify`: a person's certificate."""

    def __init__(
        self,
        *,
        state: Callable[[], State],
        keys: KeyExchange,
        keyring: Keyring,
        write: WriteHere,
        certify: Callable[[str, bytes], Awaitable[Enrolled]],
    ) -> None:
        self._state = state
        self._keys = keys
        self._pages = Seals(keyring, purpose="sign-in page")
        self._devices = Seals(keyring, purpose="sign-in device")
        self._write = write
        self._certify = certify
        self._asking = 0

    @property
    def provider(self) -> Provider | None:
        """Who is believed."""
        return self._state().trust.provider

    # --- what an admin sets -----------------------------------------------------------------------

    async def put(self, message: PutSignIn) -> WriteDone:
        """Set the provider, or remove it. Raises `Unavailable` when the secret cannot be shared."""
        before = self.provider
        kept = "" if before is None else before.secret
        if not message.provider:
            done = await self._commit(RemoveSignIn(), who=message.who)
        else:
            try:
                given = msgspec.msgpack.decode(message.provider, type=Provider)
            except msgspec.DecodeError as error:
                raise UserError(f"invalid provider configuration: {error}") from None
            await self._try_out(given)
            secret = kept if message.secret is None else await self._shared(message.secret)
            provider = msgspec.structs.replace(given, secret=secret)
            done = await self._commit(SetSignIn(provider=provider), who=message.who)
            kept = "" if kept == secret else kept
        if kept and not done.rejected:
            await self._keys.drop(kept)
        return done

    async def _try_out(self, given: Provider) -> None:
        """Raise `UserError` for a provider that cannot be used: nobody could sign in by it."""
        from titan.master.sign_in.provider import ProviderClient, is_private

        if not is_private(given.issuer, issuer=given.issuer):
            raise UserError(f"the issuer {given.issuer} must be an https:// URL")
        try:
            await ProviderClient(given, secret="").metadata()
        except Unavailable as error:  # which would be tried again
            raise UserError(str(error), hint=error.hint) from None

    async def _shared(self, secret: str) -> str:
        """The id of a key that holds it, at a majority of masters; "" for none."""
        if not secret:
            return ""
        key = Key(id=new_key_id(), kind=OF_CLIENT, value=secret.encode())
        await self._keys.share(key)
        return key.id

    # --- with a browser ---------------------------------------------------------------------------

    async def begin(self, *, redirect: str, to: str) -> tuple[str, str]:
        """Where to send the browser, and the note that it brings back."""
        begun = Begun(
            state=secrets.token_urlsafe(24),
            nonce=secrets.token_urlsafe(24),
            verifier=secrets.token_urlsafe(48),
            redirect=redirect,
            to=to,
            ends_s=time.time() + PAGE_S,
        )
        async with self._client() as client:
            page = await client.page(
                redirect=redirect, state=begun.state, nonce=begun.nonce, verifier=begun.verifier
            )
        return page, self._pages.seal(begun)

    def begun(self, note: str) -> Begun:
        """What the browser's note says. Raises `NotSignedIn`."""
        begun = self._pages.open(note, Begun)
        if time.time() >= begun.ends_s:
            raise NotSignedIn("the sign-in has expired", hint="sign in again")
        return begun

    async def finish(self, begun: Begun, *, code: str, state: str, issuer: str) -> str:
        """Who came back. Raises `AccessDenied` for an answer that is not for this browser."""
        if not hmac.compare_digest(begun.state.encode(), state.encode()):
            raise AccessDenied("this sign-in was started by another page", hint="sign in again")
        async with self._client() as client:
            if issuer and self.provider is not None and issuer != self.provider.issuer:
                raise AccessDenied("the response came from an unexpected issuer")
            claims = await client.claims_of_code(
                code, redirect=begun.redirect, nonce=begun.nonce, verifier=begun.verifier
            )
        return await self._admitted(claims)

    # --- at a terminal ----------------------------------------------------------------------------

    async def serve(self, message: BeginSignIn | FinishSignIn) -> Message:
        """What `titan login --sso` asks."""
        if isinstance(message, BeginSignIn):
            return await self._begin_device()
        return await self._finish_device(message)

    async def _begin_device(self) -> SignInBegun:
        async with self._client() as client:
            given = await client.device_code()
        return SignInBegun(
            note=self._devices.seal(DeviceBegun(device_code=given.device_code)),
            code=given.user_code,
            page=given.verification_uri,
            page_with_code=given.verification_uri_complete,
            pause_s=max(1, given.interval),
            valid_s=given.expires_in,
        )

    async def _finish_device(self, message: FinishSignIn) -> Message:
        from titan.master.sign_in.provider import NotYet

        begun = self._devices.open(message.note, DeviceBegun)
        async with self._client() as client:
            try:
                claims = await client.claims_of_device(begun.device_code)
            except NotYet as error:
                return SignInPending(is_hasty=error.is_hasty)
        return await self._certify(await self._admitted(claims), message.request)

    # --- both -------------------------------------------------------------------------------------

    @asynccontextmanager
    async def _client(self) -> AsyncIterator[ProviderClient]:
        """The provider, for one exchange: strangers may ask for it, so there are only so many at once."""
        from titan.master.sign_in.provider import ProviderClient  # few clusters need it

        provider = self.provider
        if provider is None:
            raise Conflict(
                "SSO is not configured for this cluster",
                hint="an admin can configure it: titan cluster sso set --issuer URL --client-id ID",
            )
        if self._asking >= PROVIDER_QUESTIONS_MAX:
            raise Unavailable("too many sign-ins in progress", hint="try again")
        self._asking += 1
        try:
            secret = await self._secret(provider)
            yield ProviderClient(provider, secret=secret)
        finally:
            self._asking -= 1

    async def _secret(self, provider: Provider) -> str:
        if not provider.secret:
            return ""
        key = await self._keys.get(provider.secret)
        if key.kind != OF_CLIENT:
            raise UserError(f"the key {key.id} is not an SSO key")
        return key.value.decode()

    async def _admitted(self, claims: dict[str, object]) -> str:
        provider = self.provider
        if provider is None:  # removed meanwhile
            raise AccessDenied("SSO has been disabled for this cluster")
        person = person_of(claims, provider)
        done = await self._commit(person, who=signature(person.name, "sso"))
        if done.rejected:
            raise AccessDenied(done.why)
        return str(done.value)

    async def apply(self, command: ClientCommand, *, who: str) -> WriteDone:
        """Commit a command by the masters' own right, in the name of `who`. Raises its refusal."""
        done = await self._commit(command, who=who)
        if (error := refusal(done)) is not None:
            raise error
        return done

    async def record(self, login: RecordLogin) -> None:
        """Put a sign-in into the audit log."""
        await self.apply(login, who=signature(login.name, login.how))

    async def _commit(self, command: ClientCommand, *, who: str) -> WriteDone:
        message = Write(
            client="", request=0, floor=0, command=encode_command(command), who=who[:WHO_CHARS_MAX]
        )
        return await self._write(message)


def person_of(claims: dict[str, Any], provider: Provider) -> AdmitPerson:
    """Who somebody is here, by the provider's claims. Raises `AccessDenied` if they name nobody."""
    name = claims.get(provider.name_claim)
    if not isinstance(name, str) or not name:
        raise AccessDenied(
            f"the identity provider did not return the {provider.name_claim} claim",
            hint="enable that claim for this client, or use titan cluster sso set --name-claim",
        )
    if provider.name_claim == "email" and _text(claims.get("email_verified")) != "true":
        raise AccessDenied(
            f"the provider has not verified the address {name}",
            hint="verify it there, or identify users by another claim: titan cluster sso set --name-claim",
        )
    subject = f"{provider.issuer} {claims['sub']}"
    return AdmitPerson(subject=subject, name=name, role=_role(claims, provider.grants))


def _role(claims: dict[str, Any], grants: tuple[Grant, ...]) -> str:
    """The highest that any grant gives; "" when none does."""
    given = {grant.role for grant in grants if not grant.claim or _has(claims, grant)}
    return next((role for role in reversed(ROLES) if role in given), "")


def _has(claims: dict[str, Any], grant: Grant) -> bool:
    found: Any = claims
    for part in [grant.claim] if grant.claim in claims else grant.claim.split("."):
        found = found.get(part) if isinstance(found, dict) else None
    return grant.value in (found if isinstance(found, list) else [_text(found)])


def _text(value: Any) -> Any:
    return str(value).lower() if isinstance(value, bool) else value
