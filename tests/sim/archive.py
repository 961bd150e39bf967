"""I26: a finished run is found exactly once, and looks the same, while it moves in and out of the archive.

Only the runs of this module are archived, since the other models judge the state. Draws from a source of
its own.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any, Final

import msgspec

from tests.sim.declaring import declare
from titan import limits
from titan.api.activity import RunsFound, SearchRuns
from titan.api.jobs import GetResults, ResultView
from titan.api.runs import ListRuns, RunView, SubmitRun
from titan.errors import Conflict, NotFound, TitanError
from titan.fsm.archive.segments import family_of
from titan.fsm.state.model import Run, State
from titan.ids import JobId, RunId, new_run_id
from titan.master.history import archiver, writing
from titan.sdk.async_client import AsyncClient
from titan.wire.messages import Read

if TYPE_CHECKING:
    from tests.sim.world import World

FIRST_SEED = 41  # the tests of `breaks.py` rely on what the seeds before it do
_NAME: Final = "archived"
_RUNS_MAX: Final = 12
_JOBS: Final = (JobId("a"), JobId("b"))


class Archive:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"history {world.seed}")
        self.is_on = world.seed >= FIRST_SEED and self._rng.random() < 0.5
        self.runs: list[RunId] = []  # that somebody has tried to start
        self._acked: list[RunId] = []
        self._seen: dict[tuple[RunId, str], Any] = {}  # the first view of each finished run
        if self.is_on:
            limits.FINISHED_RUNS_MAX, limits.HISTORY_SEGMENT_RUNS = 0, 2
            limits.HISTORY_CHECK_S = archiver.Archiver.period_s = writing._RESTORED_S = 0.2
            archiver.due_runs = _own_runs

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Now and then: submit a run, read one, list all, or bring one back with a note."""
        if not self.is_on or self._rng.random() >= 0.4:
            return
        draw = self._rng.random()
        try:
            if not self._acked or (draw < 0.35 and len(self.runs) < _RUNS_MAX):
                await self._submit(client)
            elif draw < 0.65:
                await self._read(client, self._rng.choice(self._acked))
            elif draw < 0.92:
                await self._list(client)
            else:
                await self._note(client, self._rng.choice(self._acked))
        except NotFound as error:
            self._world.violate(f"I26 {name} does not find a run: {error}")
        except TitanError as error:
            self._world.expect(error)
            self._world.note(f"{name} has no answer from the history: {error}")

    async def _submit(self, client: AsyncClient) -> None:
        run, jobs = (
            new_run_id(),
            (declare(id=one, argv=(b"/bin/true",), retries=0) for one in _JOBS),
        )
        self.runs.append(run)
        await client._session.write(SubmitRun(run=run, name=_NAME, jobs=tuple(jobs)))
        self._acked.append(run)

    async def _note(self, client: AsyncClient, run: RunId) -> None:
        was_archived = (await client.runs.get(run)).archived
        try:
            await client.notes.create(run, "seen")
        except (Conflict, NotFound):  # it was archived at that moment, or its files have expired
            return
        if was_archived:
            self._world.happened("run restored")

    async def _read(self, client: AsyncClient, run: RunId) -> None:
        view = await client.runs.get(run)
        if not view.over:
            return
        self._compare(run, "run", _constant(view))
        self._compare(run, "jobs", await client.jobs.list(run))
        results = await client._session.read(GetResults(run=run, jobs=_JOBS), list[ResultView])
        self._compare(run, "results", results)
        if results[0].has_log and not view.files_expired:
            self._compare(run, "log", await client.jobs.log_bytes(run, _JOBS[0]))
        if view.archived:
            self._world.happened("archived run read")

    def _compare(self, run: RunId, what: str, view: Any) -> None:
        if (first := self._seen.setdefault((run, what), view)) != view:
            self._world.violate(f"I26 the {what} of {run} was {first}, and is {view}")

    async def _list(self, client: AsyncClient) -> str:
        """Returns what the answers have left out."""
        expected, listed = list(self._acked), []
        while True:
            query = ListRuns(name=_NAME, limit=3, before=listed[-1].id if listed else "")
            done = await client._session.transport.call(Read(query=msgspec.msgpack.encode(query)))
            if done.incomplete:
                return done.incomplete
            if not (page := msgspec.msgpack.decode(done.value, type=list[RunView])):
                break
            listed += page
        for one in listed:
            if one.over:
                self._compare(one.id, "run", _constant(one))
        found = await client._session.read(SearchRuns(name=_NAME), RunsFound)
        for rows in (listed,) if found.incomplete else (listed, found.items):
            ids = [one.id for one in rows]
            if len(set(ids)) < len(ids) or not set(expected) <= set(ids):
                self._world.violate(f"I26 a complete list has {ids}, not each of {expected} once")
        if not found.incomplete and found.total != len(found.items):
            self._world.violate(f"I26 a search counts {found.total} of {len(found.items)} runs")
        return found.incomplete

    async def finish(self, client: AsyncClient) -> None:
        """After the heal everything is read once more."""
        try:
            await self._list(client)
            for run in self._acked:
                await self._read(client, run)
        except NotFound as error:
            self._world.violate(f"I26 a run is gone after the heal: {error}")

    def waiting(self, state: State) -> str:
        """Whether a master's index lacks a segment."""
        for host in self._world.masters:
            if self.is_on and host.master.history._indexed != state.segments.keys():
                return f"the index of {host.name} is behind: {host.master.history.problems()}"
        return ""

    def judge(self, state: State) -> Iterator[str]:
        """What is wrong at the end."""
        for host in self._world.masters if state.segments else ():
            rows = host.master.history._index.db.execute("SELECT id FROM runs").fetchall()
            ids = [*(row[0] for row in rows), *state.runs]
            if wrong := [run for run in self._acked if ids.count(run) != 1]:
                yield f"I26 {host.name} does not have each of {wrong} once"


def _own_runs(state: State, **_: Any) -> Iterator[Run]:
    families = filter(None, (family_of(state, root) for root in list(state.over)))
    return (family[0] for family in families if family[0].name == _NAME)


def _constant(view: RunView) -> RunView:
    return msgspec.structs.replace(view, archived=False, files_expired=False, notes=0)
