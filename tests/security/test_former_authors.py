"""No job gains rights when its author is deleted, edited or replaced, or when its token ends."""

import pytest

from tests.fsm.driver import MachineDriver, call, job
from tests.fsm.test_secrets import keep
from tests.security.test_authors import CHILD, fired, may_exec, person, started
from titan.api import security as s
from titan.api.authorities import RecordCertificate
from titan.api.cluster import RaiseVersion
from titan.api.coordination import KvPut
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.runs import AddJobs, SubmitRun
from titan.api.schedules import SetSchedule, TriggerSchedule
from titan.api.sign_in import AdmitPerson
from titan.api.triggers import SetTriggers, TakeEvent
from titan.errors import AccessDenied
from titan.fsm.queries.views import read
from titan.limits import DAY_MS, FORMER_SCOPES_KEPT, WHO_CHARS_MAX
from titan.master.access import rights
from titan.master.access.job_identity import identity_of
from titan.master.requests.exec_relay import authorize
from titan.security.permissions import Principal
from titan.spec.model import ScheduleSpec, TriggerSpec
from titan.spec.scopes import read_scopes
from titan.wire.messages import Exec

MAY = read_scopes(["submit:etl", "keys:etl/*"])
CI = {"client": "ci", "request": 1, "token": "ci"}
AGAIN = s.SetUser(name="ann", role="submitter")
EVERY_MINUTE = ScheduleSpec(cron="* * * * *", overlap="allow")


def secure(**version):
    machine = MachineDriver(**version)
    machine.do(s.TrustRoot(digest="ca", certificate=b"PEM", issues=True))
    machine.do(RecordCertificate(holder="master/m", authority="ca", until_ms=2**50))
    machine.do(s.SetUser(name="olga", role="operator"))
    machine.do(AGAIN)
    machine.join(slots=9)
    return machine


@pytest.fixture
def machine():
    return secure()


def token(name="ci", **fields):
    return s.AddAccessToken(id=name, digest=b"d", owner="ann", valid_ms=DAY_MS, **fields)


def submitted(machine, **how):
    machine.do(SubmitRun(run=CHILD, name="etl", jobs=(job("a"),), owner="ann"), **how)
    return started(machine, CHILD, "a")


def now(machine, by):
    return identity_of(machine.state, machine.state.attempts[by.job.attempt])


def writable(machine, by):
    found = []
    for key in ("etl/x", "prod/x"):
        try:
            rights.check(machine.state, KvPut(key=key, value=b"1"), now(machine, by))
        except AccessDenied:
            continue
        found.append(key)
    return found


@pytest.mark.parametrize("may", [MAY, MAY[:1], ()])
@pytest.mark.parametrize("holder", ["user", "token"])
@pytest.mark.parametrize("end", ["delete", "replace", "revoke", "expire", "purge"])
def test_a_job_keeps_its_limits_and_starts_nothing_after_its_author_ends(machine, may, holder, end):
    machine.do(s.SetUser(name="ann", may=may if holder == "user" else ()))
    machine.do(token(may=may if holder == "token" else ()))
    by = submitted(machine, **CI)
    expected = ["etl/x"] if may == MAY else ["etl/x", "prod/x"]
    assert (writable(machine, by), by.job.may_submit) == (expected, True)
    if end in ("delete", "replace"):
        machine.do(s.RemoveUser(name="ann"))
    elif end == "revoke":
        machine.do(s.RevokeAccessToken(id="ci"))
    else:
        machine.wait(DAY_MS)
    if end in ("replace", "purge"):
        machine.do(AGAIN if end == "replace" else token("next"))
    after = now(machine, by)
    assert (writable(machine, by), after.scopes) == (expected, by.scopes)
    assert not after.job.may_submit


def test_a_schedule_that_is_run_by_hand_keeps_the_limits_of_the_callers_token(machine):
    machine.do(token(may=MAY))
    machine.do(SavePipeline(name="etl", jobs=(job("a"),), owner="olga"))
    machine.do(SetSchedule(name="s", pipeline="etl", spec=EVERY_MINUTE, owner="olga"))
    run = machine.do(TriggerSchedule(name="s", owner="ann"), **CI)[1]
    assert writable(machine, started(machine, run, "a")) == ["etl/x"]


