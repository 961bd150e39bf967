"""Exponential backoff: the delay before each retry.

Pure, because the state machine uses it and every replica must get the same number. It must also stay
light enough for the warden. Callers that want jitter bring their own random number.
"""

from __future__ import annotations

from typing import Generic, TypeVar

N = TypeVar("N", int, float)


class Backoff(Generic[N]):
    """Delays that grow from `first` by `factor`, up to `cap`. Integers stay exact; any unit works."""

    def __init__(self, first: N, *, cap: N, factor: N = 2) -> None:
        self.first: N = first
        self.cap: N = cap
        self._factor: N = factor

    def delay(self, retries: int) -> N:
        """Return the delay after `retries` earlier ones: `first` for 0."""
        assert retries >= 0
        grown: N = self.first * self._factor ** min(retries, 64)  # by then it has met any cap
        return min(grown, self.cap)

    def jittered(self, retries: int, *, draw: float) -> float:
        """Return half to all of `delay`, by a `draw` from 0 to 1, so that clients do not retry in step."""
        return self.delay(retries) * (0.5 + draw / 2)
