"""Invitations, the end of a user's tokens, and the handover of their work."""

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api import security as s
from titan.api.authorities import RecordCertificate
from titan.api.cluster import RaiseVersion
from titan.api.pipelines import SavePipeline
from titan.api.schedules import SetSchedule
from titan.api.triggers import SetTriggers
from titan.fsm.queries.views import read
from titan.limits import DAY_MS
from titan.master.access.job_identity import identity_of
from titan.spec.model import ScheduleSpec, TriggerSpec
from titan.spec.scopes import read_scopes
from titan.spec.worker_policy import WorkerPolicy

TOKEN = {"digest": b"d" * 32, "valid_ms": DAY_MS}


def cluster(**version):
    machine = MachineDriver(**version)
    machine.do(s.TrustRoot(digest="ca", certificate=b"PEM", issues=True))
    for name in ("ann", "bob"):
        machine.do(s.SetUser(name=name, role="admin"))
        machine.do(RecordCertificate(holder=f"client/{name}", authority="ca", until_ms=2**50))
    return machine


def use(token, name, kind="client"):
    return s.UseJoinToken(id=token, digest=TOKEN["digest"], holder=f"{kind}/{name}")


def test_an_invitation_works_once_for_its_name_and_never_restores_a_role():
    machine = cluster()
    for token in ("old", "new"):
        machine.do(s.InviteUser(name="eve", id=token, role="operator", issuer="ann", **TOKEN))
    machine.do(s.SetUser(name="eve", role="viewer"))
    assert machine.refuse(use("old", "eve")) == "not_found"
    assert machine.refuse(use("new", "bob")) == "other_user"
    machine.do(use("new", "eve"))
    assert machine.refuse(use("new", "eve")) == "used_up"
    assert machine.state.trust.users["eve"].role == "viewer"


def test_an_admin_token_cannot_log_in_as_another_active_user():
    machine = cluster()
    machine.do(s.AddJoinToken(id="t", role="admin", uses=0, issuer="bob", **TOKEN))
    assert machine.refuse(use("t", "ann")) == "name_taken"
    machine.do(use("t", "bob"))


@pytest.mark.parametrize(
    "end",
    [s.RemoveUser(name="bob"), s.RevokeLogins(name="bob"), s.SetUser(name="bob", role="viewer")],
)
def test_an_admin_token_from_before_the_upgrade_ends_with_its_issuer(end):
    machine = cluster(version=6)
    machine.do(s.AddJoinToken(id="t", role="admin", **TOKEN), who="bob (certificate)")
    machine.do(RaiseVersion(version=7))
    machine.do(end)
    assert machine.refuse(use("t", "new")) in ("not_found", "issuer_gone")


def test_removal_revokes_tokens_issued_for_others_unless_they_are_kept():
    machine = cluster()
    for token, owner in (("own", "bob"), ("other", "ann"), ("kept", "ann")):
        machine.do(s.AddAccessToken(id=token, owner=owner, issuer="bob", **TOKEN))
    assert machine.refuse(s.RemoveUser(name="bob", keep_tokens=("own",))) == "invalid"
    machine.do(s.RemoveUser(name="bob", keep_tokens=("kept",)))
    assert list(machine.state.trust.access) == ["kept"]


def test_a_successor_gets_schedules_triggers_and_running_jobs():
    machine = cluster()
    for command in (
        SavePipeline(name="p", jobs=(job("a"),)),
        SetSchedule(name="s", pipeline="p", spec=ScheduleSpec(cron="0 0 * * *"), owner="bob"),
        SetTriggers(pipeline="p", triggers={"t": TriggerSpec(on="key", what="k")}, owner="bob"),
    ):
        machine.do(command, namespace="b")
    attempt = machine.assign(machine.submit([job("a")], owner="bob"), "a")
    machine.do(s.SetUser(name="eve", role="submitter"))
    assert machine.refuse(s.RemoveUser(name="bob", successor="eve")) == "invalid"  # no role in b
    machine.do(s.RemoveUser(name="bob", pause=True))
    machine.do(s.HandOver(name="bob", successor="ann"))
    owned = [(one.kind, one.detail) for one in read(machine.state, s.ListOwned(name="ann"))]
    assert owned == [("schedule", "paused"), ("trigger", "paused"), ("run", "test")]
    assert identity_of(machine.state, machine.state.attempts[attempt]).job.may_submit


def test_a_limited_token_cannot_take_the_id_of_another_namespaces_worker():
    machine, policy = cluster(), WorkerPolicy(namespaces=("a",))
    machine.do(s.AddJoinToken(id="t", role="worker", policy=policy, **TOKEN))
    assert machine.refuse(use("t", machine.join("shared"), "worker")) == "name_taken"
    machine.do(use("t", machine.join("own", policy=policy), "worker"))


def test_a_handover_keeps_the_restrictions_of_the_token_that_created_the_work():
    machine, may = cluster(), read_scopes(["submit:etl-*"])
    attempts = {}
    for name in ("limited", "revoked"):
        machine.do(s.AddAccessToken(id=name, owner="bob", may=may, **TOKEN))
        run = machine.submit([job("a")], owner="bob")
        machine.state.runs[run].token = name
        attempts[name] = machine.state.attempts[machine.assign(run, "a")]
    machine.do(s.RevokeAccessToken(id="revoked"))
    machine.do(s.RemoveUser(name="bob", successor="ann"))
    limited = identity_of(machine.state, attempts["limited"])
    assert (limited.name, limited.scopes, limited.job.may_submit) == ("ann", (may,), True)
    assert not identity_of(machine.state, attempts["revoked"]).job.may_submit
    assert [one.digest for one in machine.state.trust.access.values()] == [b""]


@pytest.mark.parametrize("end", [s.RemoveUser(name="ann"), s.SetUser(name="ann", role="viewer")])
@pytest.mark.parametrize(
    "login",
    [s.SetUser(name="eve", password="hash"), s.AddAccessToken(id="t", owner="eve", **TOKEN)],
)
def test_the_last_admin_who_can_log_in_stays_one(end, login):
    machine = cluster()
    machine.do(s.InviteUser(name="eve", id="i", role="admin", issuer="ann", **TOKEN))
    machine.do(s.AddAccessToken(id="less", owner="eve", role="viewer", **TOKEN))
    machine.do(s.RemoveUser(name="bob"))
    assert machine.refuse(end) == "last_admin"
    machine.do(login)
    machine.do(end)
