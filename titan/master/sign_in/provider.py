"""What a master asks a provider of OpenID Connect, and what it believes of the answers.

OpenID Connect Core 1.0, Discovery 1.0, PKCE (RFC 7636), device codes (RFC 8628). Owns no state. A person
is known by the id token alone, whose signature, issuer, audience, age and nonce are checked.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import ssl
from collections.abc import Mapping
from typing import Any, Final
from urllib.parse import quote_plus, urlencode, urlsplit

import aiohttp
import msgspec
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import KeySet
from joserfc.jws import JWSRegistry

from titan.api.sign_in import Provider
from titan.config import is_loopback
from titan.errors import AccessDenied, Unavailable
from titan.limits import PROVIDER_ANSWER_BYTES_MAX

TIMEOUT_S: Final = 10.0
LEEWAY_S: Final = 60  # clocks differ
HEADER_BYTES_MAX: Final = 16_384  # a token header can carry a certificate chain
GOOGLE: Final = "https://accounts.google.com"  # its tokens may omit the scheme
DEVICE_GRANT: Final = "urn:ietf:params:oauth:grant-type:device_code"
ALGORITHMS: Final = (  # of signatures that the provider alone can make
    "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512", "EdDSA",
    "Ed25519",
)  # fmt: skip


class Metadata(msgspec.Struct, frozen=True, kw_only=True):
    """What the provider says of itself at /.well-known/openid-configuration."""

    issuer: str
    authorization_endpoint: str
    token_endpoint: str
    jwks_uri: str
    userinfo_endpoint: str = ""
    device_authorization_endpoint: str = ""
    token_endpoint_auth_methods_supported: tuple[str, ...] = ("client_secret_basic",)


class DeviceCode(msgspec.Struct, kw_only=True):
    """How somebody at a terminal signs in with a browser elsewhere."""

    device_code: str
    user_code: str
    verification_uri: str = ""
    verification_url: str = ""  # Google's name for it
    verification_uri_complete: str = ""
    expires_in: int = 600
    interval: int = 5

    def __post_init__(self) -> None:
        self.verification_uri = self.verification_uri or self.verification_url
        if not self.verification_uri:
            raise ValueError("missing required field `verification_uri`")


class _Tokens(msgspec.Struct, frozen=True, kw_only=True):
    id_token: str
    access_token: str = ""


class _Problem(msgspec.Struct, frozen=True, kw_only=True):
    error: str = ""
    error_description: str = ""


class _ClientRejected(Exception):
    """Another method of client authentication may succeed. Otherwise `error` is raised."""

    def __init__(self, error: Unavailable) -> None:
        super().__init__()
        self.error = error


class NotYet(Exception):
    """The person has not signed in yet. `is_hasty`: ask less often."""

    def __init__(self, *, is_hasty: bool) -> None:
        super().__init__()
        self.is_hasty = is_hasty


class ProviderClient:
    """One exchange with the provider; `secret` is "" for a client that has none."""

    def __init__(self, provider: Provider, *, secret: str) -> None:
        self._provider = provider
        self._secret = secret

    async def metadata(self) -> Metadata:
        """Raises `Unavailable` when the provider cannot be used."""
        issuer = self._provider.issuer
        found: Metadata = await self._get(
            f"{issuer.rstrip('/')}/.well-known/openid-configuration", Metadata
        )
        if found.issuer != issuer:
            raise Unavailable(
                f"the provider's issuer is {found.issuer!r}, not {issuer!r}",
                hint="pass the provider's exact issuer to titan cluster sso set --issuer",
            )
        for url in (
            found.authorization_endpoint,
            found.token_endpoint,
            found.jwks_uri,
            found.userinfo_endpoint,
            found.device_authorization_endpoint,
        ):
            if url and not is_private(url, issuer=issuer):
                raise Unavailable(f"the provider uses the unencrypted endpoint {url}")
        return found

    # --- in a browser ---------------------------------------------------------------------------

    async def page(self, *, redirect: str, state: str, nonce: str, verifier: str) -> str:
        """Where the person signs in."""
        metadata = await self.metadata()
        digest = hashlib.sha256(verifier.encode()).digest()
        asked = {
            "response_type": "code",
            "client_id": self._provider.client_id,
            "redirect_uri": redirect,
            "scope": self._scope,
            "state": state,
            "nonce": nonce,
            "code_challenge": base64.urlsafe_b64encode(digest).decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        more = "&" if urlsplit(metadata.authorization_endpoint).query else "?"
        return f"{metadata.authorization_endpoint}{more}{urlencode(asked)}"

    async def claims_of_code(
        self, code: str, *, redirect: str, nonce: str, verifier: str
    ) -> dict[str, Any]:
        """What the provider says of the person who came back with `code`."""
        given = {
            "grant_type": "authorization_code",
            "code": code,
            "redirect_uri": redirect,
            "code_verifier": verifier,
        }
        return await self._claims(given, nonce=nonce)

    # --- by a code at a terminal ----------------------------------------------------------------

    async def device_code(self) -> DeviceCode:
        """Begin."""
        metadata = await self.metadata()
        if not metadata.device_authorization_endpoint:
            raise Unavailable(
                f"{self._provider.issuer} does not support the device flow",
                hint="enable the device flow for this client, or sign in with a token",
            )
        url = metadata.device_authorization_endpoint
        found: DeviceCode = await self._post(
            url, {"scope": self._scope}, DeviceCode, metadata=metadata
        )
        return found

    async def claims_of_device(self, device_code: str) -> dict[str, Any]:
        """What the provider says of the person who typed the code. Raises `NotYet`."""
        given = {"grant_type": DEVICE_GRANT, "device_code": device_code}
        return await self._claims(given, nonce="")

    # --- what is believed -----------------------------------------------------------------------

    async def _claims(self, given: dict[str, str], *, nonce: str) -> dict[str, Any]:
        metadata = await self.metadata()
        tokens = await self._post(metadata.token_endpoint, given, _Tokens, metadata=metadata)
        keys = await self._get(metadata.jwks_uri, dict[str, Any])
        claims = checked(tokens.id_token, keys, provider=self._provider, nonce=nonce)
        wanted = {self._provider.name_claim, *(one.claim for one in self._provider.grants)} - {""}
        if self._provider.name_claim == "email":
            wanted.add("email_verified")  # Okta has it only at userinfo
        if metadata.userinfo_endpoint and tokens.access_token and not wanted <= set(claims):
            bearer = {"Authorization": f"Bearer {tokens.access_token}"}
            more = await self._get(metadata.userinfo_endpoint, dict[str, Any], headers=bearer)
            if more.get("sub") != claims["sub"]:
                raise AccessDenied("the provider returned information about a different user")
            if "email" in claims and more.get("email", claims["email"]) != claims["email"]:
                more.pop("email_verified", None)  # it is about a different address
            claims = more | claims
        return claims

    @property
    def _scope(self) -> str:
        return " ".join(dict.fromkeys(["openid", "profile", "email", *self._provider.scopes]))

    # --- HTTP -----------------------------------------------------------------------------------

    async def _get(self, url: str, kind: Any, *, headers: Mapping[str, str] | None = None) -> Any:
        return await self._ask("GET", url, kind, headers=dict(headers or {}))

    async def _post(self, url: str, form: dict[str, str], kind: Any, *, metadata: Metadata) -> Any:
        """Authenticate as this client, trying the next method when the provider rejects one.

        Metadata lists the provider's methods, not the one that this client is registered with.
        """
        named = {**form, "client_id": self._provider.client_id}
        if not self._secret:
            return await self._ask("POST", url, kind, headers={}, data=named)
        pair = f"{quote_plus(self._provider.client_id)}:{quote_plus(self._secret)}".encode()
        basic = {"Authorization": f"Basic {base64.b64encode(pair).decode()}"}
        methods = [(basic, form), ({}, {**named, "client_secret": self._secret})]
        # Dex accepts any device request, reads only its form, and checks the client much later.
        if (
            kind is DeviceCode
            or "client_secret_basic" not in metadata.token_endpoint_auth_methods_supported
        ):
            methods.reverse()
        errors = []
        for headers, data in (*methods, (basic, named)):
            try:
                return await self._ask("POST", url, kind, headers=headers, data=data)
            except _ClientRejected as rejected:
                errors.append(rejected.error)
        raise errors[0]

    async def _ask(self, method: str, url: str, kind: Any, **more: Any) -> Any:
        headers = {"Accept": "application/json", **more.pop("headers")}
        timeout = aiohttp.ClientTimeout(total=TIMEOUT_S)
        try:
            async with (
                aiohttp.ClientSession(
                    timeout=timeout, trust_env=url.startswith("https:")
                ) as session,
                session.request(
                    method, url, headers=headers, allow_redirects=False, **more
                ) as answer,
            ):
                body = await answer.content.read(PROVIDER_ANSWER_BYTES_MAX + 1)
                while not answer.content.at_eof() and len(body) <= PROVIDER_ANSWER_BYTES_MAX:
                    body += await answer.content.read(PROVIDER_ANSWER_BYTES_MAX + 1)
        except TimeoutError:
            raise Unavailable(
                f"{urlsplit(url).netloc} did not respond within {TIMEOUT_S:.0f} s"
            ) from None
        except (aiohttp.ClientError, ssl.SSLError, OSError) as error:
            raise Unavailable(
                f"cannot reach the identity provider {urlsplit(url).netloc}: {error}",
                hint="the masters need network access to the identity provider",
            ) from None
        if answer.status != 200:
            refusal = _refused(answer.status, body, url=url)
            if (
                method == "POST"
                and answer.status in (400, 401, 403)
                and isinstance(refusal, Unavailable)
            ):
                raise _ClientRejected(refusal)
            raise refusal
        try:
            return await asyncio.to_thread(_decoded, body[:PROVIDER_ANSWER_BYTES_MAX], kind)
        except msgspec.DecodeError as error:
            raise Unavailable(f"invalid OIDC response from {url}: {error}") from None


def _decoded(body: bytes, kind: Any) -> Any:
    """Providers write null for absent fields, and numbers as strings."""
    fields = msgspec.json.decode(body, type=dict[str, Any])
    given = {name: value for name, value in fields.items() if value is not None}
    return msgspec.convert(given, kind, strict=False)


def _refused(status: int, body: bytes, *, url: str) -> Exception:
    try:
        problem = _decoded(body, _Problem)
    except msgspec.DecodeError:
        problem = _Problem()
    match problem.error:
        case "authorization_pending" | "slow_down":
            return NotYet(is_hasty=problem.error == "slow_down")
        case "access_denied" | "authorization_declined":
            return AccessDenied("the identity provider denied access")
        case "expired_token" | "invalid_grant":
            return AccessDenied(
                "the sign-in code has expired or was already used", hint="sign in again"
            )
        case "invalid_client" | "unauthorized_client":
            return Unavailable(
                "the provider rejected the client id or secret",
                hint="titan cluster sso set, with the client id and secret that the provider shows",
            )
    what = problem.error_description or problem.error or f"status {status}"
    return Unavailable(f"{urlsplit(url).netloc} refuses: {what[:200]}")


def is_private(url: str, *, issuer: str) -> bool:
    """Whether nobody on the way can read what is sent there; a provider on this machine needs no TLS."""
    parts = urlsplit(url)
    is_here = urlsplit(issuer).scheme == "http" and is_loopback(parts.hostname or "")
    return parts.scheme == "https" or is_here


def checked(id_token: str, keys: Any, *, provider: Provider, nonce: str) -> dict[str, Any]:
    """The claims of a token that this provider has made for us, now. Raises `AccessDenied`."""
    # Unknown header parameters are ignored unless they are critical (RFC 7515, section 4).
    registry = JWSRegistry(algorithms=ALGORITHMS, strict_check_header=False)
    registry.max_header_length = HEADER_BYTES_MAX
    issuers: list[Any] = [provider.issuer]
    if provider.issuer == GOOGLE:
        issuers.append(GOOGLE.removeprefix("https://"))
    rules = jwt.JWTClaimsRegistry(
        leeway=LEEWAY_S,
        iss={"essential": True, "values": issuers},
        aud={"essential": True, "value": provider.client_id},
        sub={"essential": True},
        exp={"essential": True},
        iat={"essential": True},
    )
    try:
        token = jwt.decode(id_token, KeySet.import_key_set(keys), registry=registry)
        rules.validate(token.claims)
    except (JoseError, ValueError, KeyError, TypeError) as error:
        raise AccessDenied(f"invalid ID token: {error}") from None
    claims: dict[str, Any] = token.claims
    if (claims.get("nonce") or "") != nonce:
        raise AccessDenied("the ID token's nonce does not match this sign-in", hint="sign in again")
    if claims.get("azp", provider.client_id) != provider.client_id:
        raise AccessDenied("the ID token was issued to another client")
    return claims
