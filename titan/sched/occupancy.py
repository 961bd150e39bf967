"""Keeps the fleet in step with the state: what each live attempt holds of its worker and its team's share.

Never chooses a worker. `feed.py` does the same for the ready queue.
"""

from __future__ import annotations

from collections.abc import Callable

from titan.api.states import SUSPENDED
from titan.fsm.kernel.events import (
    AttemptAssigned,
    AttemptFinished,
    AttemptRevoked,
    LoanChanged,
    WorkerChanged,
    WorkerExpired,
    WorkerJoined,
)
from titan.fsm.rules.shared_slots import Overlap, calls_max
from titan.fsm.rules.worker_policies import is_selective
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, State
from titan.ids import AttemptId, RunId, WorkerId
from titan.sched.demand import need_of
from titan.sched.feed import Feed
from titan.sched.hold import Hold, JobKey
from titan.sched.placing.locality import parents_worker
from titan.sched.placing.preemption import Preemptions
from titan.sched.placing.retraction import Retractions
from titan.sched.placing.throttle import Throttle
from titan.sched.placing.waiters import Resumptions, Returns
from titan.sched.ready.queue import ReadyQueue
from titan.sched.timing.durations import Durations, is_short
from titan.sched.timing.estimates import Estimates
from titan.sched.workers.fleet import Fleet


