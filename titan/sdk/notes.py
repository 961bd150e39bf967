"""Notes on a run, as a client sees them."""

from __future__ import annotations

from titan.api.notes import AddNote, ListNotes, NoteView, RemoveNote
from titan.ids import RunId
from titan.sdk.caller import owner
from titan.sdk.session import ClientCore


class NotesApi(ClientCore):
    """What people write on a run for one another."""

    async def add_note(self, run: object, text: str) -> int:
        """Adds a note to an active or finished run and returns the note's number.

        A note has 1 to 2,000 characters, and a run can have 50 notes. Raises `NotFound`.
        """
        return int(await self._write(AddNote(run=RunId(str(run)), text=text, by=owner())))

    async def list_notes(self, run: object) -> list[NoteView]:
        """Returns a run's notes, oldest first. Raises `NotFound`."""
        return await self._read(ListNotes(run=RunId(str(run))), list[NoteView])

    async def remove_note(self, run: object, number: int) -> bool:
        """Deletes a note. Returns whether it existed. Raises `NotFound` if the run does not exist."""
        return bool(await self._write(RemoveNote(run=RunId(str(run)), number=number)))
