"""The part of `titan why` about sharing a cluster: keys, quotas, rates, and whose turn it is."""

from __future__ import annotations

from functools import cache, partial
from itertools import islice
from typing import Final

import msgspec

from titan import limits
from titan.api.blockers import Blocker, BlockerKind
from titan.api.states import JobState
from titan.fsm.namespaces.reading import has_run
from titan.fsm.rules.ranks import total_demand
from titan.fsm.sharing import quotas, rates
from titan.fsm.sharing.claims import claimant
from titan.fsm.sharing.waiting import KeyWait, key_wait
from titan.fsm.state.model import Attempt, Demand, Job, Run, State
from titan.fsm.state.sharing import KeyClaim
from titan.sched.explain_types import Remedy, Why
from titan.sched.planner import Planner
from titan.sched.ready.lane import Lane
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.timing.estimates import Remaining, remaining
from titan.sched.why.outlook import Outlook, first_free_ms, turn_words
from titan.sched.why.reservations import COULD_DELAY, known_ms, when_free
from titan.sched.why.services import kept_for
from titan.spec.sharing import counted

_RUNS_COMPARED_MAX: Final = 1000  # that ended last, to learn how long one of a pipeline takes
_HOLDERS_COMPARED_MAX: Final = 64


class Sharing:
    """Answers about one job, at one moment."""

    def __init__(self, state: State, planner: Planner, run: Run, job: Job, *, now_ms: int) -> None:
        self._state, self._planner = state, planner
        self._run, self._job = run, job
        self._now_ms = now_ms
        self._outlook = Outlook(state, planner, now_ms=now_ms)

    def limited(self, blocker: Blocker) -> Why | None:
        """The key, quota or rate that the job waits for, with its turn; None when there is none."""
        state, run, job = self._state, self._run, self._job
        if blocker.kind is BlockerKind.CONCURRENCY:
            return self._key(key_wait(state, run, job))
        queued = self._planner.queue.find(job.seq)
        if queued is None:
            return None
        entry, lane = queued
        costs = rates.costs_of(state, run, job)
        if blocker.kind is BlockerKind.QUOTA:
            return self._quota(entry, scarce=blocker.holder)
        if blocker.kind is BlockerKind.RATE:
            cost = next(one for one in costs if rates.free_at_ms(state, one, now_ms=self._now_ms))
            return self._rate(entry, cost, rates.why_not(state, [cost], now_ms=self._now_ms))
        if blocker.kind is not BlockerKind.WORKER:
            return None
        is_stopped = lane.passed is None and lane not in self._planner.queue.eased
        if costs and isinstance(lane.limit, tuple) and is_stopped:
            return self._rate(entry, costs[0], "an earlier job is waiting for the same rate limit")
        if self._planner.quota_reservations.is_for_another(run.namespace, lane, entry) and (
            lane.limit == run.namespace and is_stopped
        ):
            first = self._planner.quota_reservations.by_team[run.namespace].job
            text = f"the free quota of {run.namespace} is reserved for '{first.job}' of run {first.run}"
            return self._answer("reserved", f"{text}, {COULD_DELAY}", self._more_quota())
        if self._planner.lacks_quota(run, job):
            kept = self._planner.kept.of_team(run.namespace)
            if other := next((one for one in kept if (run.id, job.id) not in one.heirs), None):
                text = f"the free quota of {run.namespace} is {kept_for(state, other.owner, asking=run)}"
                return self._answer("reserved", text, self._more_quota())
            text = (
                f"the rest of the quota of {run.namespace} is reserved for jobs that resume or start "
                "first"
            )
            return self._answer("quota", text, self._more_quota())
        return None

    def with_turn(self, why: Why, entry: ReadyJob, lane: Lane) -> Why:
        """An answer about busy workers, with the job's turn among those who want the same ones."""
        fleet, queue = self._planner.fleet, self._planner.queue
        workers = fleet.pool(lane.need.shape).members.keys()
        scarce = lane.need.shape[1] if why.code == "resources" else ("slots",)
        shares_workers = cache(
            lambda shape: not workers.isdisjoint(fleet.pool(shape).members.keys())
        )
        lanes = [
            other
            for other in queue.for_workers()
            if any(map(other.need.demand.of, scarce)) and shares_workers(other.need.shape)
        ]
        ahead = self._outlook.ahead_of(entry, queue.jobs_in(lanes))
        running = [
            one
            for one, has in self._running()
            if one.worker in workers and any(map(has.of, scarce))
        ]
        start_ms = self._outlook.start_ms(entry, ahead, running=running)
        count = len(ahead) + self._planner.heads.ahead_of(entry, lanes)
        text = "; ".join(filter(None, (why.text, self._share(), turn_words(count, start_ms))))
        return msgspec.structs.replace(why, text=text, ahead=count, starts_in_ms=start_ms)

    def _share(self) -> str:
        turns, name = self._planner.queue.turns, self._run.namespace
        if turns is None or len(turns.root.waiting) < 2:
            return ""
        team = turns.team_of(self._run.id)
        shares = sum(one.share for one in turns.root.waiting)
        slots = sum(one.slots for one in turns.root.children.values())
        return (
            f"{name} has {team.slots} of {slots} busy slots, with a share of {team.share} in "
            f"{shares}"
        )

    def _quota(self, entry: ReadyJob, *, scarce: str) -> Why:
        state, queue, name = self._state, self._planner.queue, self._run.namespace
        text = quotas.why_not(state, self._run, self._job)
        if counted(total_demand(self._job).resources)[scarce] > state.teams[name].quota[scarce]:
            return self._answer("quota", text, Remedy(kind="quota", text=_larger_quota(name)))
        if left := self._planner.quota_reservations.start_of(name, entry, now_ms=self._now_ms):
            text += f"; the quota is reserved for it{when_free(left)}"
            return self._answer("quota", text, self._more_quota(), turn=(0, known_ms(left)))
        lanes = [*queue.lanes.values(), *(one for one, _ in queue.throttled_lanes())]
        lanes = [one for one in lanes if scarce in counted(one.need.demand.resources)]
        jobs = queue.jobs_in(lanes)
        is_own = cache(partial(has_run, state, name))
        ahead = self._outlook.ahead_of(entry, (one for one in jobs if is_own(one.run)))
        running = [
            one
            for one, has in self._running()
            if is_own(one.run) and scarce in counted(has.resources)
        ]
        count = len(ahead) + self._planner.heads.ahead_of(entry, lanes, namespace=name)
        turn = count, self._outlook.start_ms(entry, ahead, running=running)
        return self._answer("quota", f"{text}; {turn_words(*turn)}", self._more_quota(), turn=turn)

    def _more_quota(self) -> Remedy:
        name = self._run.namespace
        return Remedy(kind="quota", text=f"completion of jobs of {name}, or {_larger_quota(name)}")

    def _rate(self, entry: ReadyJob, cost: rates.Cost, text: str) -> Why:
        queue, now_ms, units = self._planner.queue, self._now_ms, max(1, cost.units)
        lanes = [
            one
            for one, limit in queue.throttled_lanes()
            if isinstance(limit, tuple) and cost.window in limit
        ]
        ahead = len(self._outlook.ahead_of(entry, queue.jobs_in(lanes)))
        ahead += self._planner.heads.ahead_of(entry, lanes)
        periods, rest = divmod(ahead, cost.limit // units)
        free_ms = rates.free_at_ms(self._state, cost, now_ms=now_ms, beside=rest * units)
        turn = ahead, max(0, free_ms - now_ms) + periods * cost.window[2]
        change = Remedy(kind="time", text="waiting, or a higher rate limit", after_ms=turn[1])
        return self._answer("rate", f"{text}; {turn_words(*turn)}", change, turn=turn)

    def _key(self, wait: KeyWait) -> Why:
        if wait.holder is None:
            return self._answer("concurrency", wait.text, Remedy(kind="nothing"))
        text = f"{'it' if wait.claim.job else 'its run'} is {wait.text}"
        change = Remedy(kind="key", text=f"completion of {claimant(wait.holder)}")
        if wait.is_held_above:
            text += "; a parent keeps its keys while it waits, so the two may deadlock"
            change = Remedy(kind="key", text="another key for the child, or a higher limit")
            return self._answer("concurrency", text, change)
        turn = wait.ahead, self._key_free_ms(wait)
        words = turn_words(*turn, noun="job" if wait.claim.job else "run")
        return self._answer("concurrency", f"{text}; {words}", change, turn=turn)

    def _key_free_ms(self, wait: KeyWait) -> int:
        state, claim = self._state, wait.claim
        key = state.concurrency_keys[claim.namespace, claim.limits[claim.held].key]
        holders = [state.key_claims[number] for number in key.holders[:_HOLDERS_COMPARED_MAX]]
        known = (self._left(one) for one in holders)
        places = [left.ms for left in known if left is not None and left.is_known]
        return first_free_ms(places, ahead=wait.ahead, each_ms=self._expected_ms(claim) or 0)

    def _left(self, holder: KeyClaim) -> Remaining | None:
        """None while the holder has not started: nobody knows when it will."""
        run = self._state.runs[holder.run]
        if holder.job and run.jobs[holder.job].state is not JobState.RUNNING:
            return None
        started_ms = run.jobs[holder.job].started_ms if holder.job else run.started_ms
        age_ms = self._now_ms - started_ms
        return remaining(self._expected_ms(holder), age_ms=age_ms) if started_ms else None

    def _expected_ms(self, claim: KeyClaim) -> float | None:
        if claim.job:
            return self._planner.estimates.expected_ms((claim.run, claim.job))
        state, own = self._state, (claim.namespace, self._state.runs[claim.run].name)
        ended = (state.runs[one] for one in islice(reversed(state.over), _RUNS_COMPARED_MAX))
        took = [
            run.ended_ms - run.started_ms
            for run in ended
            if (run.namespace, run.name) == own and run.started_ms and not run.cancelled
        ]
        return sum(took) / len(took) if took else None

    def _running(self) -> list[tuple[Attempt, Demand]]:
        """Attempts that will make room: no services, and none that has lent its slot."""
        if self._planner.queue.is_long or len(self._state.attempts) > limits.WHY_ATTEMPTS_MAX:
            return []  # An estimate from only some of the jobs would be wrong.
        runs = self._state.runs
        return [
            (one, runs[one.run].jobs[one.job].demand)
            for one in self._state.attempts.values()
            if one.lent is None and one.job not in runs[one.run].services
        ]

    def _answer(
        self, code: str, text: str, change: Remedy, *, turn: tuple[int, int] = (0, 0)
    ) -> Why:
        return Why(
            run=self._run.id,
            job=self._job.id,
            state=self._job.state.value,
            code=code,
            text=text,
            change=change,
            ahead=turn[0],
            starts_in_ms=turn[1],
        )


def _larger_quota(team: str) -> str:
    return f"a larger quota (titan namespaces set {team} --quota …)"
