"""A namespace that reuses the name of a deleted one inherits nothing from it."""

from __future__ import annotations

import pytest

from tests.fsm.driver import MachineDriver, job
from titan import limits
from titan.api.namespaces import RemoveNamespace
from titan.api.runs import SubmitRun
from titan.api.security import (
    AddAccessToken,
    AddJoinToken,
    Bar,
    RemoveUser,
    RevokeAccessToken,
    SetUser,
    TrustRoot,
)
from titan.api.teams import SetTeam
from titan.api.volumes import DeleteFolder
from titan.api.workers import ExpireWorker, RemovePool, SetPool
from titan.fsm.cluster.namespaces import remove_namespace
from titan.fsm.kernel.slices import at_once
from titan.master.dispatch.orders import run_message
from titan.spec.scopes import Scope
from titan.spec.worker_policy import WorkerPolicy

ONLY = WorkerPolicy(namespaces=("a", "b"))
SCOPES = (Scope("submit", namespace="a"),)
TOKEN = {"id": "t1", "digest": b"d" * 32, "valid_ms": 1000}
DELETE = RemoveNamespace(name="a")


def having(*names: str, version: int = 8) -> MachineDriver:
    machine = MachineDriver(version=version)
    machine.do(TrustRoot(digest="a" * 64, certificate=b"pem", issues=True))
    machine.do(SetUser(name="root", role="admin"))
    for name in names:
        machine.do(SetTeam(name=name, share=1))
    return machine


def refusal(machine: MachineDriver) -> str:
    assert machine.refuse(DELETE) == "namespace_referenced"
    return at_once(remove_namespace(machine.state, DELETE, None)).why


def tenant(machine: MachineDriver, namespace: str) -> str:
    run = f"r-{len(machine.state.runs)}"
    machine.do(SubmitRun(run=run, name="p", jobs=(job("x"),)), namespace=namespace)
    attempt = machine.state.attempts[machine.assign(run, "x", run)]
    return run_message(machine.state, attempt, epoch=1).tenant


@pytest.mark.parametrize(
    ("grant", "named", "end"),
    [
        (SetUser(name="ann", namespaces={"a": ""}), "users: ann", RemoveUser(name="ann")),
        (
            SetUser(name="ann", role="submitter", namespaces={"*": ""}, may=SCOPES),
            "users: ann",
            SetUser(name="ann", may=()),
        ),
        (
            AddAccessToken(**TOKEN, owner="root", namespaces={"a": ""}),
            "tokens: t1",
            RevokeAccessToken(id="t1"),
        ),
        (AddAccessToken(**TOKEN, owner="root", may=SCOPES), "tokens: t1", None),
        (AddJoinToken(**TOKEN, role="worker", policy=ONLY), "tokens: t1", None),
        (SetPool(name="gpu", policy=ONLY), "pools: gpu", RemovePool(name="gpu")),
    ],
)
def test_a_namespace_stays_while_rights_name_it(grant, named, end):
    machine = having("a", "c")
    machine.do(grant)
    assert named in refusal(machine)
    machine.do(RemoveNamespace(name="c"))
    machine.do(end) if end else machine.wait(1000)
    machine.do(DELETE)


def test_a_worker_that_is_limited_to_a_namespace_counts_until_it_is_barred():
    machine = having("a")
    machine.join("w1", policy=ONLY)
    machine.join("w2")
    machine.do(ExpireWorker(worker="w1", incarnation=1))
    assert "workers: w1 (" in refusal(machine)
    machine.do(Bar(holder="worker/w1"))
    machine.do(DELETE)


def test_folders_of_the_deleted_namespace_cannot_be_adopted():
    machine = having("a")
    first, away = (f"a.db.{machine.now_ms}-{number}" for number in (1, 2))
    machine.join("w1", folders=(first,))
    assert machine.refuse(DELETE) == "namespace_in_use"
    machine.do(DeleteFolder(name="db", folder=first), namespace="a")
    machine.wait(5)
    machine.do(DELETE)
    machine.join("w2", folders=(away,))
    machine.do(SetTeam(name="a", share=1))
    own = f"a.db.{machine.now_ms + 5}-3"
    machine.join("w3", folders=(away, own))
    kept = [one for each in machine.state.kept_folders.values() for one in each]
    assert [one.folder.name for one in kept if one.state != "deleted"] == [own]
    assert machine.state.workers["w3"].discarded == ()


def test_workers_tell_a_namespace_from_earlier_ones_of_its_name():
    machine, seen = having("b"), {"a"}
    for _ in range(2):
        machine.do(SetTeam(name="a", share=1))
        machine.do(DELETE)
        seen.add(f"a.{machine.state.deleted_namespaces['a']}")
    assert len(seen) == 3
    found = [tenant(machine, name) for name in ("a", "a", "b", "c", "default")]
    assert found == [max(seen), max(seen), "b", "c", ""]


def test_a_name_whose_deletion_is_forgotten_still_starts_empty(monkeypatch):
    monkeypatch.setattr(limits, "NAMESPACES_DELETED_MAX", 2)
    machine = having("old", "live", "a", "b", "c")
    machine.do(RemoveNamespace(name="live"))
    live = tenant(machine, "live")
    for name in "abc":
        machine.do(RemoveNamespace(name=name))
    assert "a" not in machine.state.deleted_namespaces
    assert (tenant(machine, "old"), tenant(machine, "live")) == ("old", live)
    assert tenant(machine, "a").startswith("a.")
