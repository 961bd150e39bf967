"""Replacing the cluster's authority: who counts as having a certificate of the old one."""

import msgspec
import pytest

from tests.fsm.driver import MachineDriver
from titan.api.authorities import (
    HurryRotation,
    ListAuthorities,
    RecordCertificate,
    RotateAuthority,
)
from titan.api.cluster import RaiseVersion
from titan.api.commands import VERSION
from titan.api.security import Bar, DropRoot, RemoveUser, SetUser, TrustRoot
from titan.fsm.kernel.outcomes import Applied, Rejected
from titan.fsm.queries.views import read
from titan.fsm.security import authorities
from titan.fsm.snapshot.codec import decode


@pytest.fixture
def safe(machine: MachineDriver):
    machine.apply(RaiseVersion(version=VERSION))
    machine.apply(TrustRoot(digest="old", certificate=b"PEM", issues=True))
    for name, role in (("ann", "admin"), ("bob", "viewer")):
        machine.apply(SetUser(name=name, role=role))
        users = machine.state.trust.users  # as added before certificates were recorded
        users[name] = msgspec.structs.replace(users[name], added_at=0)
    machine.do(SetUser(name="never-logged-in"))
    return machine


def rotate(machine, *, replaces="old", digest="new"):
    return machine.apply(
        RotateAuthority(
            digest=digest, certificate=b"PEM", voucher=b"V", until_ms=9, replaces=replaces
        )
    )


def record(machine, holder, *, authority="new"):
    until_ms = machine.state.now_ms + 1000
    return machine.apply(RecordCertificate(holder=holder, authority=authority, until_ms=until_ms))


def seen(machine):
    return {
        one.digest: (one.masters, one.workers, one.people)
        for one in read(machine.state, ListAuthorities())
    }


def test_whoever_is_known_needs_the_old_authority_until_there_is_a_new_certificate(safe):
    record(safe, "master/m", authority="old")
    assert isinstance(rotate(safe), Applied)
    assert seen(safe) == {"new": (0, 0, 0), "old": (1, 0, 2)}
    for holder in ("master/m", "client/ann"):
        record(safe, holder)
    safe.apply(RemoveUser(name="bob"))
    assert seen(safe) == {"new": (1, 0, 1), "old": (0, 0, 0)}
    assert isinstance(safe.apply(DropRoot(digest="old")), Applied)
    assert record(safe, "client/ann", authority="old").code == "not_found"
    assert decode(safe.machine.freeze()).certificates == safe.state.certificates


def test_a_repeated_order_to_rotate_changes_nothing(safe):
    assert isinstance(rotate(safe), Applied)
    assert rotate(safe, digest="third") == Rejected("conflict", "another CA is already active")
    assert safe.state.trust.issuer == "new"


def test_certificates_that_ended_and_machines_that_were_shut_out_keep_no_authority(safe):
    record(safe, "worker/w-1", authority="old")
    record(safe, "worker/w-2", authority="old")
    rotate(safe)
    safe.apply(Bar(holder="worker/w-1"))
    assert authorities.holders(safe.state, "old") == ["worker/w-2", "client/ann", "client/bob"]
    safe.wait(1000)
    assert authorities.holders(safe.state, "old") == ["client/ann", "client/bob"]


def test_only_a_rotation_can_be_hurried(safe):
    assert safe.apply(HurryRotation()).code == "not_found"
    rotate(safe)
    assert isinstance(safe.apply(HurryRotation()), Applied)
    safe.apply(DropRoot(digest="old"))
    assert not safe.state.trust.hurries


def test_what_is_remembered_of_certificates_has_a_bound(safe, monkeypatch):
    monkeypatch.setattr(authorities, "CERTIFICATES_MAX", 2)
    for number in range(4):
        record(safe, f"worker/{number}", authority="old")
        safe.wait(10)
    assert list(safe.state.certificates) == ["worker/2", "worker/3"]
