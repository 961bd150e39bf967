"""Makes masters pause inside long entries, which would otherwise take no virtual time."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Any, Final

from titan import limits

if TYPE_CHECKING:
    from tests.sim.world import World

_FIRST_SEED: Final = 54
_PAUSES_S: Final = (0.001, 0.001, 0.005, 0.03)


def pausing_member(kind: type[Any], world: World) -> type[Any]:
    """In every third seed, return a consensus replica that waits after each slice while its loop runs."""
    if world.seed < _FIRST_SEED or world.seed % 3:
        return kind
    rng = random.Random(f"long entries {world.seed}")
    for name, value in (("APPLY_ROUND_S", 0), ("SLICES_AT_ONCE", 1), ("ROWS_PER_SLICE", 10)):
        setattr(limits, name, value)

    class PausingMember(kind):  # type: ignore[misc]
        resumes_at = 0.0

        @property
        def is_paused(self) -> bool:
            return bool(self.resumes_at and self.core.is_behind)

        def advance(self, index: int, command: bytes) -> bool:
            if world.loop.time() < self.resumes_at:
                return False
            if super().advance(index, command):
                self.resumes_at = 0.0
                return True
            self.resumes_at = world.loop.time() + rng.choice(_PAUSES_S)
            world.happened("entry paused")
            return False

        @property
        def wants_round(self) -> bool:
            return not self.is_paused and super().wants_round

        def next_due(self) -> float:
            due = super().next_due()
            return min(due, self.resumes_at) if self.is_paused else due

    return PausingMember
