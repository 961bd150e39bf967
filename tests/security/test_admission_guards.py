"""A reachable master is secure, and a certificate opens it only while, and as far as, it is meant to."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from tests.fsm.driver import MachineDriver
from tests.security.test_letting_in import Caller, master  # noqa: F401  a fixture
from titan.api.security import AddAccessToken, RemoveUser, RevokeAccessToken, SetUser, TrustRoot
from titan.errors import AccessDenied, NotSignedIn
from titan.fsm.state.security import User
from titan.limits import DAY_MS
from titan.master.access import identities
from titan.master.access.worker_access import WorkerGuard
from titan.master.process.config import MasterConfig
from titan.security.certificates import Holder
from titan.security.tokens import ACCESS, Token
from titan.spec.worker_policy import WorkerPolicy
from titan.wire.messages import ROLE_CLIENT, ROLE_MASTER, ROLE_PEER, ROLE_WORKER, Hello, Register


@pytest.fixture
def security(master):  # noqa: F811
    master.state.index = 9
    master.trust.users["ann"] = User(role="submitter", added_at=5)
    master.security.cluster = replace(master.security.cluster, has_left="gone".__eq__)
    return master.security


@pytest.mark.parametrize("option", ["listen", "http"])
def test_any_address_beyond_loopback_turns_tls_on(tmp_path, option):
    assert not MasterConfig(data_dir=tmp_path, **{option: "127.0.0.1:1"}).uses_tls
    assert MasterConfig(data_dir=tmp_path, **{option: "192.0.2.1:1"}).uses_tls


@pytest.mark.parametrize(
    ("holder", "role", "reason"),
    [
        (Holder("client", "ann", since=5), ROLE_CLIENT, "no_tls"),
        (Holder("client", "ann", since=2), ROLE_CLIENT, "removed_before"),
        (Holder("client", "ann", since=5), ROLE_PEER, "other_role"),
        (Holder("worker", "w-1"), ROLE_MASTER, "other_role"),
        (Holder("master", "gone"), ROLE_MASTER, "removed_master"),
    ],
)
def test_a_greeting_is_refused(security, holder, role, reason):
    caller = Caller(holder, Hello(role=role, id=holder.id))
    caller.is_encrypted = reason != "no_tls"
    with pytest.raises(AccessDenied) as refusal:
        security.admit(caller, caller.hello)
    assert refusal.value.reason == reason


def test_a_worker_registers_with_the_restrictions_of_its_certificate(security):
    policy, leader = WorkerPolicy(namespaces=("red",), requires_isolation=True), Mock()
    caller = Caller(Holder("worker", "w-1", policy=policy), Hello(role=ROLE_WORKER, id="w-1"))
    caller.welcome = Mock(cluster_version=policy.since)
    guard = WorkerGuard(leader, security.admit(caller, caller.hello), None)
    unrestricted = Register(
        worker="w-1",
        incarnation=1,
        name="w",
        capabilities=(),
        slots=1,
        resources={},
        holds=(),
        epoch_seen=1,
        version="",
    )
    guard.on_call(caller, unrestricted)
    assert leader.on_call.call_args.args[1].policy == policy


@pytest.mark.parametrize("deleted", ["token", "user"])
def test_an_access_token_ends_for_good(monkeypatch, deleted):
    machine, token = MachineDriver(), Token.draw(ACCESS)
    monkeypatch.setattr(identities, "_now_ms", lambda: machine.now_ms)
    machine.do(TrustRoot(digest="ca", certificate=b"PEM", issues=True))
    machine.do(SetUser(name="ann", role="submitter"))
    machine.do(AddAccessToken(id=token.id, digest=token.digest, owner="ann", valid_ms=DAY_MS))
    known = identities.Identities(lambda: machine.state, seals=None)
    assert known.of_text(str(token)).name == "ann"
    machine.do(RevokeAccessToken(id=token.id) if deleted == "token" else RemoveUser(name="ann"))
    machine.do(SetUser(name="ann", role="submitter"))
    with pytest.raises(NotSignedIn):
        known.of_text(str(token))


def test_an_http_request_needs_a_session_or_a_token(security):
    with pytest.raises(NotSignedIn):
        security.identities.of(Mock(headers={}, cookies={}))
