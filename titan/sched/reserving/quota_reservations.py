"""Quota reserved for a team's first job that does not fit it, so that smaller jobs cannot starve it.

The job keeps the quota until it starts, also while it then waits for a worker or a rate limit. Otherwise it
might never have all at once. `backfill.py` decides who may pass, and `idle_limit.py` when everybody may.
"""

from __future__ import annotations

import msgspec

from titan.fsm.sharing import quotas
from titan.fsm.state.model import State
from titan.sched.hold import JobKey
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.queue import ReadyQueue
from titan.sched.reserving.backfill import (
    Occupant,
    Pass,
    Window,
    holders_of,
    holds_of,
    how_to_pass,
    window_of,
)
from titan.sched.reserving.idle_limit import IdleLimit
from titan.sched.reserving.reservations import Reservations
from titan.sched.timing.estimates import FOREVER_MS, Estimates, Remaining
from titan.sched.work import DECISION
from titan.sched.workers.fleet import Fleet
from titan.spec.sharing import counted


class QuotaReservation(msgspec.Struct, eq=False):
    """Of one team. `lane` is where the job waited when it was made, and describes its demand."""

    lane: Lane
    job: ReadyJob
    passed: dict[JobKey, Pass] = {}
    window: Window | None = None  # computed once per plan
    idle: IdleLimit = msgspec.field(default_factory=IdleLimit)


class QuotaReservations:
    """At most one for each team."""

    def __init__(
        self,
        state: State,
        fleet: Fleet,
        queue: ReadyQueue,
        estimates: Estimates,
        workers: Reservations,
    ) -> None:
        self._state, self._fleet, self._queue = state, fleet, queue
        self._estimates = estimates
        self._workers = workers
        self.by_team: dict[str, QuotaReservation] = {}
        self._hopeless: dict[Lane, None] = {}  # could not start anyway, as of the last review
        self._now_ms = 0

    def advance(self, now_ms: int) -> None:
        """A plan begins. Call it before `Reservations.advance`, whose reviews these share."""
        self._now_ms, is_review = now_ms, now_ms >= self._workers.review_at_ms
        if is_review:
            self._hopeless.clear()
        for team, one in list(self.by_team.items()):
            one.window = None
            if not self._is_waiting(team, one) or (
                is_review and not self._workers.could_start(one.lane)
            ):
                self._release(team)
            elif is_review:
                self._queue.ease(team)

    def let_reserve(self, team: str, lane: Lane, head: ReadyJob) -> None:
        """The job is about to take quota: an earlier one that does not fit may reserve it first."""
        known, queue = self.by_team.get(team), self._queue
        self._fleet.work.done += len(queue.throttled.get(team, ())) * DECISION
        earlier = [
            other
            for other in queue.throttled.get(team, {}).values()
            if other.key != lane.key and other.passed is None and other not in self._hopeless
            if known is None or queue.head(other).urgency < known.job.urgency
            if queue.goes_before(other, head)
        ]
        for other in sorted(earlier, key=Lane.standing):
            made = QuotaReservation(other, queue.head(other))
            if self._workers.could_start(other) and self._window(team, made) is not None:
                self.by_team[team] = made
                queue.ease(team)
                return
            self._hopeless[other] = None

    def refuses(self, team: str, lane: Lane, job: ReadyJob) -> bool:
        """Whether the job must leave the free quota to the one that has reserved it."""
        one = self.by_team.get(team)
        if one is None or not self.is_for_another(team, lane, job):
            return False
        if self._window(team, one) is None:
            self._release(team)
            return False
        return not one.idle.is_stalled and self._how_to_pass(one, lane, job) is None

    def is_for_another(self, team: str, lane: Lane, job: ReadyJob) -> bool:
        """Whether the quota is reserved for a job with another demand and no lower priority."""
        one = self.by_team.get(team)
        return one is not None and one.lane.key != lane.key and one.job.urgency <= job.urgency

    def placed(self, team: str, lane: Lane, job: ReadyJob) -> None:
        """The job is about to be proposed."""
        one = self.by_team.get(team)
        if one is None:
            return
        if one.lane.key == lane.key:
            self._release(team)
        elif not self.is_for_another(team, lane, job):
            one.window = None
        elif (window := self._window(team, one)) is not None:
            how = self._how_to_pass(one, lane, job)
            one.passed[job.run, job.job] = how or Pass.BEFORE
            one.idle.was_used |= how is None
            if how is Pass.BESIDE:
                window.take(counted(lane.need.total.resources).items())

    def start_of(self, team: str, job: ReadyJob, *, now_ms: int) -> Remaining | None:
        """When the job is expected to have the quota that it has reserved; None if it has not."""
        one = self.by_team.get(team)
        if one is None or one.job.seq != job.seq:
            return None
        window = self._compute(team, one.lane, dict(one.passed), now_ms=now_ms)
        return None if window is None else Remaining(window.start_ms, window.is_known)

    def _is_waiting(self, team: str, one: QuotaReservation) -> bool:
        """Whether the job is still queued as it was."""
        queued = self._queue.find(one.job.seq)
        if queued is None or not quotas.has_quota(self._state, team):
            return False
        entry, lane = queued
        is_same = entry == one.job and lane.key == one.lane.key
        return is_same and one.idle.may_keep(lane, now_ms=self._now_ms)

    def _how_to_pass(self, one: QuotaReservation, lane: Lane, job: ReadyJob) -> Pass | None:
        window = one.window
        assert window is not None
        return how_to_pass(
            self._state,
            self._estimates,
            job,
            counted(lane.need.total.resources).items(),
            window=window,
            open_ms=max(window.open_ms, one.idle.rate_open_ms),
            awaited=window.awaited,
        )

    def _window(self, team: str, one: QuotaReservation) -> Window | None:
        if one.window is None:
            one.window = self._compute(team, one.lane, one.passed, now_ms=self._now_ms)
            if one.window is not None:
                windows = [one.window] if one.window.awaited else self._workers.sample(one.lane)
                one.idle.update(self._state, one.job, windows, now_ms=self._now_ms)
        return one.window

    def _compute(
        self, team: str, lane: Lane, passed: dict[JobKey, Pass], *, now_ms: int
    ) -> Window | None:
        if not quotas.has_quota(self._state, team):
            return None
        quota, runs = self._state.teams[team].quota, self._state.runs
        wanted = counted(lane.need.total.resources)
        spare = {name: quota[name] - amount for name, amount in wanted.items() if name in quota}
        occupants = []
        for load in self._fleet.loads.values():
            holders = holders_of(load, passed=passed) if load.shared else ()
            for attempt, hold in holds_of(load):
                run = runs.get(hold.job[0])
                if (
                    run is None
                    or run.namespace != team
                    or (hold.is_lent and not lane.is_of_services)
                ):
                    continue
                is_counted = not hold.process or hold in holders
                amounts = counted(hold.need.demand.resources) if is_counted else {}
                left = self._estimates.left(hold.job, attempt, now_ms=now_ms)
                if hold.is_lent:  # a service cannot use it
                    left = Remaining(FOREVER_MS, is_known=False)
                occupants.append(Occupant(hold.job, amounts.items(), left))
                for name in spare:
                    spare[name] -= amounts.get(name, 0)
        return window_of(spare, occupants, passed)

    def _release(self, team: str) -> None:
        del self.by_team[team]
        self._queue.ease(team)
