"""Notes on a run, and the time that a run lay ended before a replay."""

from __future__ import annotations

from tests.fsm.driver import MachineDriver, job
from titan.api.notes import AddNote, ListNotes, RemoveNote
from titan.api.runs import GetRun, RetryJob
from titan.fsm.queries.views import read
from titan.ids import JobId, RunId
from titan.limits import RUN_NOTE_CHARS_MAX, RUN_NOTES_MAX


def test_the_number_of_a_removed_note_is_not_used_again(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    assert machine.do(AddNote(run=run, text="typo")) == 1
    assert machine.do(RemoveNote(run=run, number=1)) is True
    assert machine.do(AddNote(run=run, text=" known fault\n", by="ann")) == 2
    assert machine.do(RemoveNote(run=run, number=1)) is False
    (note,) = read(machine.state, ListNotes(run=run))
    assert (note.text, note.by, note.at_ms) == ("known fault", "ann", machine.now_ms)
    assert read(machine.state, GetRun(run=run)).notes == 1


def test_notes_are_bounded_and_need_a_run_and_a_text(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    assert machine.refuse(AddNote(run=RunId("r-none"), text="x")) == "unknown_run"
    assert machine.refuse(AddNote(run=run, text=" \n")) == "invalid"
    assert machine.refuse(AddNote(run=run, text="x" * (RUN_NOTE_CHARS_MAX + 1))) == "too_large"
    for _ in range(RUN_NOTES_MAX):
        machine.do(AddNote(run=run, text="x"))
    assert machine.refuse(AddNote(run=run, text="x")) == "limit"


def test_a_note_on_an_ended_run_stays_out_of_a_snapshot_begun_before(
    machine: MachineDriver,
) -> None:
    run = machine.submit([job("a")])
    machine.run_job(run, "a")
    frozen = machine.machine.freeze().at_once()
    machine.do(AddNote(run=run, text="written later"))
    assert b"written later" not in b"".join(frozen)


def test_the_night_before_a_replay_is_no_part_of_what_a_run_took(machine: MachineDriver) -> None:
    run = machine.submit([job("a")])
    machine.run_job(run, "a")
    ended_ms = read(machine.state, GetRun(run=run)).ended_ms
    machine.now_ms += 8 * 3_600_000
    machine.do(RetryJob(run=run, job=JobId("a")))
    assert machine.run_view(run).idle_ms == machine.now_ms - ended_ms
