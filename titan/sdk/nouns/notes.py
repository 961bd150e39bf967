"""`client.notes`: what people write on a run for one another."""

from __future__ import annotations

import builtins

from titan.api.notes import AddNote, ListNotes, NoteView, RemoveNote
from titan.common.moments import Moment, check_moments
from titan.ids import RunId
from titan.sdk.caller import owner
from titan.sdk.listing import selected
from titan.sdk.names import Pick, RunName
from titan.sdk.nouns import M, Noun, verb


class Notes(Noun[M]):
    """The operations of `titan notes`."""

    @verb
    async def list(
        self,
        run: RunName,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[NoteView]:
        """Returns a run's notes, oldest first. Raises `NotFound`."""
        check_moments(since=since, until=until)
        run = await self._session.run_named(run, Pick.NEWEST)
        return selected(
            "notes list",
            await self._session.read(ListNotes(run=RunId(str(run))), list[NoteView]),
            limit=limit,
            since=since,
            until=until,
        )

    @verb
    async def create(self, run: RunName, text: str) -> int:
        """Adds a note to an active or finished run and returns the note's number.

        A note has 1 to 2,000 characters, and a run can have 50 notes. Raises `NotFound`.
        """
        run = await self._session.run_named(run, Pick.ONLY)
        return int(await self._session.write(AddNote(run=RunId(str(run)), text=text, by=owner())))

    @verb
    async def delete(self, run: RunName, number: int) -> bool:
        """Deletes a note. Returns whether it existed. Raises `NotFound` if the run does not exist."""
        run = await self._session.run_named(run, Pick.ONLY)
        return bool(await self._session.write(RemoveNote(run=RunId(str(run)), number=number)))
