"""What is believed of a provider of OpenID Connect, and what people may do by its word."""

from __future__ import annotations

import base64
import hmac
import time
from typing import Any

import pytest
from joserfc import jwt
from joserfc.jwk import RSAKey

from tests.fsm.driver import MachineDriver
from titan.api.security import RemoveUser, SetUser, TrustRoot
from titan.api.sign_in import AdmitPerson, Grant, Provider, SetSignIn
from titan.errors import AccessDenied
from titan.fsm.kernel.outcomes import Applied, Rejected
from titan.master.http.sso import _own_page
from titan.master.sign_in.provider import checked, is_private
from titan.master.sign_in.service import person_of

PROVIDER = Provider(issuer="https://id.example.org", client_id="titan")
KEY = RSAKey.generate_key(2048, {"kid": "1"})
KEYS = {"keys": [KEY.as_dict(private=False), {"kty": "of the future", "kid": "2"}]}


def claims(**changed: Any) -> dict[str, Any]:
    now = int(time.time())
    made = {
        "iss": PROVIDER.issuer,
        "aud": ["titan"],
        "sub": "1",
        "iat": now,
        "exp": now + 60,
        "nonce": "n",
        **changed,
    }
    return {name: value for name, value in made.items() if value is not None}


def signed(given: dict[str, Any], *, key: Any = KEY, alg: str = "RS256") -> str:
    return jwt.encode({"alg": alg, "kid": "1"}, given, key, algorithms=[alg])


def test_a_token_that_the_provider_made_for_us_now_counts() -> None:
    assert checked(signed(claims()), KEYS, provider=PROVIDER, nonce="n")["sub"] == "1"


@pytest.mark.parametrize(
    "changed",
    [
        {"iss": "https://other.example.org"},
        {"aud": "another program"},
        {"aud": None},
        {"azp": "another program"},
        {"sub": None},
        {"nonce": "of another page"},
        {"nonce": None},
        {"exp": 1},
        {"exp": None},
        {"iat": int(time.time()) + 3600},
    ],
    ids="-".join,
)
def test_any_other_word_of_the_provider_does_not(changed: dict[str, Any]) -> None:
    with pytest.raises(AccessDenied):
        checked(signed(claims(**changed)), KEYS, provider=PROVIDER, nonce="n")


def test_nobody_else_can_make_one() -> None:
    stranger = RSAKey.generate_key(2048, {"kid": "1"})
    good = signed(claims())
    head = f"eyJhbGciOiJIUzI1NiIsImtpZCI6IjEifQ.{good.split('.')[1]}"  # HS256: a shared secret
    made = hmac.digest(KEY.as_pem(private=False), head.encode(), "sha256")
    taken = f"{head}.{base64.urlsafe_b64encode(made).decode().rstrip('=')}"
    unsigned = f"eyJhbGciOiJub25lIiwia2lkIjoiMSJ9.{good.split('.')[1]}."
    for token in (
        signed(claims(), key=stranger),
        taken,  # the public key, which everybody has, taken for the secret
        unsigned,
        good[:-8],
        "",
    ):
        with pytest.raises(AccessDenied):
            checked(token, KEYS, provider=PROVIDER, nonce="n")


def test_the_highest_role_that_the_claims_are_worth_counts() -> None:
    grants = (
        Grant(role="viewer"),
        Grant(role="admin", claim="groups", value="platform"),
        Grant(role="operator", claim="realm_access.roles", value="ops"),
        Grant(role="submitter", claim="https://example.org/dept", value="data"),
    )
    provider = Provider(issuer="https://id", client_id="t", name_claim="login", grants=grants)

    def role(**more: Any) -> str:
        return person_of({"sub": "1", "login": "ann", **more}, provider).role

    assert role() == "viewer"
    assert role(groups=["staff", "platform"]) == "admin"
    assert role(groups="platform engineering") == "viewer"
    assert role(realm_access={"roles": ["ops"]}) == "operator"
    assert role(**{"https://example.org/dept": "data"}) == "submitter"


@pytest.mark.parametrize("more", [{}, {"email": "ann@example.org"}, {"email": 7}])
def test_an_address_that_nobody_has_verified_names_nobody(more: dict[str, Any]) -> None:
    with pytest.raises(AccessDenied):
        person_of({"sub": "1", **more}, PROVIDER)


def test_a_person_is_the_same_whatever_the_provider_calls_them(machine: MachineDriver) -> None:
    users = machine.state.trust.users
    ann = AdmitPerson(subject="id 1", name="ann", role="operator")
    assert value(machine, ann) == "ann"
    assert value(machine, AdmitPerson(subject="id 1", name="ann.new", role="viewer")) == "ann"
    assert users["ann"].role == "viewer"
    assert code(machine, AdmitPerson(subject="id 2", name="ann", role="admin")) == "name_taken"
    assert code(machine, AdmitPerson(subject="id 1", name="ann", role="")) == "no_role"
    machine.apply(SetUser(name="ann", role="submitter"))  # by hand from now on
    assert value(machine, ann) == "ann"
    assert users["ann"].role == "submitter"


def test_who_has_a_name_here_keeps_it(machine: MachineDriver) -> None:
    machine.apply(SetUser(name="root", role="admin"))
    assert code(machine, AdmitPerson(subject="id 1", name="root", role="viewer")) == "name_taken"
    machine.apply(SetUser(name="root", subject="*"))
    assert value(machine, AdmitPerson(subject="id 1", name="root", role="")) == "root"
    assert code(machine, AdmitPerson(subject="id 2", name="root", role="")) == "name_taken"
    machine.apply(SetUser(name="other", role="admin"))
    machine.apply(RemoveUser(name="root"))
    assert code(machine, AdmitPerson(subject="id 1", name="root", role="")) == "no_role"


@pytest.fixture
def machine() -> MachineDriver:
    made = MachineDriver()
    made.apply(TrustRoot(digest="r", certificate=b"PEM", issues=True))
    return made


def value(machine: MachineDriver, command: Any) -> Any:
    outcome = machine.apply(command)
    assert isinstance(outcome, Applied), outcome
    return outcome.value


def code(machine: MachineDriver, command: Any) -> str:
    outcome = machine.apply(command)
    assert isinstance(outcome, Rejected), outcome
    return outcome.code


def test_nothing_is_sent_where_others_can_read_it(machine: MachineDriver) -> None:
    plain = Provider(issuer="http://id.example.org", client_id="titan")
    assert code(machine, SetSignIn(provider=plain)) == "invalid"
    assert not is_private("http://id.example.org/token", issuer=PROVIDER.issuer)
    assert not is_private("http://id.example.org/token", issuer="http://127.0.0.1:1")
    assert not is_private("http://127.0.0.1:1/token", issuer=PROVIDER.issuer)
    assert is_private("http://127.0.0.1:1/token", issuer="http://127.0.0.1:1")


@pytest.mark.parametrize("to", ["https://evil", "//evil", "/\\evil", "runs", "/a\nb"])
def test_signing_in_leads_to_a_page_of_ours(to: str) -> None:
    assert _own_page(to) == "/"
    assert _own_page("/runs/r-1?job=a") == "/runs/r-1?job=a"
