"""Ctrl-C while a run is watched: at a terminal the person is asked what is to become of the run."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import TYPE_CHECKING, Any, Final

from titan.api.waits import Wait
from titan.cli import output
from titan.cli.text import Styled
from titan.ids import RunId

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

EXIT_LEFT: Final = 128 + signal.SIGINT


class Gate:
    """Lets writers through, but not while a question stands on the terminal."""

    def __init__(self) -> None:
        self.without_picture: Callable[[], AbstractContextManager[None]] = nullcontext
        self._is_open = asyncio.Event()
        self._is_open.set()

    async def passed(self) -> None:
        """Wait until one may write."""
        await self._is_open.wait()

    @contextmanager
    def held(self) -> Iterator[None]:
        """Nobody writes meanwhile."""
        self._is_open.clear()
        try:
            with self.without_picture():
                yield
        finally:
            self._is_open.set()


def is_asked() -> bool:
    """Whether a person sits there who sees the question and can answer."""
    return sys.stdin.isatty() and sys.stderr.isatty()


async def watched(
    client: AsyncClient,
    run: RunId,
    watching: Coroutine[Any, Any, int],
    *,
    gate: Gate,
    outlives: bool = True,
) -> int:
    """The exit code of `watching`. Ctrl-C asks; without a terminal, or a second time, it leaves the run to
    the cluster. A run that does not outlive this command ends with it."""
    if not outlives or not is_asked():
        try:
            # This command may be a job's.
            waiting = await client._session.waits.begin(Wait(run=run))
            waiting.blocks_task = True
            async with waiting.lending():
                return await watching
        except asyncio.CancelledError:
            if outlives:
                _say_left(run)
            raise
    pressed = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.add_signal_handler(signal.SIGINT, pressed.set)
    task = asyncio.create_task(watching, name=f"watch run {run}")
    try:
        while await _is_first(pressed, task):
            pressed.clear()
            with gate.held():
                answer = await _answer(run, pressed)
            if answer == "l":
                _say_left(run)
                return EXIT_LEFT
            if answer == "e":
                await client.runs.cancel(run)
        return await task
    finally:
        loop.remove_signal_handler(signal.SIGINT)
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)


def _say_left(run: RunId) -> None:
    output.say(
        f"run {run} is still running; cancel it with `titan cancel {run}{output.here()}`", err=True
    )


async def _is_first(event: asyncio.Event, task: asyncio.Task[int]) -> bool:
    """Wait for either; whether it is the event."""
    waiting = asyncio.create_task(event.wait(), name="Ctrl-C")
    try:
        await asyncio.wait((waiting, task), return_when=asyncio.FIRST_COMPLETED)
        return event.is_set() and not task.done()
    finally:
        waiting.cancel()


async def _answer(run: RunId, pressed: asyncio.Event) -> str:
    """`e`, `l` or `g`; a second Ctrl-C, and a terminal that was closed, mean `l`."""
    question = (f"\nrun {run}: ", Styled("e", "bold"), "nd it, ", Styled("l", "bold"),
                "eave it running, or ", Styled("g", "bold"), "o back to watching? [g] ")  # fmt: skip
    loop = asyncio.get_running_loop()
    typed: asyncio.Queue[str] = asyncio.Queue()
    descriptor = sys.stdin.fileno()
    loop.add_reader(descriptor, lambda: typed.put_nowait(sys.stdin.readline()))
    try:
        while True:
            output.ask(*question)
            line = asyncio.create_task(typed.get(), name="an answer")
            again = asyncio.create_task(pressed.wait(), name="Ctrl-C")
            done, _ = await asyncio.wait((line, again), return_when=asyncio.FIRST_COMPLETED)
            for task in (line, again):
                task.cancel()
            text = line.result() if line in done else ""
            if not text:
                output.say("", err=True)
                return "l"
            word = text.strip().lower() or "g"
            if any(whole.startswith(word) for whole in ("end", "leave", "go on", "go back")):
                return word[0]
    finally:
        loop.remove_reader(descriptor)
