"""Notes on a run: what the commands of `titan/api/notes.py` do. They are forgotten with their run."""

from __future__ import annotations

from titan.api.notes import AddNote, NoteView, RemoveNote
from titan.fsm.graph.revisions import who
from titan.fsm.kernel.events import NotesChanged
from titan.fsm.kernel.handlers import Stamp, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.state.model import Run, State
from titan.fsm.state.records import RunNote
from titan.limits import NAME_CHARS_MAX, RUN_NOTE_CHARS_MAX, RUN_NOTES_MAX
from titan.spec.messages import msg


@handles(AddNote)
def add_note(state: State, cmd: AddNote, at: Stamp) -> Outcome:
    """Append a note."""
    run, text = state.runs.get(cmd.run), cmd.text.strip()
    if run is None:
        return Rejected("unknown_run", msg("run {} not found", cmd.run))
    if not text:
        return Rejected("invalid", msg("a note cannot be empty"))
    if len(text) > RUN_NOTE_CHARS_MAX:
        return Rejected(
            "too_large", msg("a note can have at most {} characters", RUN_NOTE_CHARS_MAX)
        )
    if len(run.notes) >= RUN_NOTES_MAX:
        return Rejected(
            "limit", msg("a run can have at most {} notes; remove one first", RUN_NOTES_MAX)
        )
    run.last_note += 1
    by = who(state, at, cmd.by[:NAME_CHARS_MAX])
    run.notes += (RunNote(run.last_note, text, by, at.now_ms),)
    return Applied(run.last_note, events=(NotesChanged(run.id),))


@handles(RemoveNote)
def remove_note(state: State, cmd: RemoveNote, _: Stamp) -> Outcome:
    """Answers whether the note was there."""
    run = state.runs.get(cmd.run)
    if run is None:
        return Rejected("unknown_run", msg("run {} not found", cmd.run))
    left = tuple([note for note in run.notes if note.number != cmd.number])
    if left == run.notes:
        return Applied(False)
    run.notes = left
    return Applied(True, events=(NotesChanged(run.id),))


def note_views(run: Run) -> list[NoteView]:
    """Oldest first."""
    return [
        NoteView(number=one.number, text=one.text, by=one.by, at_ms=one.at_ms) for one in run.notes
    ]
