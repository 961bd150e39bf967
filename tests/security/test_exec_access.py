"""Who may exec in which job."""

from __future__ import annotations

import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.exec import Reconstruct
from titan.errors import AccessDenied
from titan.fsm.state.security import User
from titan.master.access import rights
from titan.master.requests.exec_relay import authorize
from titan.security.permissions import ROLES, JobScope
from titan.spec.scopes import read_scopes
from titan.wire.messages import Exec

DEBUG = "r-" + "9" * 20


def may_exec(machine, run, name, role, *, may=(), token=(), as_job="", target="a"):
    user = machine.state.trust.users[name] = User(role=role, may=read_scopes(may))
    by = rights.of_user(name, user, how="certificate")
    if token:
        by = by._replace(scopes=(*by.scopes, read_scopes(token)))
    if as_job:
        by = by._replace(job=JobScope(1, as_job, may_submit=True))
    try:
        signed = authorize(
            machine.state, Exec(run=run, job=target, session="s", owner="forged"), by
        )
    except AccessDenied:
        return False
    assert (signed.who, signed.owner) == (f"{name} (certificate)", name)
    return True


@pytest.mark.parametrize(
    ("name", "role", "how", "is_allowed"),
    [
        ("ann", "submitter", {}, True),
        ("bob", "submitter", {}, False),
        ("bob", "operator", {}, True),
        ("ann", "submitter", {"may": ["submit:etl"]}, False),
        ("ann", "submitter", {"token": ["submit:etl"]}, False),
        ("ann", "submitter", {"token": ["exec:etl"]}, True),
        ("bob", "submitter", {"may": ["exec:et*"]}, True),
        ("bob", "submitter", {"may": ["exec:web"]}, False),
        ("bob", "submitter", {"token": ["exec:*"]}, False),
        ("ann", "submitter", {"as_job": DEBUG}, False),
    ],
)
def test_exec_needs_ownership_the_operator_role_or_a_grant(name, role, how, is_allowed):
    machine = MachineDriver()
    run = machine.submit([job("a")], name="etl", owner="ann")
    assert may_exec(machine, run, name, role, **how) is is_allowed


def test_viewers_cannot_exec():
    assert Exec.rules.right not in ROLES["viewer"]


def test_a_reconstruction_is_guarded_like_its_original():
    machine = MachineDriver()
    run = machine.submit([job("a", retries=0)], name="etl", owner="ann")
    machine.run_job(run, "a", exit_code=1)
    machine.do(Reconstruct(run=run, job="a", debug_run=DEBUG, owner="bob"))
    assert not may_exec(machine, DEBUG, "bob", "submitter", target="a-debug")
    assert may_exec(machine, DEBUG, "ann", "submitter", target="a-debug")
