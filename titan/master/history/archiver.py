"""The leader services that move finished runs to the archive, and that apply retention to it."""

from __future__ import annotations

import asyncio
import math
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Generator, Iterable, Iterator
from dataclasses import dataclass, field
from functools import reduce
from operator import attrgetter
from typing import NamedTuple

from titan import limits
from titan.api.cluster import Retention
from titan.api.history import ExpireFiles, ExpireResults, Segment
from titan.api.retention import HistoryCut, PipelineRetention
from titan.api.states import RunState
from titan.errors import Conflict, TitanError
from titan.fsm.activity.attention import open_failures
from titan.fsm.archive.segments import family_of
from titan.fsm.jobs.cuts import of_run, of_segment, with_cut
from titan.fsm.jobs.retention import ages_in, has_own_ages, kept_longer, pipeline_of, success_age_ms
from titan.fsm.rules.pauses import storage_key
from titan.fsm.state.model import Run, State
from titan.fsm.tasks.cleanups import unfinished
from titan.ids import Digest, RunId
from titan.master.history import index
from titan.master.history.index import Family, Index, Where
from titan.master.history.retention import policy_of
from titan.master.history.writing import SegmentWriter
from titan.master.leader.services import LeaderService
from titan.master.process.slices import in_slices, next_turn
from titan.master.storage.shares import Counts, jobs_in
from titan.spec.namespaces import namespace_of, plain, qualified

_STEP = 256  # runs that are looked at before the event loop gets a turn


def _excess(state: State) -> tuple[int, int]:
    """By how many finished runs, and jobs of them, memory exceeds the limits that delete nothing."""
    policy = state.retention
    return (
        len(state.over) - limits.FINISHED_RUNS_MAX if policy.archives_runs else 0,
        state.over_jobs - limits.FINISHED_JOBS_MAX if policy.archives_jobs else 0,
    )


def _is_a_batch(runs: int, jobs: int, *, times: int = 1) -> bool:
    return (
        runs >= times * limits.HISTORY_SEGMENT_RUNS or jobs >= times * limits.HISTORY_SEGMENT_JOBS
    )


def _old_ms(state: State, namespace: str) -> float:
    """The age at which the namespace's runs leave memory, unless they are deleted then."""
    policy = ages_in(state, namespace)
    return policy.keep_ms if policy.history_ms > policy.keep_ms else math.inf


def _least_old_ms(state: State) -> float:
    return min(_old_ms(state, name) for name in ("", *state.namespace_retention))


def _late_ms(keep_ms: float) -> float:
    """The age at which a run no longer waits for others to share its segment."""
    slack_ms = max(limits.HISTORY_SLACK_MS_MIN, keep_ms / 10)
    return keep_ms + min(slack_ms, limits.HISTORY_SLACK_MS)


