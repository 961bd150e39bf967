"""`titan top`: runs, queues and workers as they are now, in a terminal; one frame anywhere else."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import sys
import time
from typing import TYPE_CHECKING, Final

import click
import msgspec

from titan.cli import ask, output
from titan.cli.monitor.top_pages import Choice, page
from titan.cli.options import client_options, seconds_option
from titan.cli.text import has_colours, is_screen, painted
from titan.errors import TitanError

if TYPE_CHECKING:
    from titan.api.attention import Attention
    from titan.api.fleet import FleetStatus
    from titan.cli.display.screen import Screen
    from titan.sdk import AsyncClient

QUIET_S: Final = 3.0  # without an answer for so long, the picture says so


@click.command()
@seconds_option("--every", "every_s", default=1.0, least=0.2, about="Refresh interval.")
@client_options(json=True)
def top(*, every_s: float) -> None:
    """Monitor runs, queues and workers live.

    Press s to sort runs, w to sort workers, Enter to open a run and q to quit. Prints one
    snapshot if the output is not a terminal.

    \b
    Examples:
      titan top --every 5
    """
    if output.wants_json() or not (is_screen(sys.stdout) and sys.stdin.isatty()):
        fleet, attention = ask.run(_snapshot)
        if output.wants_json():
            output.print_json(msgspec.structs.asdict(fleet) | {"attention": attention})
        else:
            _print(fleet, attention)
        return
    ask.run(lambda client: Top(client, every_s=every_s).run())


async def _snapshot(client: AsyncClient) -> tuple[FleetStatus, Attention]:
    return await client.get_fleet(), await client.get_attention()


def _print(fleet: FleetStatus, attention: Attention | None) -> None:
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else None
    for line in page(fleet, Choice(), attention=attention, width=width):
        output.say(*line)


class Top:
    """A picture that follows the cluster, also from one leader to the next."""

    def __init__(self, client: AsyncClient, *, every_s: float) -> None:
        self._client = client
        self._every_s = every_s
        self._choice = Choice()
        self._fleet: FleetStatus | None = None
        self._attention: Attention | None = None
        self._seen_s = time.monotonic()
        self._trouble = ""
        self._is_over = asyncio.Event()
        self._wanted = asyncio.Event()  # another run was chosen: do not wait for the next look

    async def run(self) -> None:
        """Until `q` is pressed."""
        from titan.cli.display.screen import Screen

        with Screen(on_key=self._press, on_change=lambda: self._draw(screen)) as screen:
            self._screen = screen
            tasks = [
                asyncio.create_task(self._look(), name="look at the cluster"),
                asyncio.create_task(self._tick(), name="draw the clock"),
                asyncio.create_task(self._is_over.wait(), name="wait for q"),
            ]
            try:
                done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    task.result()
            finally:
                for task in tasks:
                    task.cancel()
                await asyncio.gather(*tasks, return_exceptions=True)

    def _press(self, key: str) -> None:
        if key == "q":
            self._is_over.set()
            return
        was_open = self._choice.is_open
        self._choice.press(key, None if self._fleet is None else self._fleet.overview)
        if self._choice.is_open and not was_open:
            self._wanted.set()
        self._draw(self._screen)

    async def _look(self) -> None:
        """Ask for each picture, but not while the one before is under way."""
        while True:
            self._wanted.clear()
            opened = self._choice.run if self._choice.is_open else None
            try:
                self._fleet = await self._client.get_fleet(opened)
                if opened is None:
                    self._attention = await self._client.get_attention()
                self._seen_s, self._trouble = time.monotonic(), ""
            except TitanError as error:
                if not error.retryable:
                    raise
                self._trouble = str(error)
            self._draw(self._screen)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._wanted.wait(), self._every_s)

    async def _tick(self) -> None:
        """Say how old the picture is when no answer comes."""
        while True:
            await asyncio.sleep(1)
            if time.monotonic() - self._seen_s > QUIET_S:
                self._draw(self._screen)

    def _draw(self, screen: Screen) -> None:
        width, height = screen.size
        colours = has_colours(sys.stdout)
        quiet_s = time.monotonic() - self._seen_s
        trouble = f"no response from the leader for {quiet_s:.0f}s" if quiet_s > QUIET_S else ""
        if trouble and self._trouble:
            trouble += f": {self._trouble}"
        if self._fleet is None:
            screen.draw([trouble or "connecting to the cluster …"])
            return
        lines = page(
            self._fleet,
            self._choice,
            attention=self._attention,
            width=width,
            height=height,
            trouble=trouble,
        )
        screen.draw(painted(tuple(line), colours=colours) for line in lines)