def test_only_scopes_that_no_work_needs_are_forgotten(machine):
    machine.do(token(may=MAY))
    machine.do(SavePipeline(name="etl", jobs=(job("a"),), owner="ann"))
    machine.do(SetSchedule(name="s", pipeline="etl", spec=EVERY_MINUTE, owner="ann"), **CI)
    machine.do(s.RevokeAccessToken(id="ci"))
    for number in range(FORMER_SCOPES_KEPT + 1):
        machine.do(token(f"t{number}", may=MAY))
        machine.do(s.RevokeAccessToken(id=f"t{number}"))
    assert len(machine.state.trust.former) < 9
    assert writable(machine, fired(machine)) == ["etl/x"]


@pytest.mark.parametrize(
    ("edit", "is_grant"),
    [
        ({"may": MAY[:1]}, False),
        ({"may": (), "role": "viewer"}, False),
        ({"may": (), "namespaces": {"other": ""}}, False),
        ({"may": ()}, True),
        ({"may": read_scopes(["keys:*"])}, True),
    ],
)
def test_taking_rights_from_a_user_gives_their_jobs_none(machine, edit, is_grant):
    machine.do(s.SetUser(name="ann", may=MAY))
    by = submitted(machine)
    if is_grant:
        machine.do(s.SetUser(name="ann", **edit))
    else:
        assert machine.refuse(s.SetUser(name="ann", **edit)) == "in_use"
        machine.do(s.SetUser(name="ann", role="viewer"))
    assert ("prod/x" in writable(machine, by)) is is_grant


def work(machine, kind):
    """Ann sets something up. Returns a function that starts its job."""
    machine.do(SavePipeline(name="etl", jobs=(job("a"),), owner="olga"))
    if kind in ("schedule", "saver"):
        owner = "ann" if kind == "schedule" else "olga"
        machine.do(SetSchedule(name="s", pipeline="etl", spec=EVERY_MINUTE, owner=owner))
        if kind == "saver":
            machine.do(SavePipeline(name="etl", jobs=(job("a"), job("x")), owner="ann"))
        return lambda: fired(machine)
    if kind == "trigger":
        machine.do(keep("KEY"))
        machine.do(
            SetTriggers(
                pipeline="etl",
                triggers={"t": TriggerSpec(on="webhook", what="github", secret="KEY")},
                owner="ann",
            )
        )

        def fire():
            (name,) = machine.state.triggers
            revision = machine.state.triggers[name].revision
            machine.do(TakeEvent(name=name, id="e", revision=revision, outcome="started"))
            return started(machine, next(reversed(machine.state.runs)), "a")

        return fire
    if kind == "saved":
        machine.do(SubmitSaved(run=CHILD, name="etl", owner="ann"))
    elif kind == "added":
        machine.do(SubmitRun(run=CHILD, name="etl", jobs=(job("b"),), owner="olga"))
        machine.do(AddJobs(run=CHILD, jobs=(job("a"),), by="ann"))
    elif kind == "by a job":
        parent = started(machine, machine.submit([job("p")], owner="ann"), "p")
        claim = SubmitRun(run=CHILD, name="etl", jobs=(job("a"),), owner="olga")
        machine.do(claim, attempt=parent.job.attempt)
    elif kind == "sub-run":
        run = machine.submit([call("sub", "etl")], owner="ann")
        machine.wait(1)
        return lambda: started(machine, next(iter(machine.state.families[run])), "a")
    else:
        machine.do(SubmitRun(run=CHILD, name="etl", jobs=(job("a"),), owner="ann"))
    return lambda: started(machine, CHILD, "a")


