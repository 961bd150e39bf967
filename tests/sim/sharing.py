"""Concurrency keys, rates and quotas under faults: a count of its own, by the attempts in the log.

Draws from a source of its own. A slot that leaks leaves somebody waiting, which I7 finds.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from titan.api.base import Command
from titan.api.teams import SetTeam
from titan.api.waits import ReturnSlot
from titan.api.workers import JoinWorker
from titan.fsm.kernel.events import AttemptAssigned, AttemptFinished, AttemptRevoked, LoanChanged
from titan.fsm.kernel.outcomes import Applied
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.rules.shared_slots import overlap_of
from titan.fsm.state.model import State
from titan.ids import DEFAULT_NAMESPACE, AttemptId
from titan.sdk.async_client import AsyncClient
from titan.spec.model import ON_LIMIT, Concurrency, Rate

if TYPE_CHECKING:
    from tests.sim.world import World

LIMITS: Final = {"customer": 1, "printer": 1, "db": 2}
RATE: Final = Rate(name="api", limit=2, period_ms=300)


class Sharing:
    """What clients declare."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"sharing {world.seed}")

    async def tend(self, client: AsyncClient) -> None:
        """Now and then: another quota."""
        if self._rng.random() < 0.01:
            with self._world.expecting():
                await client.namespaces.set(
                    DEFAULT_NAMESPACE, quotas={"slots": self._rng.choice((3, 4, 99))}
                )
                await client.cluster.storage.set(memory=self._rng.choice(("32MB", "default")))

    def for_run(self) -> dict[str, Any]:
        """Fields of a new run: people take turns."""
        return {"owner": self._rng.choice(("ann", "bob")), "concurrency": self._keys("customer")}

    def for_job(self) -> dict[str, Any]:
        """Fields of a new job."""
        rates = (RATE,) if self._rng.random() < 0.15 else ()
        return {"concurrency": self._keys("printer", "db"), "rates": rates}

    def _keys(self, *names: str) -> tuple[Concurrency, ...]:
        policies = (*ON_LIMIT, *("queue",) * 4)
        return tuple(
            Concurrency(key=name, limit=LIMITS[name], on_limit=self._rng.choice(policies))
            for name in names
            if self._rng.random() < 0.15
        )


class _Live(NamedTuple):
    slots: int
    holders: dict[str, tuple[str, ...]]  # by key: its run, or its job
    process: object  # equal for calls that hold their slots together


class LimitModel:
    """Holds each assignment against the attempts that are live at that place of the log."""

    def __init__(self, *, violate: Callable[[str], None], happened: Callable[[str], None]) -> None:
        self._violate, self._happened = violate, happened
        self._live: dict[AttemptId, _Live] = {}
        self._lent: set[AttemptId] = set()
        self._processes: dict[AttemptId, object] = {}
        self._starts_ms: list[int] = []
        self._quota: int | None = None
        self._last_assigned = ("", "", 0)

    def applied(self, command: Command, outcome: Applied, *, state: State) -> None:
        """`state` is that after the whole entry."""
        if isinstance(command, SetTeam) and command.quota:
            self._quota = command.quota["slots"]
        for event in outcome.events:
            if isinstance(event, AttemptAssigned):
                self._assigned(event, state, command)
            elif isinstance(event, AttemptFinished | AttemptRevoked):
                self._live.pop(event.attempt, None)
            elif isinstance(event, LoanChanged) and isinstance(command, ReturnSlot):
                self._lent.discard(event.attempt)
                self._count_slots(event.attempt)
            elif isinstance(event, LoanChanged):
                self._lent.add(event.attempt)

    def _assigned(self, event: AttemptAssigned, state: State, command: Command) -> None:
        is_adopted = isinstance(command, JoinWorker)
        run = state.runs[event.run]
        if run.namespace != DEFAULT_NAMESPACE:
            return
        job = run.jobs[event.job]
        spec = decode_spec(job)
        holders = {one.key: (run.id,) for one in run.concurrency}
        holders |= {one.key: (run.id, job.id) for one in spec.concurrency}
        if not is_adopted and (overlap := overlap_of(run, job)):
            self._processes[event.attempt] = event.worker, overlap.process(command.process)
        process = self._processes.get(event.attempt, event.attempt)
        self._live[event.attempt] = _Live(job.demand.of("slots"), holders, process)
        for key in holders:
            at_once = {one.holders[key] for one in self._live.values() if key in one.holders}
            self._judge(f"key {key}", len(at_once), LIMITS[key])
        causes = [
            one.cause
            for one in job.history
            if one.attempt < event.attempt and one.cause != "retracted"
        ]
        is_peer = (event.run, event.job, event.fence) == self._last_assigned and job.nodes > 1
        self._last_assigned = event.run, event.job, event.fence
        has_paid = is_adopted or is_peer or causes[-1:] == ["suspended"]
        if spec.rates and not has_paid:
            recent = [at_ms for at_ms in self._starts_ms if at_ms > state.now_ms - RATE.period_ms]
            self._starts_ms = [*recent, state.now_ms]
            self._judge("rate", len(self._starts_ms), RATE.limit)
        self._count_slots(event.attempt)

    def _count_slots(self, taker: AttemptId) -> None:
        """A lowered quota stops nothing that runs, so only what takes a slot can exceed it."""
        if self._quota is not None and taker in self._live and self._live[taker].slots:
            running = [live for number, live in self._live.items() if number not in self._lent]
            if sum(live.process == self._live[taker].process for live in running) <= 1:
                used = sum({live.process: live.slots for live in running}.values())
                self._judge("quota", used, self._quota)

    def _judge(self, what: str, count: int, limit: int) -> None:
        if count > limit:
            self._violate(f"I11 {what} is at {count}, its limit is {limit}")
        elif count == limit:
            self._happened(f"{what} reached")
