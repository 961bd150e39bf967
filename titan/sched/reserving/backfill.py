"""When a reserved job can start on one worker or within one quota, and which jobs may pass it meanwhile.

This is EASY backfilling (Lifka 1995). A job may pass if it is expected to end *before* the reserved start,
or fits *beside* the reserved job. Jobs that have passed never move that start, so wrong estimates cannot
starve the reserved job: once the jobs that were there first have ended, nothing passes it by estimate.
"""

from __future__ import annotations

import enum
from collections.abc import Container, Iterable, Iterator, Mapping
from operator import attrgetter

import msgspec

from titan.fsm.state.model import State
from titan.ids import AttemptId
from titan.sched.hold import Hold, JobKey
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.reserving.lineage import keys_above
from titan.sched.timing.estimates import FOREVER_MS, Estimates, Remaining
from titan.sched.workers.worker_load import WorkerLoad

Amounts = Iterable[tuple[str, int]]


class Pass(enum.Enum):
    """Why a job was allowed to pass."""

    BEFORE = enum.auto()
    BESIDE = enum.auto()


class Occupant(msgspec.Struct, frozen=True):
    """An attempt or proposal that takes some of the capacity."""

    job: JobKey
    amounts: Amounts
    left: Remaining


class Window(msgspec.Struct):
    """The capacity until the reserved job starts. Times count from now."""

    spare: dict[str, int]  # what is left beside the reserved job, of the resources that it needs
    awaited: dict[JobKey, None] = {}  # these must end first
    watched: list[JobKey] = []  # the end of any of these is progress
    open_ms: int = 0  # until then jobs may pass
    start_ms: int = 0  # later than that if one that has passed is late
    is_known: bool = True  # whether every estimate behind `start_ms` has grounds

    def take(self, amounts: Amounts) -> None:
        """Count what will still be taken when the reserved job starts."""
        for name, amount in amounts:
            if name in self.spare:
                self.spare[name] -= amount

    def wait_for(self, occupant: Occupant) -> None:
        """Count on its end."""
        spare, is_awaited = self.spare, False
        for name, amount in occupant.amounts:
            if amount and name in spare:
                is_awaited |= spare[name] < 0
                spare[name] += amount
        if is_awaited:
            self.awaited[occupant.job] = None
            self.start_ms = max(self.start_ms, occupant.left.ms)
            self.is_known &= occupant.left.is_known

    @property
    def fits(self) -> bool:
        """Whether the reserved job has all that it needs."""
        return not self.spare or min(self.spare.values()) >= 0

    def has_spare(self, amounts: Amounts) -> bool:
        """Whether these fit beside the reserved job."""
        for name, amount in amounts:  # noqa: SIM110 - a generator costs several times as much
            if amount > self.spare.get(name, amount):
                return False
        return True


def window_of(
    spare: dict[str, int], occupants: list[Occupant], passed: dict[JobKey, Pass]
) -> Window | None:
    """None if the job does not fit even after all that can end has ended.

    `spare` is what is free now less what the job needs. Jobs that have ended are removed from `passed`.
    """
    for job in passed.keys() - {one.job for one in occupants} if passed else ():
        del passed[job]
    window, scarce = Window(spare), {name: None for name, left in spare.items() if left < 0}
    before = [one for one in occupants if passed.get(one.job) is Pass.BEFORE]
    for one in before:
        window.wait_for(one)
    first = [one for one in occupants if one.job not in passed and one.left.ms < FOREVER_MS]
    # While one of the first must end, jobs that pass come and go without bringing the start nearer.
    for occupant in before + first if window.fits else first:
        for name, amount in occupant.amounts:
            if amount and name in scarce:
                window.watched.append(occupant.job)
                break
    for one in sorted(first, key=attrgetter("left")):
        if window.fits:
            break
        window.wait_for(one)
        window.open_ms = one.left.ms
    return window if window.fits else None


def how_to_pass(
    state: State,
    estimates: Estimates,
    job: ReadyJob,
    amounts: Amounts,
    *,
    window: Window,
    open_ms: int,
    awaited: Mapping[JobKey, None],
) -> Pass | None:
    """None if the job must wait. A child of an awaited task passes, or that task might never end."""
    key = (job.run, job.job)
    if window.has_spare(amounts):
        return Pass.BESIDE
    if open_ms and estimates.assumed_ms(key) <= open_ms:
        return Pass.BEFORE
    is_needed = job.height and any(task in awaited for task in keys_above(state, key))
    return Pass.BEFORE if is_needed else None


def holds_of(load: WorkerLoad) -> Iterator[tuple[AttemptId | None, Hold]]:
    """The worker's attempts, and with None its proposals and what services keep there."""
    yield from load.held.items()
    yield from ((None, hold) for hold in (*load.proposed.values(), *load.kept))


def holders_of(load: WorkerLoad, *, passed: Container[JobKey]) -> Container[Hold]:
    """Return the call that stands for each shared process: its newest, which is likely to end last.

    Calls that have passed must not move the reserved start, so they count only once no other is left.
    """
    calls = [hold for _, hold in holds_of(load) if hold.process]
    calls.sort(key=lambda hold: (not hold.is_lent, hold.job not in passed))
    return dict.fromkeys({hold.process: hold for hold in calls}.values())
