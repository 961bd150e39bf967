"""What the function calls of an attached job print. It goes to stderr, since stdout is the job's own."""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING, Final

from titan.api.jobs import JobView, ResultView
from titan.cli import output
from titan.errors import TitanError
from titan.sdk.open_runs.echo import Echo

if TYPE_CHECKING:
    from titan.cli.submit.interrupts import Gate
    from titan.ids import JobId, RunId
    from titan.sdk import AsyncClient

_EVERY_S: Final = 0.5


class CallOutput:
    """Of the calls in the run of `job`. A failure to read it never changes the job's exit code."""

    def __init__(self, client: AsyncClient, run: RunId, job: JobId, gate: Gate) -> None:
        async def write(text: bytes) -> None:
            if text:
                await gate.passed()
                output.print_raw(text, err=True)

        def is_call(one: JobView) -> bool:
            return one.id != job and one.group.endswith("()")

        self._client, self._run, self._job = client, run, job
        self._echo = Echo(client._session, write=write, is_wanted=is_call)
        self._ended: set[str] = {job}
        self._has_calls = False
        self._turn = asyncio.Lock()

    async def follow(self) -> None:
        """Until it is cancelled, which `finish` must precede."""
        with contextlib.suppress(TitanError):
            watching = asyncio.create_task(self._watch(), name="ends of calls")
            try:
                while True:
                    if self._has_calls:
                        async with self._turn:
                            await self._echo.show_running(self._run)
                    await asyncio.sleep(_EVERY_S)
            finally:
                watching.cancel()
                await asyncio.gather(watching, return_exceptions=True)

    async def _watch(self) -> None:
        updates = self._client._session.watch_run(self._run, jobs=False, finished=True)
        async with contextlib.aclosing(updates):
            async for change, ended in updates:
                self._has_calls = sum(change.run.jobs.values()) > 1
                await self._show(ended)

    async def _show(self, views: list[ResultView]) -> None:
        async with self._turn:
            ended = [one for one in views if one.over and one.id not in self._ended]
            self._ended.update(one.id for one in ended if one.has_log)
            await self._echo.show_ended(self._run, ended)

    async def finish(self) -> None:
        """The run is over. Shows the calls whose end the watch has not told."""
        try:
            jobs = await self._client._session.jobs(self._run)
            printing = (one.id for one in jobs if any(it.log_bytes for it in one.history))
            names = [one for one in printing if one not in self._ended]
            async with contextlib.aclosing(
                self._client._session.result_pages(self._run, names)
            ) as pages:
                async for page in pages:
                    await self._show(page)
            await self._show([])  # waits for what the watch is showing
        except TitanError as error:
            if self._has_calls:
                output.say(f"the output of its calls may be incomplete: {error}", err=True)
