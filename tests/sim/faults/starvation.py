"""The leader is short of CPU: it runs for a tenth of the time, between stalls of any length."""

from __future__ import annotations

import random
from typing import TYPE_CHECKING, Final

from tests.sim.faults.base import Hurting, Kind
from titan.api.workers import DisconnectWorker, ExpireWorker, JoinWorker

if TYPE_CHECKING:
    from tests.sim.loop import Life
    from tests.sim.world import World

ALONE: Final = ("starve_leader",)
SECONDS_ALONE: Final = 20.0  # of a seed without other faults: longer than every lease
_STALLS_S: Final = ((0.09,), (0.3, 0.6), (0.9, 1.5), (1.5, 4.0, 7.0))


class Starvation(Hurting):
    """The fault, and the invariant that it harms no job."""

    def __init__(self, world: World, rng: random.Random) -> None:
        super().__init__(world, rng)
        self._is_on = False
        self._lives: dict[tuple[str, int], Life | None] = {}  # by worker ID and incarnation
        world.witness.on_applied.append(self._check)

    def kinds(self) -> tuple[Kind, ...]:
        return (Kind(2, self.starve_leader),)

    def starve_leader(self) -> str | None:
        """Starve each leader in turn, as a load does, or all masters, as a shared machine does."""
        if self._is_on:
            return None
        world, rng = self.world, self.rng
        is_alone = world.faults.only == ALONE
        stalls_s, is_shared = (
            rng.choice(_STALLS_S if is_alone else _STALLS_S[:3]),
            rng.random() < 0.5,
        )
        until_s = world.loop.now + rng.uniform(1, 3) * (4 if is_alone else 1)
        awake_share = 0.1
        if is_alone and not world.faults.count:
            # Work takes no virtual time, so only a brief waking keeps workers from reconnecting.
            stalls_s, is_shared, awake_share = (4.5,), True, 0.00001
            until_s = world.loop.now + 8

        def stall() -> None:
            self._is_on = not world.faults.is_over and world.loop.now < until_s
            if not self._is_on:
                return
            stall_s = rng.choice(stalls_s)
            for master in world.masters if is_shared else filter(None, [world.leader()]):
                if not master.is_paused:
                    master.pause()
                    world.loop.later(stall_s, master.resume)
            world.loop.later(stall_s / (1 - awake_share), stall)

        stall()
        return f"{'with all masters' if is_shared else 'alone'}, stalls of {stalls_s} s"

    def _check(self, command: object) -> None:
        """I26: until another fault happens, no living worker is given up, which would rerun its jobs."""
        match command:
            case JoinWorker():
                life = next((w.life for w in self.world.workers if w.name == command.name), None)
                self._lives.setdefault((command.worker, command.incarnation), life)
            case DisconnectWorker(restart_ms=0) | ExpireWorker(cause="silent"):
                life = self._lives.get((command.worker, command.incarnation))
                if life is not None and life.is_alive and tuple(self.world.faults.count) == ALONE:
                    self.world.violate(f"I26 a starved leader gave up the healthy worker {life}")
