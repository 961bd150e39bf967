"""Counts what services keep between attempts as taken, on workers and in quotas, except for its heirs.

`titan/fsm/replicas/capacity.py` says what is kept. While nothing is, this costs nothing.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

from titan.fsm.kernel.events import AnyEvent
from titan.fsm.replicas.capacity import Kept, kept_by, versions_of
from titan.fsm.replicas.counts import name_of
from titan.fsm.sharing import quotas
from titan.fsm.state.model import Demand, State
from titan.ids import RunId, WorkerId
from titan.sched.demand import Need, need_of
from titan.sched.hold import Hold, JobKey
from titan.sched.placing.throttle import Throttle
from titan.sched.workers import filters
from titan.sched.workers.fleet import Fleet
from titan.sched.workers.worker_load import WorkerLoad


class KeptCapacity:
    """All that is kept. Jobs that are `proposed` count as started."""

    def __init__(
        self, state: State, fleet: Fleet, throttle: Throttle, proposed: Mapping[JobKey, WorkerId]
    ) -> None:
        self._state, self._fleet, self._throttle = state, fleet, throttle
        self._proposed = proposed
        self.watched: dict[RunId, None] = {}  # runs that keep something, or may again
        self._changed: dict[RunId, None] = {}
        self._rivals: dict[
            RunId, list[RunId]
        ] = {}  # the versions in a run's rollouts, as last seen
        self._by_run: dict[RunId, list[tuple[Kept, Hold]]] = {}
        self.heirs: dict[JobKey, list[tuple[Kept, Hold]]] = {}

    def look_at(self, run: RunId) -> None:
        """What the run keeps may have changed: the next `refresh` finds out."""
        self.watched[run] = self._changed[run] = None

    def observe(self, events: Sequence[AnyEvent]) -> None:
        """An entry was applied while runs are `watched`."""
        for name in dict.fromkeys(getattr(event, "run", "") for event in events):
            run = self._state.runs.get(RunId(name))
            if name in self.watched or (run is not None and (run.services or run.rollout)):
                self.look_at(RunId(name))
        self.refresh()

    def refresh(self) -> None:
        """Bring fleet and quotas up to date."""
        changed, self._changed = self._changed, {}
        for name in list(changed):
            before = (other for other, rivals in self._rivals.items() if name in rivals)
            changed |= dict.fromkeys((*before, *self._versions(name)))
        is_other = False
        for name in changed:
            self._rivals[name] = list(self._versions(name))
            run = self._state.runs.get(name)
            found = [] if run is None else list(kept_by(self._state, run, proposed=self._proposed))
            if found != [kept for kept, _ in self._by_run.get(name, ())]:
                self._replace(name, found)
                is_other = True
            is_proposed = run is not None and any(
                (name, one) in self._proposed for one in run.services
            )
            may_wake = run is not None and any(one.sleep for one in run.services.values())
            if found or is_proposed or may_wake or self._rivals[name]:
                self.watched[name] = None
            else:
                self.watched.pop(name, None)
                del self._rivals[name]
        if is_other:
            self._index()

    def _versions(self, name: RunId) -> Iterator[RunId]:
        run = self._state.runs.get(name)
        if run is None:
            return
        for service in {name_of(run, job): None for job in run.services}:
            yield from (one.id for one in versions_of(self._state, run, service) or ())

    def _replace(self, name: RunId, found: list[Kept]) -> None:
        for kept, hold in self._by_run.pop(name, ()):
            self._fleet.stop_keeping(kept.worker, hold)
        if found:
            holds = [Hold(one.owner, need_of(one.demand), is_short=False) for one in found]
            self._by_run[name] = list(zip(found, holds, strict=True))
            for kept, hold in self._by_run[name]:
                self._fleet.keep(kept.worker, hold)

    def _index(self) -> None:
        self.heirs = {}
        amounts: dict[str, dict[str, int]] = {}
        own: dict[JobKey, Demand] = {}
        for name, found in self._by_run.items():
            run = self._state.runs.get(name)
            for kept, hold in found if run is not None else ():
                assert run is not None
                quotas.add(amounts.setdefault(run.namespace, {}), kept.demand)
                for heir in kept.heirs:
                    self.heirs.setdefault(heir, []).append((kept, hold))
                    own.setdefault(heir, kept.demand)
        self._throttle.keep(amounts, heirs=own)

    def of_team(self, namespace: str) -> Iterator[Kept]:
        """What counts against its quota."""
        for name, found in self._by_run.items():
            if self._state.runs[name].namespace == namespace:
                yield from (kept for kept, _ in found)

    @contextmanager
    def given_to(self, job: JobKey) -> Iterator[None]:
        """For the length of one calculation, what the job may use is free."""
        places = [
            (load, hold)
            for kept, hold in self.heirs.get(job, ())
            if (load := self._fleet.loads.get(kept.worker)) is not None
        ]
        for load, hold in places:
            load.kept.remove(hold)
            self._fleet.take_off(load, hold)
        try:
            yield
        finally:
            for load, hold in places:
                load.kept.append(hold)
                self._fleet.try_on(load, hold)

    def homes(self, job: JobKey, need: Need) -> Iterator[WorkerLoad]:
        """The workers on which the job fits into what is kept for it. Call it within `given_to`."""
        for kept, _ in self.heirs[job]:
            load = self._fleet.loads.get(kept.worker)
            if load is None or load.is_closed or filters.is_unfit(load, need):
                continue
            is_covered = all(n <= kept.demand.of(name) for name, n in need.demand.resources)
            seen = self._only_running(load) if is_covered else load
            # Short jobs may have been queued there meanwhile, so its slot comes free in a moment.
            has_slots = not need.slots or need.slots <= seen.slots - seen.slow
            if (
                has_slots
                and not filters.too_small(load, need)
                and not filters.lacks_room(seen, need)
            ):
                yield load

    def _only_running(self, load: WorkerLoad) -> WorkerLoad:
        """The worker without waiting tasks, whose slots others have borrowed, and without what is kept."""
        holds = (*load.held.values(), *load.proposed.values())
        running = (one for one in holds if not one.is_lent and not one.is_recalled)
        return load.with_only(self._state.workers[load.id], running)