def _surplus_calls(state: State, *, most: int) -> Generator[None, None, dict[RunId, Run]]:
    """Choose among the detached calls that fill more than half of the limit, yielding between steps.

    Failures and other calls share that half: the kind with more calls loses its oldest.
    """
    kinds = deque[Run](), deque[Run]()
    for at, name in enumerate(list(state.over) if most > 0 else ()):
        if at % limits.RUNS_PER_TURN == 0:
            yield None
        if name in state.over and (run := state.runs[name]).is_detached:
            kinds[run.state is RunState.FAILED].append(run)
    count = min(most, sum(map(len, kinds)) - limits.FINISHED_RUNS_MAX // 2)
    return {run.id: run for run in (max(kinds, key=len).popleft() for _ in range(count))}


def due_runs(state: State, *, now_ms: int) -> Iterator[Run | None]:
    """The top-level runs that are to leave memory, and None between steps.

    Surplus calls go first, so that a busy task displaces no pipeline. The others go oldest first.
    Runs that only serve from memory stay for `keep_ms`: service revisions, and failures that need
    attention. With the runs that their pipeline keeps longer, they may fill half of the limits.
    Beyond that, the kind with the most runs loses its oldest.
    """
    policy, longer, (runs, jobs) = state.retention, kept_longer(state), _excess(state)
    calls = yield from _surplus_calls(state, most=runs)
    for call in calls.values():
        if family_of(state, call.id):
            runs, jobs = runs - 1, jobs - jobs_in(state, call.id)
            yield call
    failed: set[RunId] | None = None
    spared, spared_jobs = defaultdict[str, deque[tuple[Run, int]]](deque), 0
    least_ms = _least_old_ms(state) if now_ms >= policy.grace_until_ms else math.inf
    for at, name in enumerate(list(state.over)):
        if at % _STEP == 0:
            yield None
        if name in calls or (family := family_of(state, name)) is None:
            continue
        run, size = family[0], jobs_in(state, name)
        is_old = now_ms - run.ended_ms >= max(least_ms, _old_ms(state, run.namespace))
        if runs <= 0 and jobs <= 0 and not is_old:
            if now_ms - run.ended_ms < least_ms:
                return
            continue
        if failed is None:
            failed = {one.id for each in open_failures(state, now_ms=now_ms) for one in each}
        failure = "failed call" if run.is_detached else "failure"
        is_open = name in failed or bool(unfinished(run))
        kind = "" if is_old else "revision" if run.rollout else failure * is_open
        if kind := kind or "longer" * (pipeline_of(run) in longer):
            spared[kind].append((run, size))
            spared_jobs += size
            is_much = (
                2 * sum(map(len, spared.values())) > limits.FINISHED_RUNS_MAX
                or 2 * spared_jobs > limits.FINISHED_JOBS_MAX
            )
            if not is_much or (runs <= 0 and jobs <= 0):
                continue
            run, size = max(spared.values(), key=len).popleft()
            spared_jobs -= size
        runs, jobs = runs - 1, jobs - size
        yield run


class _Shelf(NamedTuple):
    """What the runs of a segment have in common, so that they expire or are repaired together."""

    namespace: str
    success_age_ms: int
    has_failed_calls: bool


def batches(
    state: State, due: list[Run], *, now_ms: int, may_wait: bool, is_urgent: bool = False
) -> list[list[RunId]]:
    """The runs of each segment to write now. The others wait, so that segments are few and large."""
    waiting: defaultdict[_Shelf, list[Run]] = defaultdict(list)
    jobs, found = Counter[_Shelf](), []
    for run in (run for run in due if run.id in state.over):
        is_failed_call = run.is_detached and run.state is RunState.FAILED
        shelf = _Shelf(run.namespace, success_age_ms(state, run), is_failed_call)
        waiting[shelf].append(run)
        jobs[shelf] += jobs_in(state, run.id)
        if _is_a_batch(len(waiting[shelf]), jobs[shelf]):
            found.append(waiting.pop(shelf))
            del jobs[shelf]
    for shelf in sorted(waiting, key=jobs.__getitem__, reverse=True):
        keep_ms = ages_in(state, shelf.namespace).keep_ms
        late_ms = now_ms - (_late_ms(keep_ms) if may_wait else keep_ms)
        is_much = _is_a_batch(sum(map(len, waiting.values())), jobs.total(), times=2)
        if is_much or is_urgent or min(run.ended_ms for run in waiting[shelf]) <= late_ms:
            found.append(waiting.pop(shelf))
            del jobs[shelf]
    return list(map(in_segment_order, found))


def in_segment_order(runs: Iterable[Run]) -> list[RunId]:
    """Return the IDs with the runs of each name together, because a segment then compresses better."""
    return [run.id for run in sorted(runs, key=attrgetter("name"))]


@dataclass
class Archiver(LeaderService):
    """Proposes `ArchiveRuns`. While that fails, runs stay in memory, and `problem` says why."""

    writer: SegmentWriter
    now_ms: Callable[[], int]
    is_full: Callable[[str], bool] = lambda _namespace: False  # its memory budget is used up
    period_s = 0.5
    problem = ""
    _next_s = 0.0
    _left = (0, 0)  # the finished runs and jobs that the last look meant to leave in memory
    _applied: object = None  # the policy at the last look

    async def tick(self) -> None:
        """Look when enough runs have finished or the policy has changed, and now and then for age."""
        state, now_s = self.term.state, asyncio.get_running_loop().time()
        policy = policy_of(state)
        is_changed = self._applied not in (None, policy)
        runs, jobs = len(state.over) - self._left[0], state.over_jobs - self._left[1]
        has_grown = _is_a_batch(4 * runs, 4 * jobs) and _is_a_batch(*_excess(state))
        planned = await self._room_for_backlogs(state)
        if not (planned or has_grown or is_changed) and now_s < self._next_s:
            return
        planned = planned or await self._plan(state, may_wait=not is_changed)
        leaving = [root for roots in planned for root in roots]
        jobs = sum(jobs_in(state, root) for root in leaving)
        left = len(state.over) - len(leaving), state.over_jobs - jobs
        try:
            for roots in planned:
                await self.writer.archive(roots)
        except Conflict:
            return  # a run has changed while it was written
        except TitanError as error:
            self.problem = f"finished runs stay in memory, because archiving them fails: {error}"
            raise
        self.problem, self._next_s, self._left = "", now_s + limits.HISTORY_CHECK_S, left
        self._applied = policy

    async def _room_for_backlogs(self, state: State) -> list[list[RunId]]:
        """Plan to archive the finished calls of a namespace whose backlog has filled its budget.

        A finished call is ten times as large as a packed one, so draining would soon get it held.
        """
        with_backlog = dict.fromkeys(form.run.namespace for form in state.backlog.forms.values())
        full = {name: list[Run]() for name in with_backlog if self.is_full(name)}
        async for names in in_slices(list(state.over) if full else (), size=limits.RUNS_PER_TURN):
            for run in (state.runs[name] for name in names if name in state.over):
                if run.is_detached and run.namespace in full and family_of(state, run.id):
                    full[run.namespace].append(run)
        planned, busy = list[list[RunId]](), self.writer.in_use() if full else ()
        for namespace, calls in full.items():
            is_held = storage_key(namespace) in state.pauses
            free = [run for run in calls if run.id not in busy]
            planned += batches(state, free, now_ms=self.now_ms(), may_wait=True, is_urgent=is_held)
        return planned

    async def _plan(self, state: State, *, may_wait: bool) -> list[list[RunId]]:
        now_ms, due = self.now_ms(), list[Run]()
        first = next((state.runs[name] for name in state.over), None)
        least_ms = _least_old_ms(state)
        late_ms = now_ms - (_late_ms(least_ms) if may_wait else least_ms)
        if first is None or not (first.ended_ms <= late_ms or _is_a_batch(*_excess(state))):
            return []
        for run in due_runs(state, now_ms=now_ms):
            if run is None:
                await next_turn()
            else:
                due.append(run)
        busy = self.writer.in_use()
        free = [run for run in due if run.id not in busy]
        return batches(state, free, now_ms=now_ms, may_wait=may_wait)


# --- retention ------------------------------------------------------------------------------------


def expired_files(state: State, *, now_ms: int) -> Iterator[ExpireFiles]:
    """Those that are older than their pipeline's `keep_ms`, or else their namespace's or the cluster's."""
    for segment in state.segments.values() if now_ms >= state.retention.grace_until_ms else ():
        due: defaultdict[bool, list[str]] = defaultdict(list)
        for name, files in segment.files.items():
            own = state.pipeline_retention.get(qualified(segment.namespace, name))
            keep_ms = (own and own.keep_ms) or ages_in(state, segment.namespace).keep_ms
            if files.ended_ms + keep_ms <= now_ms:
                due[keep_ms == limits.FINISHED_KEEP_MS].append(name)
        for is_default, names in due.items():
            yield ExpireFiles(
                segment=segment.digest, pipelines=tuple(names), spares_cache=is_default
            )


@dataclass
class Limits:
    """The retention at one moment, with what the runs in memory use of it. `exceeding` is for a thread."""

    policy: Retention
    ages: dict[str, int]  # of the namespaces that have their own
    rules: list[PipelineRetention]
    segments: list[Segment]
    now_ms: int
    counts: Counts
    longer: dict[str, None]  # the pipelines that keep their runs longer
    held: Counts  # of their runs
    by_pipeline: Counter[str] = field(default_factory=Counter)

    @classmethod
    def of(cls, state: State, *, now_ms: int) -> Limits:
        """Takes all that it needs from the state."""
        rules, segments = list(state.pipeline_retention.values()), list(state.segments.values())
        names = (name for name in state.namespace_retention if has_own_ages(state, name))
        ages = {name: ages_in(state, name).record_ms for name in names}
        counts, longer = Counts.of(state), kept_longer(state)
        found = cls(state.retention, ages, rules, segments, now_ms, counts, longer, counts.halves())
        for name in state.over if longer and counts.caps else ():
            if pipeline_of(run := state.runs[name]) in longer:
                found.held.add(run.namespace, jobs=jobs_in(state, name))
        if any(own.runs_max for own in rules):
            found.by_pipeline.update(pipeline_of(state.runs[name]) for name in state.over)
        return found

    def exceeding(self, found: Index) -> dict[Family, str]:
        """The archived runs to delete, each with its limit."""
        families = {}
        for namespace in self.counts.caps:
            others = []
            for one in found.families(index.inside(namespace)):
                is_longer = qualified(namespace, one.group) in self.longer
                if is_longer and not self.held.add(namespace, jobs=one.jobs):
                    self.counts.add(namespace, jobs=one.jobs)
                else:
                    others.append(one)
            for one in others:
                if limit := self.counts.add(namespace, jobs=one.jobs):
                    families[one] = limit
        for own in self.rules:
            families.update(self._of_pipeline(found, own))
        for segment in self.segments:
            limit, keep_ms = self.age_of(segment)
            if self._is_due(segment.first_ms, segment.last_ms, keep_ms=keep_ms):
                names = [plain(own.name) for own in self._with_ages(segment)]
                rest = Where(f"pipeline NOT IN ({', '.join('?' * len(names))})", tuple(names))
                where = index.of_segment(segment.digest) & rest
                old = self._too_old(found.families(where), keep_ms=keep_ms)
                families.update(dict.fromkeys(old, limit))
        return families

    def age_of(self, segment: Segment) -> tuple[str, int]:
        """The age limit of its namespace, and the value of that."""
        own = self.ages.get(segment.namespace)
        return ("cluster.age", self.policy.record_ms) if own is None else ("namespace.age", own)

    def are_all_old(self, segment: Segment) -> bool:
        """Whether it can go without being read, as a lost one has to."""
        keep_ms = max([self.age_of(segment)[1], *(own.keep_ms for own in self._with_ages(segment))])
        return self._is_due(segment.last_ms, segment.last_ms, keep_ms=keep_ms)

    def _with_ages(self, segment: Segment) -> Iterator[PipelineRetention]:
        rules = (own for own in self.rules if own.keep_ms)
        return (own for own in rules if namespace_of(own.name) == segment.namespace)

    def _is_due(self, first_ms: int, last_ms: int, *, keep_ms: int) -> bool:
        """Runs of one segment wait a little for each other, or it would be rewritten for each."""
        until_ms, slack_ms = self.now_ms - keep_ms, min(limits.HISTORY_SLACK_MS, keep_ms // 10)
        is_old = last_ms <= until_ms or first_ms <= until_ms - slack_ms
        return is_old and self.now_ms >= self.policy.grace_until_ms

    def _too_old(self, families: list[Family], *, keep_ms: int) -> list[Family]:
        """Of one segment, the last to end first."""
        ends = [one.ended_ms for one in families]
        is_due = bool(ends) and self._is_due(ends[-1], ends[0], keep_ms=keep_ms)
        return [one for one in families if is_due and one.ended_ms <= self.now_ms - keep_ms]

    def _of_pipeline(self, found: Index, own: PipelineRetention) -> Iterator[tuple[Family, str]]:
        where = index.inside(namespace_of(own.name)) & Where("pipeline = ?", (plain(own.name),))
        if own.runs_max:
            room = max(0, own.runs_max - self.by_pipeline[own.name])
            yield from ((one, "pipeline.runs") for one in found.families(where)[room:])
        if own.completed_ms:
            name, until_ms = plain(own.name), self.now_ms - own.completed_ms
            for digest in found.oldest_successes(namespace_of(own.name), name, until_ms=until_ms):
                successes = found.families(index.successes_in(digest, name))
                old = self._too_old(successes, keep_ms=own.completed_ms)
                yield from ((family, "pipeline.age") for family in old)
        for segment in self.segments if own.keep_ms else ():
            is_own = segment.namespace == namespace_of(own.name)
            if is_own and self._is_due(segment.first_ms, segment.first_ms, keep_ms=own.keep_ms):
                named = index.of_segment(segment.digest) & Where("+pipeline = ?", where.values[1:])
                old = self._too_old(found.families(named), keep_ms=own.keep_ms)
                yield from ((one, "pipeline.age") for one in old)


class _Deletion(NamedTuple):
    segment: Segment
    roots: set[RunId] | None  # None: all
    cuts: tuple[HistoryCut, ...]


def _deletion(segment: Segment, families: dict[Family, str]) -> _Deletion:
    each = (
        of_run(limit, group=one.group, name=name, ended_ms=ended_ms)
        for one, limit in families.items()
        for name, ended_ms in one.members()
    )
    is_whole = sum(one.runs for one in families) == segment.runs
    roots = None if is_whole else {one.root for one in families}
    return _Deletion(segment, roots, reduce(with_cut, each, tuple[HistoryCut, ...]()))


@dataclass
class ArchiveRetention(LeaderService):
    """Proposes what deletes archived runs, files and results. `RetentionEnforcer` applies sizes."""

    writer: SegmentWriter
    now_ms: Callable[[], int]
    period_s = 1.0
    _next_s = 0.0
    _applied: object = None

    async def tick(self) -> None:
        """Look after each change of the policy, and otherwise rarely. Give up if it changes meanwhile."""
        state, now_s = self.term.state, asyncio.get_running_loop().time()
        if not state.segments or (self._applied == policy_of(state) and now_s < self._next_s):
            return
        policy = policy_of(state)
        for command in list(expired_files(state, now_ms=self.now_ms())):
            if policy == policy_of(state):
                await self.writer.commit(command)
        copies = (one.archived for one in state.results.values() if one.archived)
        if any(one.expires_ms < self.now_ms() for one in copies):
            await self.writer.commit(ExpireResults())
        failure = None
        for segment, roots, cuts in await self._plan(state):
            try:
                if policy == policy_of(state):
                    await self.writer.delete(segment, roots, cuts=cuts)
            except TitanError as error:  # one lost segment must not keep the others
                failure = error
        self._applied, self._next_s = policy, now_s + 6 * limits.HISTORY_CHECK_S
        if failure is not None:
            raise failure

    async def _plan(self, state: State) -> list[_Deletion]:
        """Whole segments come first: deleting them needs no disk space."""
        await self.writer.store.catch_up(None)
        now = Limits.of(state, now_ms=self.now_ms())
        seen = await self.writer.store.ask(now.exceeding, namespace=None, empty=dict[Family, str]())
        found: defaultdict[Digest, dict[Family, str]] = defaultdict(dict)
        for family, limit in seen.value.items():
            found[family.segment][family] = limit
        planned = {digest: _deletion(seen.segments[digest], each) for digest, each in found.items()}
        for one in filter(now.are_all_old, now.segments):
            planned[one.digest] = _Deletion(one, None, (of_segment(now.age_of(one)[0], one),))
        return sorted(planned.values(), key=lambda one: (bool(one.roots), one.segment.first_ms))
