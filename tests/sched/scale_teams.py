"""Prints what a job costs with 100 teams and 1,000 keys: `python -m tests.sched.scale_teams`.

The same number of jobs is placed and ended while 1,000, 10,000 or 100,000 wait. Times are those of the
processor inside the planner, and inside the state machine, which hands on the keys. Calls are
those of both, and the same on any machine.
"""

from __future__ import annotations

import cProfile
import gc
import pstats
import sys
from collections.abc import Callable
from typing import Any

from tests.sched.scale import SIZES, Clock
from tests.sched.world import World, job
from titan.api.jobs import FinishAttempt
from titan.api.teams import SetTeam
from titan.spec.model import Concurrency, Rate

TEAMS = 100
KEYS_EACH = 10
PLACED = 3000
ENDING = 50  # in one entry

CASES: dict[str, Callable[[str], dict[str, Any]]] = {
    "shares and quotas": lambda _: {},
    "and 1,000 keys": lambda key: {"concurrency": (Concurrency(key=key, limit=2),)},
    "and 1,000 rates": lambda key: {"rates": (Rate(name=key, limit=1, period_ms=1000),)},
}


def crowded(size: int, fields: Callable[[str], dict[str, Any]]) -> World:
    """A cluster of 200 slots for which so many jobs wait; every other team has a quota."""
    world = World()
    for n in range(50):
        world.join(f"w{n}", slots=4)
    jobs = [job(f"j{n}", **fields(f"k{n % KEYS_EACH}")) for n in range(size // TEAMS)]
    for n in range(TEAMS):
        world.must(SetTeam(name=f"t{n}", share=1 + n % 4, quota={"slots": 2} if n % 2 else {}))
        world.submit(*jobs, team=f"t{n}")
    while world.plan() or world.planner.is_behind or world.state.next_due_ms == world.now_ms:
        world.sleep(0)
    return world


def work(world: World, *, jobs: int) -> None:
    """Place and end so many."""
    while jobs > 0:
        ended = list(world.state.attempts)[:ENDING]
        world.apply_entry(*[FinishAttempt(attempt=one, exit_code=0) for one in ended])
        world.sleep(50)
        world.plan()
        jobs -= len(ended)


def main() -> None:
    sys.stdout.write(
        "case               waiting  planner µs/job  state machine µs/job  calls/job\n"
    )
    gc.disable()  # the cost of collecting the state's objects is not the planner's
    for name, fields in CASES.items():
        for size in SIZES:
            world = crowded(size + 2 * PLACED, fields)
            with cProfile.Profile() as profile:
                work(world, jobs=PLACED)
            calls = pstats.Stats(profile).total_calls // PLACED
            planning, applying = Clock(), Clock()
            for method in ("plan", "observe", "settled"):
                planning.measure(world.planner, method)
            applying.measure(world.machine, "apply")
            work(world, jobs=PLACED)
            planned, applied = (one.total_ns / 1000 / PLACED for one in (planning, applying))
            sys.stdout.write(f"{name:<18} {size:>7} {planned:15.0f} {applied:21.0f} {calls:10}\n")
            gc.collect()


if __name__ == "__main__":
    main()
