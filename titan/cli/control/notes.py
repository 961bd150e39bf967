"""`titan notes`: what people write on a run for one another."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.api.nouns.notes import Notes
from titan.cli import output
from titan.cli.derived import print_view, reports
from titan.cli.groups import Group
from titan.cli.text import Styled
from titan.errors import NotFound

if TYPE_CHECKING:
    from titan.api.notes import NoteView
    from titan.sdk import AsyncClient


@click.group(cls=Group)
def notes() -> None:
    """Read and write notes on a run.

    \b
    Examples:
      titan notes create RUN 'The input arrived late'
    """


@reports(notes, Notes.list)
def list_notes(found: list[NoteView], *, run: str) -> None:
    _print(found, run=run)


@reports(notes, Notes.create)
async def create(_number: int, *, run: str, client: AsyncClient) -> None:
    _print(await client.notes.list(run), run=run)


@reports(notes, Notes.delete)
async def delete(existed: bool, /, *, run: str, number: int, client: AsyncClient) -> None:
    if not existed:
        raise NotFound(f"run {run} has no note {number}", hint=f"`titan notes {run}` lists them")
    _print(await client.notes.list(run), run=run)


def _print(found: list[NoteView], *, run: str) -> None:
    if output.wants_json():
        print_view(found)
        return
    if not found:
        output.say(f"run {run} has no {'matching ' * output.is_filtered()}notes")
    for note in found:
        output.say(
            Styled(f"{note.number}. {note.by or 'somebody'}, {output.ago(note.at_ms)} ago", "dim")
        )
        for line in note.text.splitlines():
            output.say(f"   {line}")
