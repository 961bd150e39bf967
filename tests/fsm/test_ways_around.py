"""No change of a run leads around a gate, unless whoever makes it could open the gate alone."""

from __future__ import annotations

from typing import Any

import pytest

from tests.fsm.driver import MachineDriver, gate, job
from tests.fsm.test_mutations import change
from titan.api.gates import DecideGate
from titan.api.mutations import Add, AnyEdit, MutateRun, Skip, Undo
from titan.api.security import SetUser, TrustRoot
from titan.ids import JobId, RunId
from titan.spec.model import Approvers, JobSpec
from titan.spec.version_gates import Since

J = JobId
ANN = Approvers(users=("ann",))
LEADS = Approvers(roles=("lead",))


def release(who: Approvers = ANN, **fields: Any) -> list[JobSpec]:
    """A gate with jobs before and behind it, one of them not at once."""
    return [
        job("build"),
        gate("ship", "build", approvers=who),
        job("deploy", "ship"),
        job("tell", "deploy", **fields),
    ]


@pytest.fixture
def safe(machine: MachineDriver) -> MachineDriver:
    machine.do(TrustRoot(digest="d", certificate=b"c", issues=True))
    machine.do(SetUser(name="ann", role="submitter", groups=("lead",)))
    machine.do(SetUser(name="bob", role="submitter"))
    return machine


def refused(
    machine: MachineDriver, run: RunId, *edits: AnyEdit, by: str = "bob", **how: Any
) -> str:
    outcome: Any = machine.apply(MutateRun(run=run, edits=edits, by=by), **how)
    return outcome.code if hasattr(outcome, "code") else ""


AROUND: dict[str, AnyEdit] = {
    "other parents": change("deploy", depends_on=["build"]),
    "none at all": change("deploy", depends_on=[]),
    "further below": change("tell", depends_on=[]),
    "the gate skipped": Skip(job=J("ship")),
}


@pytest.mark.parametrize("edit", AROUND.values(), ids=AROUND)
@pytest.mark.parametrize("who", [ANN, LEADS])
def test_a_gate_holds_whoever_may_not_open_it(
    safe: MachineDriver, edit: AnyEdit, who: Approvers
) -> None:
    run = safe.submit(release(who))
    assert refused(safe, run, edit) == "gate_holds"
    assert refused(safe, run, edit, by="somebody") == "gate_holds"
    assert refused(safe, run, edit, by="ann") == ""


def test_no_job_leads_around_a_gate(safe: MachineDriver) -> None:
    run = safe.submit(release(Approvers()))
    attempt = safe.assign(run, "build")
    assert refused(safe, run, AROUND["none at all"], by="ann", attempt=attempt) == "gate_holds"


def test_one_of_two_approvers_changes_nothing_alone(safe: MachineDriver) -> None:
    run = safe.submit(release(Approvers(count=2)))
    assert refused(safe, run, AROUND["none at all"], by="ann") == "gate_holds"


def test_a_gate_that_was_put_there_stays(safe: MachineDriver) -> None:
    run = safe.submit([job("build"), job("deploy", "build")])
    add = Add(jobs=(gate("ship", "build", approvers=ANN),))
    safe.do(MutateRun(run=run, edits=(add,), by="ann"))
    safe.do(MutateRun(run=run, edits=(change("deploy", depends_on=["ship"]),), by="ann"))
    assert refused(safe, run, Undo()) == "gate_holds"
    assert refused(safe, run, Undo(), by="ann") == ""


def test_skipping_what_comes_before_does_not_pass_the_gate(safe: MachineDriver) -> None:
    run = safe.submit(release(trigger="none_failed"))
    assert refused(safe, run, Skip(job=J("build"))) == "gate_holds"
    plain = safe.submit(release())  # here it ends the run: nothing goes around
    assert refused(safe, plain, Skip(job=J("build"))) == ""


def test_what_waits_for_no_shut_gate_is_free(safe: MachineDriver) -> None:
    run = safe.submit([*release(), job("other")])
    assert refused(safe, run, change("other", depends_on=["build"])) == ""
    assert refused(safe, run, change("deploy", priority=7)) == ""
    safe.run_job(run, "build")
    safe.wait(0)
    safe.do(DecideGate(run=run, gate=J("ship"), by="ann", decision="approve"))
    assert refused(safe, run, change("tell", depends_on=[])) == ""


def test_whichever_role_of_a_person_a_gate_asks_for_counts(safe: MachineDriver) -> None:
    safe.do(SetUser(name="ann", groups=("qa", "lead")))
    run = safe.submit([gate("ship", approvers=LEADS)])
    safe.wait(0)
    assert safe.refuse(DecideGate(run=run, gate=J("ship"), by="bob", decision="approve"))
    safe.do(DecideGate(run=run, gate=J("ship"), by="ann", role="qa", decision="approve"))
    assert safe.view(run, "ship").reason == "approved by ann (lead)"


def test_names_of_an_open_cluster_hold_nobody(machine: MachineDriver) -> None:
    run = machine.submit(release())
    assert refused(machine, run, AROUND["other parents"]) == ""


def test_older_masters_go_on_as_they_did() -> None:
    machine = MachineDriver(version=Since.GATE_BYPASS_CHECK - 1)
    machine.do(TrustRoot(digest="d", certificate=b"c", issues=True))
    run = machine.submit(release())
    assert refused(machine, run, AROUND["other parents"]) == ""
