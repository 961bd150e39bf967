"""Whom the cluster trusts: tokens work exactly as often as they may, whoever asks."""

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.cluster import RaiseVersion
from titan.api.commands import VERSION
from titan.api.security import (
    AddAccessToken,
    AddJoinToken,
    Bar,
    DropRoot,
    GetTrust,
    RevokeJoinToken,
    SetUser,
    TrustRoot,
    UseJoinToken,
)
from titan.fsm.kernel.outcomes import Applied, Rejected
from titan.fsm.queries.views import read
from titan.fsm.security import handlers
from titan.fsm.snapshot.codec import decode

SECRET = b"d" * 32


@pytest.fixture
def safe(machine: MachineDriver):
    machine.apply(RaiseVersion(version=VERSION))
    assert isinstance(
        machine.apply(TrustRoot(digest="r1", certificate=b"PEM", issues=True)), Applied
    )
    return machine


def use(machine, name="t", digest=SECRET, holder="worker/w-1"):
    outcome = machine.apply(UseJoinToken(id=name, digest=digest, holder=holder))
    return outcome.code if isinstance(outcome, Rejected) else outcome.value


def test_a_token_lets_in_as_many_as_it_says_until_it_expires(safe):
    safe.apply(AddJoinToken(id="t", role="worker", digest=SECRET, valid_ms=1000, uses=2))
    assert use(safe, digest=b"x" * 32) == "not_found"
    assert [use(safe), use(safe), use(safe)] == ["worker", "worker", "used_up"]
    safe.apply(AddJoinToken(id="u", role="master", digest=SECRET, valid_ms=1000, uses=0))
    assert use(safe, "u") == "master"
    safe.wait(1000)
    assert use(safe, "u") == "expired"


def test_only_the_same_request_may_show_a_used_token_again(safe):
    safe.apply(AddJoinToken(id="t", role="master", digest=SECRET, valid_ms=1000, uses=1))
    uses = [
        UseJoinToken(id="t", digest=SECRET, holder="master/m-1", request=request)
        for request in (b"own", b"other", b"", b"own")
    ]
    assert [isinstance(safe.apply(one), Applied) for one in uses] == [True, False, False, True]
    assert safe.state.trust.tokens["t"].used == 1


def test_a_worker_that_is_shut_out_loses_its_jobs_at_once_and_cannot_join(safe):
    run = safe.submit([job("a")])
    safe.join("w1")
    safe.assign(run, "a", "w1")
    safe.do(Bar(holder="worker/w1"))
    assert safe.states(run) == {"a": "PENDING"}
    assert not safe.state.workers["w1"].online
    with pytest.raises(AssertionError, match="barred"):
        safe.join("w1")
    safe.do(Bar(holder="worker/w1", lift=True))
    safe.join("w1")


def test_who_was_shut_out_cannot_come_back_with_a_token(safe):
    safe.apply(AddJoinToken(id="t", role="worker", digest=SECRET, valid_ms=1000, uses=0))
    safe.apply(Bar(holder="worker/w-1"))
    assert use(safe) == "barred"
    assert use(safe, holder="worker/w-2") == "worker"
    safe.apply(Bar(holder="worker/w-1", lift=True))
    assert use(safe) == "worker"
    safe.apply(RevokeJoinToken(id="t"))
    assert use(safe) == "not_found"


def test_the_authority_that_signs_stays_and_an_open_cluster_has_no_tokens(machine):
    machine.apply(RaiseVersion(version=VERSION))
    add = AddJoinToken(id="t", role="worker", digest=SECRET, valid_ms=1000)
    assert machine.apply(add).code == "not_safe"
    machine.apply(TrustRoot(digest="r1", certificate=b"PEM"))
    machine.apply(TrustRoot(digest="r2", certificate=b"PEM", issues=True))
    assert machine.apply(DropRoot(digest="r2")).code == "in_use"
    assert isinstance(machine.apply(DropRoot(digest="r1")), Applied)
    assert [one.digest for one in read(machine.state, GetTrust()).roots] == ["r2"]


def test_trust_is_in_snapshots(safe):
    safe.apply(AddJoinToken(id="t", role="worker", digest=SECRET, valid_ms=1000))
    assert decode(list(safe.machine.freeze())).trust == safe.state.trust


def test_people_of_an_open_cluster_are_in_snapshots_too(machine):
    machine.apply(RaiseVersion(version=VERSION))
    assert isinstance(machine.apply(SetUser(name="ann", role="admin")), Applied)
    restored = decode(list(machine.machine.freeze()))
    assert list(restored.trust.users) == ["ann"]


def test_what_is_kept_of_people_and_machines_has_a_bound(safe, monkeypatch):
    long = "x" * 100_000
    safe.apply(SetUser(name="ann", role="admin"))
    for command in (
        Bar(holder=long),
        SetUser(name="bob", password=long),
        SetUser(name="bob", groups=(long,)),
        AddAccessToken(id="t", digest=SECRET, owner="ann", valid_ms=1, about=long),
        AddJoinToken(id=long, role="worker", digest=SECRET, valid_ms=1),
    ):
        assert safe.apply(command).code == "too_large"
    monkeypatch.setattr(handlers, "BARRED_MAX", 1)
    assert isinstance(safe.apply(Bar(holder="worker/w-1")), Applied)
    assert isinstance(safe.apply(Bar(holder="worker/w-1")), Applied)
    assert safe.apply(Bar(holder="worker/w-2")).code == "limit"
