"""Times each step of this process's asyncio event loop in CPU time, and names the cause of the longest."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import CodeType, FrameType
from typing import Any
from unittest.mock import patch

import titan

SAMPLE_EVERY_S = 0.004
_SOURCE = str(Path(titan.__file__).parent)


@dataclass
class Longest:
    """The longest call of a function, with samples of its stack."""

    ms: float = 0.0
    stacks: list[list[CodeType]] = field(default_factory=list)
    sampled: list[list[CodeType]] = field(default_factory=list)  # during the current call

    def timing(self, function: Callable[[Any], None]) -> Callable[[Any], None]:
        """Return a method that calls the function and measures it."""

        def timed(owner: Any) -> None:
            self.sampled, began_s = [], time.thread_time()
            function(owner)
            if (took_ms := (time.thread_time() - began_s) * 1000) > self.ms:
                self.ms, self.stacks = took_ms, self.sampled

        return timed

    @property
    def cause(self) -> str:
        """The innermost of Titan's functions that are in more than a third of the samples."""
        counts = Counter(code for stack in self.stacks for code in dict.fromkeys(stack))
        names = [
            f"{Path(code.co_filename).stem}.{code.co_name}"
            for code, count in counts.items()
            if 3 * count > len(self.stacks)
            and code.co_filename.startswith(_SOURCE)
            and code.co_name.isidentifier()
        ]
        return " > ".join(names[-4:])


@contextlib.contextmanager
def reported(part: str) -> Iterator[None]:
    """Print the loop's CPU time, its longest callback, and its longest turn of all ready callbacks."""
    step, turn = Longest(), Longest()

    def sample(_signal: int, innermost: FrameType | None) -> None:
        stack = [frame.f_code for frame, _ in traceback.walk_stack(innermost)]
        turn.sampled.append(stack[::-1])

    signal.signal(signal.SIGPROF, sample)
    signal.setitimer(signal.ITIMER_PROF, SAMPLE_EVERY_S, SAMPLE_EVERY_S)
    loop, began_s = asyncio.BaseEventLoop, time.thread_time()
    wall_began_s = time.monotonic()
    try:
        with (
            patch.object(asyncio.Handle, "_run", step.timing(asyncio.Handle._run)),
            patch.object(loop, "_run_once", turn.timing(vars(loop)["_run_once"])),
        ):
            yield
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)
        total_ms = (time.thread_time() - began_s) * 1000
        wall_ms = (time.monotonic() - wall_began_s) * 1000
        figures = f"{wall_ms:7.0f}{total_ms:7.0f}{step.ms:6.0f}{turn.ms:6.0f}"
        print(f"{part:34}{figures}  {turn.cause}", flush=True)
