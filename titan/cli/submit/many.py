"""Many jobs of a kind, `--each` and `--array`: one bar, their output in order, the failures last."""

from __future__ import annotations

import asyncio
import os
import re
import sys
import time
from collections.abc import Mapping
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Final

from titan.cli import ask, output
from titan.cli.submit.attached import has_left_files, last_line, tell_remark
from titan.cli.submit.interrupts import Gate
from titan.cli.text import Styled, Text, is_screen, log_line
from titan.errors import LimitExceeded, UserError
from titan.files.text_files import numbered_items
from titan.ids import JobId, RunId
from titan.limits import JOBS_PER_RUN_MAX, MIB
from titan.wire.log_streams import STDERR

if TYPE_CHECKING:
    from titan.api.jobs import JobView
    from titan.api.runs import RunView
    from titan.cli.display.progress import Progress
    from titan.sdk import AsyncClient

FAILED_SHOWN_MAX: Final = 20
ITEM_CHARS_MAX: Final = 60
_READ_AT_ONCE: Final = 16
_HELD_BYTES_MAX: Final = (
    MIB  # of one output that is read ahead; a larger one is passed on in pieces
)
_OVER: Final = ("COMPLETED", "FAILED", "DEAD", "CANCELLED", "SKIPPED")
_TOLD_EVERY_S: Final = 30.0  # where nobody sees a bar
_Parts = list[tuple[str, bytes]]  # of an output, each with its stream
_RANGE: Final = re.compile(r"(-?[0-9]+)(?:-(-?[0-9]+)(?::([1-9][0-9]*))?)?")


def items_of(each: str, array: str) -> dict[str, bytes]:
    """What the copies are about, by their names: the numbers of lines, or the numbers themselves.

    Raises `UserError`, `LimitExceeded`, `OSError`.
    """
    if each and array:
        raise UserError("--each and --array are mutually exclusive")
    found = _numbers(array) if array else _lines(each)
    if not found:
        raise UserError(f"no items in {each or array!r}")
    if len(found) > JOBS_PER_RUN_MAX:
        raise LimitExceeded(
            f"{len(found):,} jobs exceed the limit of {JOBS_PER_RUN_MAX:,} per run",
            hint="split the list, or give each job several lines: `xargs -n 10 echo`",
        )
    return found


def _lines(each: str) -> dict[str, bytes]:
    """The items of a list, or the files that match a pattern."""
    each = os.path.expanduser(each)  # noqa: PTH111 - never raises
    if each == "-":
        items = numbered_items(sys.stdin.buffer.read(), name="standard input")
    elif not Path(each).exists() and any(sign in each for sign in "*?["):
        items = dict(enumerate(map(bytes, _matching(each)), start=1))
    else:
        from titan.cli.paths import EXISTING_FILE

        items = numbered_items(
            Path(EXISTING_FILE.convert(each, None, None)).read_bytes(), name=each
        )
    if padded := next((number for number, item in items.items() if item != item.strip()), 0):
        output.say(
            f"warning: item {padded} begins or ends with whitespace, which is kept", err=True
        )
    return {str(number): item for number, item in items.items()}


def _matching(pattern: str) -> list[Path]:
    """`**` inside a name searches subfolders too: `in/**.png` is `in/**/*.png`."""
    parts = [
        "**/" + re.sub(r"\*+", "*", part) if "**" in part and part != "**" else part
        for part in pattern.lstrip("/").split("/")
    ]
    return sorted(Path(Path(pattern).anchor).glob("/".join(parts)))


def _numbers(array: str) -> dict[str, bytes]:
    found: dict[str, bytes] = {}
    for part in array.split(","):
        read = _RANGE.fullmatch(part.strip())
        if read is None:
            raise UserError(
                f"--array: invalid list of numbers {array!r}", hint="e.g. 1-100, 0-90:10 or 1,5,9"
            )
        first = int(read[1])
        last, step = int(read[2] or first), int(read[3] or 1)
        if (last - first) // step >= JOBS_PER_RUN_MAX:
            raise LimitExceeded(f"--array {part}: a run can have at most {JOBS_PER_RUN_MAX:,} jobs")
        width = len(read[1]) if re.match(r"-?0[0-9]", read[1]) else 0  # 008-010 keeps its zeros
        found |= {str(number): b"%0*d" % (width, number) for number in range(first, last + 1, step)}
    return found


async def follow_copies(
    client: AsyncClient, run: RunId, items: Mapping[JobId, bytes], gate: Gate, *, has_out: bool
) -> int:
    """Show how far they are and what they write, then who failed; 0 only when nobody did."""
    shown = _bar(await ask.worker_names(client))
    with shown:
        gate.without_picture = shown.held
        outputs = _Outputs(client, run, gate, shown)
        printing = asyncio.create_task(outputs.print_all(tuple(items)), name="outputs")
        view: RunView | None = None
        failed: dict[JobId, JobView] = {}
        remarks: dict[JobId, JobView] = {}
        try:
            async for change in client.runs.watch(run):
                view = change.run
                for job in change.jobs:
                    if job.state == "COMPLETED" and job.reason:
                        remarks[job.id] = job
                    if job.state in ("FAILED", "DEAD", "CANCELLED"):
                        failed[job.id] = job
                    elif failed:
                        failed.pop(job.id, None)  # somebody runs it again
                outputs.take(change.jobs)
                shown.update(change.run, change.jobs)
                if printing.done():
                    break
            await printing
        except BrokenPipeError:
            await client.runs.cancel(run)
            raise
        finally:
            printing.cancel()
            await asyncio.gather(printing, return_exceptions=True)
    view = await client.runs.get(run) if view is None or not view.over else view
    _tell_remarks([remarks[job] for job in items if job in remarks])
    if failed:
        order = {job: place for place, job in enumerate(items)}
        await _tell_failed(
            client, view, sorted(failed.values(), key=lambda job: order[job.id]), items
        )
        how = "--out '**'" if has_out else "--follow"
        output.say(f"rerun the failed jobs: titan rerun {view.id} {how}{output.here()}", err=True)
    return 0 if view.state == "COMPLETED" else 1


