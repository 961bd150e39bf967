"""Times each turn of this process's event loop in CPU time, and names the cause of the longest.

A turn is the time between two firings of a short timer, which is what the timers of consensus wait for.
"""

from __future__ import annotations

import asyncio
import contextlib
import signal
import time
import traceback
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import CodeType, FrameType

import titan

PROBE_EVERY_S = 0.002  # a figure can be too high by this much
SAMPLE_EVERY_S = 0.004
_SOURCE = str(Path(titan.__file__).parent)


@dataclass
class Turn:
    """One turn of the loop, with samples of its stack."""

    began_s: float = field(default_factory=time.thread_time)
    ms: float = 0.0
    stacks: list[list[CodeType]] = field(default_factory=list)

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
        return " > ".join(names[-4:]) or "several"


class Probe:
    """Keeps the longest turn until it is closed."""

    def __init__(self) -> None:
        self.longest = self.current = Turn()
        self._timer = asyncio.get_running_loop().call_later(PROBE_EVERY_S, self._fire)
        signal.signal(signal.SIGPROF, self._sample)
        signal.setitimer(signal.ITIMER_PROF, SAMPLE_EVERY_S, SAMPLE_EVERY_S)

    def close(self) -> None:
        """Count the current turn, and stop."""
        signal.setitimer(signal.ITIMER_PROF, 0)
        self._timer.cancel()
        self._end_turn()

    def _sample(self, _signal: int, innermost: FrameType | None) -> None:
        stack = [frame.f_code for frame, _ in traceback.walk_stack(innermost)]
        self.current.stacks.append(stack[::-1])

    def _fire(self) -> None:
        self._end_turn()
        self._timer = asyncio.get_running_loop().call_later(PROBE_EVERY_S, self._fire)

    def _end_turn(self) -> None:
        ended, self.current = self.current, Turn()
        ended.ms = (self.current.began_s - ended.began_s) * 1000
        if ended.ms > self.longest.ms:
            self.longest = ended


@contextlib.contextmanager
def reported(part: str) -> Iterator[None]:
    """Print the wall time, the loop's CPU time, and its longest turn."""
    began_s, wall_began_s, probe = time.thread_time(), time.monotonic(), Probe()
    try:
        yield
    finally:
        probe.close()
        total_ms = (time.thread_time() - began_s) * 1000
        wall_ms = (time.monotonic() - wall_began_s) * 1000
        figures = f"{wall_ms:7.0f}{total_ms:7.0f}{probe.longest.ms:6.0f}"
        print(f"{part:34}{figures}  {probe.longest.cause}", flush=True)
