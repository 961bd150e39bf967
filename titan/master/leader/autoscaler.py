"""Grows and shrinks the pools: records what `titan.sched.pools` decides; `launches.py` carries it out.

Lives for one leadership; what it remembers is in `FleetObserver` and costs nothing to lose.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from titan.api.base import Command
from titan.api.workers import RecordLaunch, RetireWorker, SettleLaunch
from titan.errors import TitanError
from titan.fsm.kernel.events import AnyEvent
from titan.fsm.state.model import State
from titan.ids import new_launch_id
from titan.master.leader.launches import Launcher
from titan.master.providers.registry import Providers
from titan.master.state.proposer import Answer
from titan.sched.planner import Planner
from titan.sched.pools.autoscale import Decisions, LaunchWorkers, Retire, Standing, decide
from titan.sched.pools.autoscale_inputs import FleetObserver

log = logging.getLogger(__name__)

PERIOD_S: Final = 0.25
_PAUSE_MS_PER_BACKLOG: Final = 20  # reading one takes 0.04 ms, so looks take 0.2 % of a core
_PAUSE_MS_MAX: Final = 2000


class Autoscaler:
    """Grows and shrinks the pools during one leadership."""

    def __init__(
        self,
        *,
        state: Callable[[], State],
        submit: Callable[[Command], Answer],
        providers: Providers | None,
        address: str,
        now_ms: Callable[[], int],
    ) -> None:
        self._state = state
        self._submit = submit
        self._address = address
        self._now_ms = now_ms
        self._lookout = FleetObserver()
        self._proposed: dict[str, None] = {}  # pools and workers with a proposal on its way
        self._launcher = (
            None
            if providers is None
            else Launcher(
                state=state,
                propose=self._propose,
                is_proposed=self._proposed.__contains__,
                providers=providers,
                address=address,
                now_ms=now_ms,
            )
        )
        self._next_look_ms = 0
        self._pause_ms = int(PERIOD_S * 1000)
        self._slices: Iterator[object] = iter(())  # the rest of the current look
        self.decisions: Decisions | None = None  # the last ones, for `why`

    @property
    def standings(self) -> Mapping[str, Standing]:
        """Why each pool does what it does, as of the last look."""
        return {} if self.decisions is None else self.decisions.standings

    def observe(self, events: Iterable[AnyEvent]) -> None:
        """What was applied."""
        self._lookout.observe(events)

    def look(self, planner: Planner) -> None:
        """Act on how things stand; called often, looks now and then, one slice in each call."""
        if next(self._slices, None) is None:
            self._slices = self._look(planner)
            next(self._slices, None)

    def _look(self, planner: Planner) -> Iterator[object]:
        now_ms = self._now_ms()
        if 0 < self._next_look_ms - now_ms <= self._pause_ms:
            return
        self._pause_ms = int(PERIOD_S * 1000)
        self._next_look_ms = now_ms + self._pause_ms
        state = self._state()
        if self._launcher is not None:
            self._launcher.look()
        if not state.pools and not any(worker.ephemeral for worker in state.workers.values()):
            self.decisions = None
            return
        situation = yield from self._lookout.look(state, planner, now_ms=now_ms)
        self.decisions = decide(situation)
        long_ms = min(len(situation.backlogs) * _PAUSE_MS_PER_BACKLOG, _PAUSE_MS_MAX)
        self._pause_ms = max(self._pause_ms, long_ms)
        self._next_look_ms = self._now_ms() + self._pause_ms  # A long look leaves a whole pause.
        for launch in self.decisions.launches:
            self._record(launch)
        for retirement in self.decisions.retirements:
            self._retire(state, retirement)
        for queued in self._lookout.unneeded(state, self.decisions.surplus, now_ms=now_ms):
            command = SettleLaunch(launch=queued.id, outcome="cancelled")
            if self._propose(f"cancellation {queued.id}", command):
                log.info(
                    "pool %s: cancelling launch %s, which nothing needs", queued.pool, queued.id
                )

    async def close(self) -> None:
        """The leadership is over; the next leader makes the calls that are cut short here."""
        if self._launcher is not None:
            await self._launcher.close()

    # --- proposing ------------------------------------------------------------------------------

    def _record(self, launch: LaunchWorkers) -> None:
        names = tuple(new_launch_id() for _ in range(launch.count))
        command = RecordLaunch(pool=launch.pool, launches=names, master=self._address)
        if self._propose(f"pool {launch.pool}", command):
            log.info(
                "pool %s: launching %d more workers: %s", launch.pool, launch.count, launch.reason
            )

    def _retire(self, state: State, retirement: Retire) -> None:
        worker = state.workers[retirement.worker]
        command = RetireWorker(worker=worker.id, incarnation=worker.incarnation)
        if self._propose(f"worker {worker.id}", command):
            log.info("scaling down worker %s (%s): %s", worker.id, worker.name, retirement.reason)

    def _propose(self, about: str, command: Command) -> bool:
        """Propose unless something about the same is on its way; the next look sees what came of it."""
        if about in self._proposed:
            return False
        try:
            answer = self._submit(command)
        except TitanError as error:
            log.info("%s is delayed: %s", about, error)
            return False
        self._proposed[about] = None
        answer.add_done_callback(lambda _: self._proposed.pop(about, None))
        return True