def _tell_remarks(jobs: list[JobView]) -> None:
    """The first of those that left files stands for all of them, and likewise the first of the others."""
    left = [job for job in jobs if has_left_files(job)]
    others = [job for job in jobs if not has_left_files(job)]
    if left:
        count = "1 job" if len(left) == 1 else f"{len(left):,} jobs"
        text = (
            f"{count} left files, which were not kept ({left[0].id}: {left[0].reason}); "
            "to download them, run it again with --out PATTERN, where {} stands for the item"
        )
        output.say(Styled(text, "dim"), err=True)
    if others:
        tell_remark(others[0])
    if others[1:]:
        how = f"titan jobs {others[0].run}{output.here()}"
        output.say(Styled(f"and remarks on {len(others) - 1:,} more: {how}", "dim"), err=True)


class _Outputs:
    """What the jobs have written, each as a whole and in the order of their lines."""

    def __init__(self, client: AsyncClient, run: RunId, gate: Gate, shown: Progress) -> None:
        self._client, self._run, self._gate, self._shown = client, run, gate, shown
        self._over: dict[JobId, int] = {}  # and the bytes of their output
        self._news = asyncio.Event()
        self._on_screen = is_screen(sys.stdout) and is_screen(sys.stderr)

    def take(self, jobs: tuple[JobView, ...]) -> None:
        """Some have changed."""
        for job in jobs:
            if job.state in _OVER:
                self._over[job.id] = job.history[-1].log_bytes if job.history else 0
        self._news.set()

    async def print_all(self, order: tuple[JobId, ...]) -> None:
        """Print them until all have ended."""
        read: asyncio.Queue[tuple[JobId, asyncio.Task[_Parts] | None] | None]
        read = asyncio.Queue(_READ_AT_ONCE)
        reading = asyncio.create_task(self._read_ahead(order, read), name="outputs, read ahead")
        try:
            while (found := await read.get()) is not None:
                job, text = found
                if text is not None:
                    for stream, piece in await text:
                        await self._print(stream, piece)
                    continue
                async for stream, piece in self._client.log_streams(job, self._run):
                    await self._print(stream, piece)
            await reading
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    async def _read_ahead(
        self,
        order: tuple[JobId, ...],
        read: asyncio.Queue[tuple[JobId, asyncio.Task[_Parts] | None] | None],
    ) -> None:
        for job in order:
            while job not in self._over:
                self._news.clear()
                await self._news.wait()
            if size := self._over[job]:
                is_large = size > _HELD_BYTES_MAX
                task = (
                    None
                    if is_large
                    else asyncio.create_task(self._whole(job), name=f"output of {job}")
                )
                await read.put((job, task))
        await read.put(None)

    async def _whole(self, job: JobId) -> _Parts:
        return [part async for part in self._client.log_streams(job, self._run)]

    async def _print(self, stream: str, text: bytes) -> None:
        await self._gate.passed()
        if not self._on_screen:
            output.print_raw(text, err=stream == STDERR)
            return
        for line in text.removesuffix(b"\n").split(b"\n"):  # above the bar
            self._shown.say(log_line(line.decode("utf-8", "surrogateescape")))


async def _tell_failed(
    client: AsyncClient, view: RunView, failed: list[JobView], items: Mapping[JobId, bytes]
) -> None:
    """Which lines, and why."""
    took = output.took(view.created_ms + view.idle_ms, view.ended_ms)
    output.say(
        Styled(f"{len(failed):,} of {len(items):,} failed", "bold red"), f" in {took}:", err=True
    )
    told = await asyncio.gather(*(last_line(client, job) for job in failed[:FAILED_SHOWN_MAX]))
    for job, words in zip(failed, told, strict=False):
        item = log_line(items[job.id].decode("utf-8", "surrogateescape"))
        short = item if len(item) <= ITEM_CHARS_MAX else f"{item[:ITEM_CHARS_MAX]}…"
        why = ": ".join(part for part in (job.reason, words) if part)
        output.say("  ", Styled(job.id, "dim"), "  ", Styled(short, "bold"), f"  {why}", err=True)
    if len(failed) > FAILED_SHOWN_MAX:
        how = f"titan jobs {view.id} --state {failed[0].state}{output.here()}"
        output.say(f"  and {len(failed) - FAILED_SHOWN_MAX:,} more: {how}", err=True)


def _bar(names: Mapping[str, str]) -> Progress:
    from titan.cli.display.progress import LiveProgress

    if is_screen(sys.stderr):
        return LiveProgress(output.console(stderr=True), names=names, tells_failures=False)
    return _Milestones()


class _Milestones:
    """A line on stderr now and then."""

    def __init__(self) -> None:
        self._told_s = time.monotonic()

    def __enter__(self) -> _Milestones:
        return self

    def __exit__(self, *_error: object) -> None:
        return

    def update(self, run: RunView, changed: object) -> None:
        """Say how far the run is, unless it was said a moment ago."""
        if time.monotonic() - self._told_s >= _TOLD_EVERY_S and not run.over:
            self._told_s = time.monotonic()
            self.say("run ", run.id, ": ", output.run_words(run))

    def say(self, *parts: Text) -> None:
        """A line on stderr."""
        output.say(*parts, err=True)

    def held(self) -> AbstractContextManager[None]:
        """There is no picture."""
        return nullcontext()
