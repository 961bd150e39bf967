"""`client.notes`: what people write on a run for one another."""

from __future__ import annotations

import builtins

from titan.api.notes import AddNote, ListNotes, NoteView, RemoveNote
from titan.api.operations.declarations import Change, Changed, Effect, Lookup, PlannedChange
from titan.api.operations.lists import matching, within
from titan.api.operations.names import Pick, RunName
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.common.moments import Moment


class NoteAdded(Changed, frozen=True):
    """The note's `number` within its run."""

    number: int


class Notes(Noun[M]):
    """The operations of `titan notes`."""

    @Lookup("GET /runs/{run}/notes")
    async def list(
        self,
        run: RunName,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[NoteView]:
        """List a run's notes, oldest first.

        Raises `NotFound`.
        """
        period = within("at_ms", since, until)
        query = ListNotes(run=await self._session.run_id(run, Pick.NEWEST))
        return matching(await self._session.read(query, list[NoteView]), period, limit=limit)

    @Change(
        "POST /runs/{run}/notes",
        Can.CHANGE_RUNS,
        flags={"text": "TEXT..."},
        answer=NoteAdded,
        signer="by",
    )
    async def create(self, run: RunName, text: str) -> int:
        """Add a note to an active or finished run.

        A note has 1 to 2,000 characters, and a run can have 50 notes.

        Returns the note's number. Raises `NotFound`.
        """
        run = await self._session.run_id(run, Pick.ONLY)
        return int(await self._write(AddNote(run=run, text=text, by=self._session.owner)))

    @PlannedChange("DELETE /runs/{run}/notes/{number}", Can.CHANGE_RUNS, answer=Effect)
    async def delete(self, run: RunName, number: int) -> bool:
        """Delete a note.

        Returns whether it existed. Raises `NotFound` if the run does not exist.
        """
        run = await self._session.run_id(run, Pick.ONLY)
        return bool(await self._write(RemoveNote(run=run, number=number)))
