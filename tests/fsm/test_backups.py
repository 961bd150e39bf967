"""Backups by plan in the state: what is due when, and how the last ones went."""

from __future__ import annotations

from typing import Any

import pytest

from tests.fsm.driver import MachineDriver
from titan.api.backups import (
    BackupPlanView,
    DropBackups,
    ListBackupPlans,
    NoteBackup,
    PlanBackups,
)
from titan.fsm.queries.views import read


def seen(machine: MachineDriver) -> BackupPlanView:
    (view,) = read(machine.state, ListBackupPlans())
    return view


def note(machine: MachineDriver, **how: Any) -> Any:
    plan = machine.state.backups["/b"]
    return NoteBackup(to="/b", revision=plan.revision, next_ms=machine.now_ms + 60_000, **how)


def test_the_first_is_due_at_once_and_the_last_is_remembered(machine: MachineDriver) -> None:
    assert machine.do(PlanBackups(to="/b", every_ms=3_600_000, keep=3)) == "made"
    assert seen(machine).next_ms == machine.now_ms
    machine.do(note(machine, name="a-1", files=7, new_files=2, left_out=("ab",), left_out_count=1))
    machine.wait(60_000)
    machine.do(note(machine, problem="no such bucket"))
    machine.do(note(machine, problem="no such bucket"))
    after = seen(machine)
    assert (after.name, after.files, after.left_out_count) == ("a-1", 7, 1)
    assert (after.problem, after.failures) == ("no such bucket", 2)
    assert after.done_ms < after.failed_ms < after.next_ms

    stale = note(machine, name="a-2")
    assert machine.do(PlanBackups(to="/b", cron="0 3 * * *")) == "changed"
    assert (seen(machine).name, seen(machine).next_ms) == ("a-1", machine.now_ms)
    assert machine.refuse(stale) == "conflict"
    machine.do(note(machine, name="a-3"))
    assert (seen(machine).name, seen(machine).problem, seen(machine).failures) == ("a-3", "", 0)
    machine.do(DropBackups(to="/b"))
    assert machine.refuse(DropBackups(to="/b")) == "unknown_backups"
    assert read(machine.state, ListBackupPlans()) == []


@pytest.mark.parametrize(
    "wrong",
    [
        {"to": "relative", "every_ms": 60_000},
        {"to": "ftp://ada:pw@host/x", "every_ms": 60_000},
        {"to": "/b"},
        {"to": "/b", "every_ms": 60_000, "cron": "0 3 * * *"},
        {"to": "/b", "every_ms": 1},
        {"to": "s3://b", "every_ms": 60_000, "options": {"secret": "in the clear"}},
    ],
)
def test_a_plan_that_cannot_be_is_refused(machine: MachineDriver, wrong: dict[str, Any]) -> None:
    assert machine.refuse(PlanBackups(**wrong)) == "invalid"


def test_credentials_refer_to_secrets(machine: MachineDriver) -> None:
    options = {"key": "AK", "secret": "${{ secrets.S3 }}"}
    machine.do(PlanBackups(to="s3://b", every_ms=60_000, options=options))
    assert seen(machine).options == options


def test_files_are_named_by_too_little_of_their_digest_to_read_them(machine: MachineDriver) -> None:
    digest = "0123456789abcdef" * 4
    machine.do(PlanBackups(to="/b", every_ms=3_600_000))
    machine.do(note(machine, name="a-1", left_out=(digest,), left_out_count=1))
    machine.do(note(machine, problem=f"Permission denied: '/b/files/01/{digest}.part'"))
    assert seen(machine).problem == "Permission denied: '/b/files/01/0123456789ab….part'"
    assert seen(machine).left_out == ("0123456789ab",)
