"""Events that start runs, under faults: each starts one, however often and to whomever it is told.

Clients tell the same events again and again, as senders of web hooks do, and write a key that a trigger
waits for. The runs need no worker. Draws from a source of its own, so that it changes nothing of what else
a seed does.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from tests.sim.declaring import declare
from titan.api.pipeline_changes import ApplyPipelineChanges
from titan.api.pipelines import SavePipeline, SubmitSaved
from titan.api.triggers import SetTriggers, TakeEvent
from titan.errors import Conflict, TitanError
from titan.fsm.dates.steps import steps_due
from titan.fsm.state.model import State
from titan.ids import JobId, new_run_id
from titan.sdk.async_client import AsyncClient
from titan.spec.model import Input, TriggerSpec

if TYPE_CHECKING:
    from tests.sim.world import World

PIPELINE: Final = "noted"
KEY: Final = "heard"
_UPSTREAM: Final = ("left", "right")
_JOINED: Final = "joined"
_DATES: Final = ("2026-12-01", "2026-12-02")
_EVENTS: Final = 6  # few, so that most come again


class Happenings:
    """One pipeline with two triggers, and everybody who tells them something."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"happenings {world.seed}")
        self._is_set = False
        self._started: dict[str, dict[str, None]] = {}  # event → the runs that people were told of
        self._written = 0

    def is_next(self) -> bool:
        """Whether a client tells something now."""
        return self._rng.random() < 0.08

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Set the triggers, tell an event, or write the key."""
        try:
            if not self._is_set:
                await self._set(client)
            elif self._rng.random() < 0.3:
                await self._run_upstream(client)
            elif self._rng.random() < 0.4:
                self._written += 1
                await client.store.set(KEY, str(self._written))
            else:
                await self._tell(client)
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} does not know what became of an event: {error}")

    async def _set(self, client: AsyncClient) -> None:
        await client.secrets.set("HOOK", "of the sender")
        idle = declare(id=JobId("a"), argv=(b"/bin/true",), when="False")
        save = SavePipeline(name=PIPELINE, jobs=(idle,), inputs={"n": Input("any")})
        taken = {"n": "${{ event.value }}"}
        triggers = {
            "told": TriggerSpec(on="webhook", what="github", secret="HOOK"),
            "key": TriggerSpec(on="key", what=KEY, parameters=taken),
        }
        needs = TriggerSpec(on="date", what="", upstream=_UPSTREAM, previous_date=True)
        steps = (
            save,
            SetTriggers(pipeline=PIPELINE, triggers=triggers),
            *(SavePipeline(name=name, jobs=(idle,)) for name in (*_UPSTREAM, _JOINED)),
            SetTriggers(pipeline=_JOINED, triggers={"dates": needs}),
        )
        await client._session.write(ApplyPipelineChanges(steps=steps))
        self._is_set = True

    async def _run_upstream(self, client: AsyncClient) -> None:
        """For a date that may have run before, as a new run or as a repeat."""
        date = self._rng.choice(_DATES)
        for name in self._rng.sample(_UPSTREAM, 2):
            run = await client._session.write(SubmitSaved(run=new_run_id(), name=name, date=date))
            if self._rng.random() < 0.3:
                await client._session.write(SubmitSaved(run=new_run_id(), name=name, rerun_of=run))

    async def _tell(self, client: AsyncClient) -> None:
        """As a master does that has got a web hook, judged by the state that it has."""
        living = [one.master for one in self._world.masters if one.master]
        if not living:
            return  # nobody takes the web hook
        master = self._rng.choice(living)
        trigger = master.replica.state.triggers.get(f"{PIPELINE}.told")
        if trigger is None:
            return
        ident = f"event {self._rng.randrange(_EVENTS)}"
        told = TakeEvent(name=trigger.name, revision=trigger.revision, id=ident, outcome="started")
        try:
            outcome, run, _, again = await client._session.write(told)
        except Conflict as error:
            if error.reason != "stale_trigger":
                raise
            return  # Another client has redefined the trigger, and a real master would try again.
        if outcome == "started":
            self._started.setdefault(ident, {})[run] = None
        self._world.happened("event told again" if again else "event told")

    # --- at the end --------------------------------------------------------------------------------

    def waiting(self, state: State) -> str:
        """What nobody has looked at, "" when all is settled."""
        left = [one.name for one in state.triggers.values() if one.waiting]
        if (joined := state.triggers.get(f"{_JOINED}.dates")) is not None:
            left += [one.date for one in steps_due(state, joined, now_ms=state.now_ms)]
        return f"events wait for {left}" if left else ""

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        runs = [run for run in state.runs.values() if run.pipeline == PIPELINE]
        told = [run for run in runs if run.trigger == f"{PIPELINE}.told"]
        if len(told) > _EVENTS:
            yield f"{len(told)} runs of at most {_EVENTS} events"
        for ident, started in self._started.items():
            if len(started) != 1 or next(iter(started)) not in state.runs:
                yield f"{ident} has started {list(started)}"
        last = state.kv.get(KEY)
        heard = [str(run.parameters["n"]) for run in runs if run.trigger == f"{PIPELINE}.key"]
        if last is not None and last.value.decode() not in heard:
            yield f"the key is {last.value!r}, and runs have heard of {heard}"
        if len(dict.fromkeys(heard)) != len(heard):
            yield f"runs have heard of {heard}"
        if heard:
            self._world.happened("key heard")
        yield from self._judge_dates(state)

    def _judge_dates(self, state: State) -> Iterator[str]:
        """Each date's last run began after all that it depends on had ended."""
        last = {(run.pipeline, run.date): run for run in state.runs.values() if run.date}
        before = []
        for date in _DATES:
            above = [last.get((name, date)) for name in _UPSTREAM]
            if not any(above):
                continue
            if not all(above):
                return
            run = last.get((_JOINED, date))
            if run is None or any(one.ended_ms > run.created_ms for one in (*above, *before)):
                yield f"{_JOINED} has no current run for {date}"
                return
            before = [run]
            self._world.happened("date joined")
