"""Sign-in against stand-ins that deviate the way real OpenID Connect providers do."""

import datetime
import ssl
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from joserfc import jws, jwt

from tests.master.one_master import one_master
from tests.security.test_providers import KEY, KEYS, claims
from titan.api.sign_in import Provider
from titan.errors import AccessDenied, Unavailable
from titan.master.http.sso import CALLBACK
from titan.master.sign_in.provider import ProviderClient
from titan.master.sign_in.service import person_of
from titan.security import certificates

ANN = {"email": "ann@example.org", "email_verified": True}
UNVERIFIED = {"email": ANN["email"]}


@asynccontextmanager
async def provider(*, auth="any", device=None, header=None, token=ANN, userinfo=ANN):
    async def serve(request):
        issuer, form = f"http://{request.host}", await request.post()
        in_form = (form.get("client_id"), form.get("client_secret")) == ("titan", "pw")
        is_basic = request.headers.get("Authorization") == "Basic dGl0YW46cHc="
        accepted = {"form": in_form, "basic": is_basic and "client_id" not in form}.get(auth, True)
        if auth == "late":  # Dex: the device request is checked when the code is redeemed
            accepted = form.get("device_code") != "False"
        if request.method == "POST" and not accepted:
            return web.json_response({"error": "invalid_client"}, status=401)
        lax = jws.JWSRegistry(strict_check_header=False)
        signed = jwt.encode(
            {"alg": "RS256", "kid": "1", **(header or {})},
            claims(iss=issuer, nonce=None, **token),
            KEY,
            registry=lax,
        )
        answers = {
            "authorization_endpoint": {},
            "device_authorization_endpoint": {"device_code": str(in_form), "user_code": "U"}
            | (device or {"verification_uri": "page"}),
            "token_endpoint": {"id_token": signed, "access_token": "a"},
            "userinfo_endpoint": {"sub": "1", **userinfo},
            "jwks_uri": KEYS,
        }
        metadata = {"issuer": issuer} | {name: f"{issuer}/{name}" for name in answers}
        return web.json_response(answers.get(request.path[1:], metadata))

    async with RawTestServer(serve) as server:
        yield Provider(issuer=f"http://127.0.0.1:{server.port}", client_id="titan")


async def sign_in(secret="pw", **dialect):
    async with provider(**dialect) as known:
        client = ProviderClient(known, secret=secret)
        code = await client.device_code()
        assert code.verification_uri == "page"
        return person_of(await client.claims_of_device(code.device_code), known).name


DIALECTS = {
    "okta": {"auth": "basic", "token": UNVERIFIED},
    "google": {"device": {"verification_url": "page"}},
    "dex": {"auth": "late"},
    "kanidm": {"header": {"client_id": "titan"}},
    "secret in the form": {"auth": "form"},
    "certificate in the header": {"header": {"x5c": ["A" * 2000]}},
    "boolean as text": {"token": ANN | {"email_verified": "true"}},
    "loose JSON": {"device": {"verification_uri": "page", "expires_in": "900", "interval": None}},
}


@pytest.mark.parametrize("name", DIALECTS)
async def test_a_user_signs_in(name):
    assert await sign_in(**DIALECTS[name]) == ANN["email"]


async def test_leniency_admits_nobody_else():
    with pytest.raises(Unavailable, match="client id or secret"):
        await sign_in("wrong", auth="basic")
    with pytest.raises(AccessDenied, match="not verified"):
        await sign_in(token=UNVERIFIED, userinfo=ANN | {"email": "eve@example.org"})
    with pytest.raises(AccessDenied, match="not verified"):
        await sign_in(token=ANN | {"email_verified": "false"})


def test_a_long_non_ascii_name_gets_a_certificate():
    now, holder = datetime.datetime.now(datetime.UTC), certificates.Holder("client", "a" + "я" * 41)
    issued = certificates.Authority.found("я" * 50, now=now).issue(
        certificates.request_for(certificates.new_key()),
        holder,
        hosts=(),
        now=now,
        valid=datetime.timedelta(hours=1),
    )
    assert holder.uri.encode() in ssl.PEM_cert_to_DER_cert(issued.decode())


async def test_the_callback_is_served_over_tls_1_2(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    async with one_master(tmp_path / "m", tls=True) as one, aiohttp.ClientSession() as session:
        tls = ssl.create_default_context(cafile=tmp_path / "m/tls/roots.pem")
        tls.maximum_version = ssl.TLSVersion.TLSv1_2
        url = f"https://{one.config.http}{CALLBACK}"
        async with session.get(url, ssl=tls, allow_redirects=False) as response:
            assert response.status == 302
        with pytest.raises(aiohttp.ClientConnectorError):
            await session.get(f"https://{one.config.listen}", ssl=tls)
