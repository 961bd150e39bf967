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
from titan.master.http.derived import reads, writes
from titan.master.http.endpoint import Call, Endpoint, Page, ReadQuery
from titan.master.http.schedules import Effect


class NewNote(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A new note. `by` names the author if the caller is not authenticated."""

    text: str
    by: str = ""


class NoteAdded(msgspec.Struct, frozen=True):
    """The note's `number` within its run."""

    index: int
    number: int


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
    reads(_NOTES, ListNotes, "List a run's notes", Page[NoteView], ReadQuery),
    writes("POST", _NOTES, AddNote, "Add a note to a run", NoteAdded, body=NewNote,
           result=lambda done: NoteAdded(done.index, done.value)),
    Endpoint("DELETE", f"{_NOTES}/{{number}}", Can.CHANGE_RUNS, remove_note, "Remove a note",
             Effect),
)  # fmt: skip
