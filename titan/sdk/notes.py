"""Notes on a run, as a client sees them."""

from __future__ import annotations

from titan.api.notes import AddNote, ListNotes, NoteView, RemoveNote
from titan.ids import RunId
from titan.sdk.caller import owner
from titan.sdk.transport.session import ClientCore


class NotesApi(ClientCore):
    """What people write on a run for one another."""

    async def add_note(self, run: object, text: str) -> int:
        """Write a note on a run, live or ended. Answers its number. Raises `NotFound`; an empty text, a
        text of more than 2,000 characters and a 51st note are refused."""
        return int(await self._write(AddNote(run=RunId(str(run)), text=text, by=owner())))

    async def list_notes(self, run: object) -> list[NoteView]:
        """The notes on a run, oldest first. Raises `NotFound`."""
        return await self._read(ListNotes(run=RunId(str(run))), list[NoteView])

    async def remove_note(self, run: object, number: int) -> bool:
        """Remove a note. Answers whether it was there. Raises `NotFound` for the run."""
        return bool(await self._write(RemoveNote(run=RunId(str(run)), number=number)))
