"""Tells whoever has started work that a pause holds it."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from titan.api.pauses import how_to_end, pause_words
from titan.cli import output
from titan.errors import TitanError

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


async def say_if_paused(client: AsyncClient, run: str) -> None:
    """For a command that has just started work, so it never fails."""
    with suppress(TitanError):
        if pause := (await client.get_run(run)).pause:
            output.say(f"no job starts yet: {pause_words(pause)}; {how_to_end(pause)}", err=True)