class Occupancy:
    """Reacts to events about attempts and workers. Removes from `in_flight` what has been assigned."""

    def __init__(
        self,
        state: State,
        fleet: Fleet,
        queue: ReadyQueue,
        estimates: Estimates,
        *,
        durations: Durations,
        feed: Feed,
        throttle: Throttle,
        retractions: Retractions,
        preemptions: Preemptions,
        returns: Returns,
        resumptions: Resumptions,
        in_flight: dict[JobKey, WorkerId],
        service_ended: Callable[[RunId], None],
    ) -> None:
        self._state, self._fleet, self._queue = state, fleet, queue
        self._estimates, self._durations = estimates, durations
        self._feed, self._throttle = feed, throttle
        self._retractions, self._preemptions = retractions, preemptions
        self._returns, self._resumptions = returns, resumptions
        self._in_flight = in_flight
        self._service_ended = service_ended
        for attempt in state.attempts.values():
            if attempt.lent is not None and attempt.lent.recalled:  # as `on_loan` does
                run = state.runs[attempt.run]
                throttle.reserve(run, run.jobs[attempt.job], [])

    def started(self, attempt: AttemptId) -> None:
        """The worker says that the attempt's process has started: it cannot be pulled back."""
        live = self._state.attempts.get(attempt)
        load = None if live is None else self._fleet.loads.get(live.worker)
        if load is not None and attempt in load.held:
            load.started[attempt] = None
        self._retractions.forget(attempt)

    def on_assigned(self, event: AttemptAssigned) -> None:
        """A proposal has become an attempt, or another leader has made one."""
        key = (event.run, event.job)
        live = self._state.attempts.get(event.attempt)
        if live is not None:
            self.hold(live)
        if self._in_flight.get(key) == event.worker:
            del self._in_flight[key]
            self._fleet.unreserve(event.worker, key)
            if self._throttle.reserved:
                self._throttle.unreserve(key)
            if live is not None:
                return  # the job left the queue when it was proposed
        elif key not in self._in_flight and (live is None or live.rank):
            self._fleet.unreserve(event.worker, key)  # of a further rank, unless it was confirmed
        self._feed.on_job(event)

    def on_finished(self, event: AttemptFinished) -> None:
        """Its capacity is free, and its duration known."""
        run = self._state.runs.get(event.run)
        if run is not None and event.job not in run.services:
            self._durations.observe(run.name, event.duration_us, team=run.namespace, job=event.job)
        self._on_ended(event)

    def on_revoked(self, event: AttemptRevoked) -> None:
        """Its capacity is free."""
        if event.cause == SUSPENDED:
            self._resumptions.look_at((event.run, event.job))
        self._on_ended(event)

    def on_loan(self, event: LoanChanged) -> None:
        """A task has begun or ended a wait."""
        self._returns.look_at(event.attempt)
        live = self._state.attempts.get(event.attempt)
        if live is None:
            return
        run, long_us = self._state.runs[live.run], 4 * self._fleet.longest_cover_us
        self._durations.observe_wait(run.name, live.job, team=run.namespace, as_us=long_us)
        self.count_loan(live)

    def on_worker(self, event: WorkerJoined | WorkerChanged | WorkerExpired) -> None:
        """A worker has joined, changed or expired."""
        self.count_afresh(event.worker)
        self._feed.volumes.wake_all()

    def count_loan(self, live: Attempt) -> None:
        """Count an attempt anew that lends its slot, wants it back or has got it."""
        run, hold = self._state.runs[live.run], self._hold_of(live)
        assert hold is not None
        self._fleet.release(live.worker, live.id)
        self._fleet.hold(live.worker, live.id, hold)
        self.started(live.id)
        self._stop_counting(hold.job)
        if live.id in self._returns.line:  # quota that comes free is kept for it
            self._throttle.reserve(run, run.jobs[live.job], [])
        if self._queue.turns is not None:
            self._queue.turns.charge(hold, live.worker)

    def _on_ended(self, event: AttemptFinished | AttemptRevoked) -> None:
        self._fleet.release(event.worker, event.attempt)
        if self._queue.turns is not None or self._throttle.reserved:
            took_us = event.duration_us if isinstance(event, AttemptFinished) else 0
            job = self._state.job(event.run, event.job)
            if (
                job is not None and 0 < job.live < event.attempt
            ):  # a rank has ended, the job has not
                self._queue.ease(self._state.runs[event.run].namespace)
            else:
                self._stop_counting((event.run, event.job), took_us=took_us)
        if self._returns.line:
            self._returns.look_at(event.attempt)
        if event.attempt in self._preemptions.running:
            self._preemptions.ended(event.attempt)
        run = self._state.runs.get(event.run)
        if run is not None and event.job in run.services:
            self._fleet.free_machine(event.worker)
            self._service_ended(run.id)
        self._retractions.forget(event.attempt)

    def _stop_counting(self, key: JobKey, *, took_us: int = 0) -> None:
        """An attempt has ended or lends its slot: it takes nothing of its team's share and quota."""
        self._throttle.unreserve(key)
        if self._queue.turns is not None:
            self._queue.turns.discharge(key, took_us=took_us)
            if (run := self._state.runs.get(key[0])) is not None:
                self._queue.ease(run.namespace)

    def hold(self, attempt: Attempt) -> None:
        """Count a live attempt, in place of its proposal if there was one."""
        job = self._state.job(attempt.run, attempt.job)
        if job is None:
            return
        if job.features & Feature.PREEMPTIBLE:
            self._preemptions.began(attempt.id)
        key = (attempt.run, attempt.job)
        turns = self._queue.turns
        if turns is not None and key not in turns.charges and (foreseen := self._hold_of(attempt)):
            turns.charge(foreseen, attempt.worker)
        if self._fleet.confirm(
            attempt.worker, attempt.id, key, demand=job.demand, process=attempt.process
        ):
            return
        hold = self._hold_of(attempt)
        if hold is not None:
            self._fleet.hold(attempt.worker, attempt.id, hold)

    def _hold_of(self, attempt: Attempt) -> Hold | None:
        run = self._state.runs.get(attempt.run)
        job = None if run is None else run.jobs.get(attempt.job)
        if run is None or job is None:
            return None
        short = is_short(self._estimates.prefill_us(run, job), self._fleet.cover_us(attempt.worker))
        is_recalled = (
            attempt.id in self._returns.line and attempt.id not in self._returns.over_quota
        )
        kind = attempt.process.partition(".")[0]
        return Hold(
            job=(run.id, job.id),
            need=need_of(
                job.demand,
                traits=self._feed.traits_of(run, job),
                nodes=job.nodes,
                overlap=Overlap(kind, calls_max(job)) if kind else None,
            ),
            is_short=short,
            is_pinned=job.affinity and parents_worker(run, job) == attempt.worker,
            is_lent=attempt.lent is not None and not is_recalled,
            is_recalled=is_recalled,
            process=attempt.process,
        )

    def count_afresh(self, worker: WorkerId) -> None:
        """The worker came, changed or went: start again from its record."""
        record = self._state.workers.get(worker)
        if record is None:
            load = self._fleet.remove(worker)
            for lane in [] if load is None else list(load.waiting.values()):
                self._queue.wake(lane)
            return
        if record.admins_only:
            self._feed.ask_for_admins()
        if is_selective(record) and not self._feed.has_policies:
            self._feed.has_policies = True
            self._feed.requeue_all()
        if record.ends_ms:
            self._feed.use_time_limits()
        known = self._fleet.loads.get(worker)
        holds: dict[AttemptId, Hold] = {}
        for attempt in record.live:
            hold = None if known is None else known.held.get(attempt)
            live = self._state.attempts.get(attempt)
            if hold is None and live is not None:
                hold = self._hold_of(live)
                if self._state.runs[live.run].jobs[live.job].features & Feature.PREEMPTIBLE:
                    self._preemptions.began(attempt)
            if hold is not None:
                holds[attempt] = hold
        self._fleet.replace(record, holds)
