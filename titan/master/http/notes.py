"""Notes on a run over HTTP."""

from __future__ import annotations

import re
from typing import Final

import msgspec

from titan.api.notes import AddNote, ListNotes, NoteView, RemoveNote
from titan.api.rules import Can
from titan.errors import UserError
from titan.ids import RunId
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, Page
from titan.master.http.runs import ReadQuery
from titan.master.http.schedules import Effect


class NewNote(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A new note. `by` names the author if the caller is not authenticated."""

    text: str
    by: str = ""


class NoteAdded(msgspec.Struct, frozen=True):
    """The note's `number` within its run."""

    index: int
    number: int


async def list_notes(api: Api, call: Call) -> Page[NoteView]:
    """Oldest first."""
    return Page(api.read(ListNotes(run=RunId(call.path["run"]))))


async def add_note(api: Api, call: Call) -> NoteAdded:
    """On a run that is live or has ended."""
    note: NewNote = call.body
    command = AddNote(run=RunId(call.path["run"]), text=note.text, by=note.by)
    done = await api.write(command, key=call.idempotency_key)
    return NoteAdded(done.index, done.value)


async def remove_note(api: Api, call: Call) -> Effect:
    """Says whether it was there."""
    number = call.path["number"]
    if not re.fullmatch("[0-9]{1,9}", number):
        raise UserError(f"invalid note number {number[:50]!r}")
    command = RemoveNote(run=RunId(call.path["run"]), number=int(number))
    done = await api.write(command, key=call.idempotency_key)
    return Effect(done.index, bool(done.value))


_NOTES: Final = "/api/v1/runs/{run}/notes"
ENDPOINTS: Final = (
    Endpoint("GET", _NOTES, Can.VIEW, list_notes, "List a run's notes", Page[NoteView], ReadQuery),
    Endpoint("POST", _NOTES, Can.CHANGE_RUNS, add_note, "Add a note to a run", NoteAdded,
             body=NewNote),
    Endpoint("DELETE", f"{_NOTES}/{{number}}", Can.CHANGE_RUNS, remove_note, "Remove a note",
             Effect),
)  # fmt: skip