@pytest.mark.parametrize(
    "kind", ["run", "saved", "added", "by a job", "sub-run", "schedule", "saver", "trigger"]
)
@pytest.mark.parametrize("is_replaced", [False, True])
def test_work_belongs_to_one_user_and_not_to_the_next_of_that_name(machine, kind, is_replaced):
    replace = (s.RemoveUser(name="ann"), AGAIN)
    for command in replace:  # so the author is not the first of her name either
        machine.do(command)
    start = work(machine, kind)
    for command in replace if is_replaced else ():
        machine.do(command)
    by = start()
    assert (by.name, by.job.may_submit) == ("ann", not is_replaced)
    if kind != "saver":
        assert may_exec(machine, person(machine, "ann"), by.job.run, "a") is not is_replaced
    if is_replaced:
        owned = read(machine.state, s.ListOwned(name="ann"))
        assert {one.detail.endswith("of a deleted user") for one in owned} == {True}
        machine.do(s.HandOver(name="ann", successor="ann"))
        assert now(machine, by).job.may_submit


@pytest.mark.parametrize(
    "again",
    [
        s.InviteUser(name="ann", id="i", digest=b"d", valid_ms=DAY_MS, role="submitter"),
        AdmitPerson(name="ann", subject="idp 7", role="submitter"),
        s.UseJoinToken(id="t", digest=b"d", holder="client/ann"),
    ],
)
@pytest.mark.parametrize("version", [7, 8])
def test_every_way_in_makes_a_new_user(again, version):
    machine = secure(version=version)
    machine.do(s.AddJoinToken(id="t", role="admin", digest=b"d", valid_ms=DAY_MS))
    by = submitted(machine)
    machine.do(s.RemoveUser(name="ann"))
    if version == 7:
        machine.do(RaiseVersion(version=8))
    machine.do(again)
    assert not now(machine, by).job.may_submit
    with pytest.raises(AccessDenied):  # the debug run would belong to the new user
        authorize(machine.state, Exec(run=CHILD, job="a", session="s", debug_run="r"), by)


@pytest.mark.parametrize("name", ["master", "Ann", "ann ", "a\uff4en"])
def test_no_new_user_can_pass_for_the_masters_or_for_an_approver(machine, name):
    machine.do(s.AddJoinToken(id="t", role="admin", digest=b"d", valid_ms=DAY_MS))
    for command in (
        s.SetUser(name=name),
        AdmitPerson(name=name, subject="idp 7", role="viewer"),
        s.UseJoinToken(id="t", digest=b"d", holder=f"client/{name}"),
    ):
        assert machine.refuse(command) == "name_taken"


def test_no_name_reads_as_another_in_the_audit_log():
    def signed(name):
        return Principal(name, frozenset(), "token").signed("")[:WHO_CHARS_MAX]

    assert signed("ann@example.org") == "ann@example.org (token)"
    assert signed("ann (certificate)") == '"ann (certificate)" (token)'
    assert signed("master certificate: x") == '"master certificate: x" (token)'
    assert signed("ann (certificate)".ljust(WHO_CHARS_MAX)).endswith('..." (token)')


def test_what_runs_a_pipeline_that_a_user_saved_later_is_their_work_too(machine):
    def set_schedule(name, **fields):
        machine.do(SetSchedule(name=name, pipeline="p", spec=EVERY_MINUTE, owner="olga", **fields))

    def owned():
        return [(one.name, one.detail) for one in read(machine.state, s.ListOwned(name="ann"))]

    machine.do(SavePipeline(name="p", jobs=(job("a"),), owner="olga"))
    set_schedule("before")
    set_schedule("pinned", version=1)
    after_other = TriggerSpec(on="pipeline", what="other")
    machine.do(SetTriggers(pipeline="p", triggers={"t": after_other}, owner="olga"))
    machine.do(SavePipeline(name="p", jobs=(job("a"), job("b")), owner="ann"))
    set_schedule("after")
    [trigger] = machine.state.triggers
    assert owned() == [(name, "active, set by olga") for name in ("before", trigger)]
    machine.do(s.RemoveUser(name="ann", pause=True))
    assert owned() == [(name, "paused, set by olga") for name in ("before", trigger)]
    assert [key for key, one in machine.state.schedules.items() if one.is_paused] == ["before"]
    machine.do(s.SetUser(name="bob", role="submitter"))
    machine.do(s.HandOver(name="ann", successor="bob"))
    assert (owned(), machine.state.schedules["before"].owner) == ([], "olga")
    run = machine.do(TriggerSchedule(name="before", owner="olga"))[1]
    assert started(machine, run, "a").job.may_submit
