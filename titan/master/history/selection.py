"""A scratch state with the archived runs that one decision needs, so that the readers of memory make it."""

from __future__ import annotations

import heapq
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from operator import itemgetter

from msgspec.structs import replace

from titan import limits
from titan.api.states import JobState, RunState
from titan.errors import LimitExceeded
from titan.fsm.archive.rows import Rows, dead_jobs, state_with
from titan.fsm.archive.segments import key_of
from titan.fsm.dates.superseded import key_of as date_of
from titan.fsm.namespaces.reading import among
from titan.fsm.state import lookups
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId, RunId
from titan.master.history import index
from titan.master.history.index import Found, Index, Where
from titan.master.history.store import SegmentStore


def together(live: Iterable[Run], found: Iterable[Found]) -> list[Run]:
    """These runs and the outlines of those, oldest first."""
    older = (((one.head.outline.created_ms, one.head.seq), one.head.outline) for one in found)
    both = chain(older, ((key_of(run), run) for run in live))
    return [run for _, run in sorted(both, key=itemgetter(0))]


def _few(count: int, most: int, what: str) -> None:
    if count > most:
        raise LimitExceeded(
            f"the selection needs more than {most} {what}", hint="narrow it by dates or time"
        )


class Selection:
    """Archived runs have no jobs until they are loaded. `gap` is that of the index.

    `live` has the runs in memory that the decision needs, so none is missed that leaves meanwhile.
    """

    def __init__(self, store: SegmentStore, namespace: str, *, live: Sequence[Run] = ()) -> None:
        self._store, self._namespace = store, namespace
        self.live = live
        self.found: dict[RunId, Found] = {}
        self.gap = ""
        self._rows: dict[RunId, Rows] = {}

    @property
    def with_files(self) -> Where:
        """The runs whose files have not expired."""
        return index.with_files(self._store.replica.state.segments.values())

    def has_files(self, one: Found) -> bool:
        """The same for one run."""
        segment = self._store.replica.state.segments.get(one.segment)
        return segment is None or one.head.group in segment.files  # it was rewritten meanwhile

    async def add(self, work: Callable[[Index], list[Found]]) -> list[Found]:
        """Take the runs that a query of the index finds."""
        seen = await self._store.ask(work, namespace=self._namespace, empty=list[Found]())
        self.gap = seen.gap or self.gap
        for one in seen.value:
            self.found.setdefault(one.head.outline.id, one)
        return seen.value

    async def add_all(
        self, conditions: Sequence[Where], *, most: int = limits.HISTORY_RELATED_RUNS_MAX
    ) -> list[Found]:
        """Take the runs that meet any of the conditions. Raises `LimitExceeded`."""

        def work(found: Index) -> list[Found]:
            rows: dict[int, None] = {}
            for where in conditions:
                rows.update((n, None) for _, _, n in found.keys(where, limit=most + 1))
                _few(len(rows), most, "archived runs")
            return found.found(rows)

        return await self.add(work) if conditions else []

    async def add_rivals(self, runs: Iterable[Run]) -> None:
        """Take what decides whether these runs stand for their dates."""
        tops = {run.root or run.id: run for run in runs}
        below = [name for name, run in tops.items() if run.id != name]
        await self.add_all([index.with_id(self._namespace, name) for name in below])
        known = {run.id: run for run in together(self.live, self.found.values())}
        dated = [known[name] for name in tops if name in known and known[name].date]
        await self.add_all(list(dict.fromkeys(map(index.rivals_of, dated))))
        outlines = [one.head.outline for one in self.found.values()]
        alike = Counter(date_of(run) for run in chain(self.live, outlines) if run.date)
        # Runs of a file are compared by their jobs.
        await self.load(run.id for run in outlines if not run.pipeline and alike[date_of(run)] > 1)
        await self.load_cancelled()

    async def load_cancelled(self) -> None:
        """Only its jobs tell whether such a run did anything for its date."""
        runs = (one.head.outline for one in self.found.values())
        await self.load(run.id for run in runs if run.date and run.state is RunState.CANCELLED)

    async def load(self, runs: Iterable[RunId]) -> None:
        """Read the jobs of those that are archived. Raises `LimitExceeded` and `Unavailable`."""
        names = [name for name in dict.fromkeys((*self._rows, *runs)) if name in self.found]
        jobs = sum(sum(self.found[name].head.outline.counts.values()) for name in names)
        if len(names) > 1:
            _few(jobs, limits.HISTORY_LOADED_JOBS_MAX, "jobs of archived runs")
        blocks = defaultdict[tuple[str, int, int], list[Found]](list)
        for found in (self.found[name] for name in names if name not in self._rows):
            blocks[found.segment, found.start, found.end].append(found)
        for neighbors in blocks.values():
            self._rows |= await self._store.load_together(neighbors)

    def state(self, *, letters: Sequence[Found] = ()) -> State:
        """Return the state `among` these runs. Of their dead jobs, the queue has those of `letters`."""
        state = self._store.replica.state
        rows = [one for name, one in self._rows.items() if name not in state.runs]
        runs = {run.id: run for run in together(self.live, self.found.values())}
        runs.update((one.run.id, one.run) for one in rows)
        for head in (one.head for one in letters if one.head.outline.id not in self._rows):
            runs[head.outline.id] = replace(
                head.outline, jobs={job.id: job for job in head.letters}
            )
        chosen = list(runs.values())
        # Other tables name the runs that have come since.
        runs = lookups.joined({it.id: it for it in chosen if it.id not in state.runs}, state.runs)
        families = dict(state.families)
        for run in chosen:
            if run.root in runs and run.id not in state.runs:
                families[run.root] = families.get(run.root, {}) | {run.id: None}
        others = {*(one.head.outline.id for one in letters), *(run.id for run in self.live)}
        dead = _queue(state, [runs[name] for name in others if name not in state.runs])
        whole = state_with(state, rows) if rows else state
        named = lookups.with_older_runs(state.named_runs, (runs[run.id] for run in chosen))
        whole = replace(whole, runs=runs, named_runs=named, families=families, dead=dead)
        return among(whole, chosen)


def has_many_letters(one: Found) -> bool:
    """Whether its head lacks its dead jobs."""
    return len(one.head.letters) < one.head.outline.counts.get(JobState.DEAD, 0)


def _queue(state: State, others: list[Run]) -> dict[tuple[RunId, JobId], None]:
    def key(letter: tuple[Run, Job]) -> tuple[int, int]:
        return letter[1].ended_ms, letter[1].seq

    older = sorted(((run, job) for run in others for job in dead_jobs(run)), key=key)
    live = ((state.runs[run], state.runs[run].jobs[job]) for run, job in state.dead)
    return {(run.id, job.id): None for run, job in heapq.merge(older, live, key=key)}
