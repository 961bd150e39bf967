"""Jobs with persistent volumes in the planner.

Each worker has implicit capability tags, and such a job requires one of them. Filters, reservations and
preemption then treat it like any job that only some workers can run.
"""

from __future__ import annotations

import bisect
import heapq
from collections.abc import Hashable, Iterator
from typing import Final

from titan.fsm.inputs.held_tasks import inherits_old_records, suits_old_worker, traits_with_records
from titan.fsm.kernel.events import VolumeChanged
from titan.fsm.rules.worker_policies import is_old
from titan.fsm.sharing.keyed_objects import only_worker
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Demand, Job, Run, State, Worker
from titan.fsm.volumes.placement import keys_of, may_host, obstacle, worker_for
from titan.ids import JobId, RunId, WorkerId
from titan.limits import VOLUME_WAITERS_QUEUED_MAX
from titan.sched.hold import JobKey
from titan.sched.ready.intake import Intake
from titan.sched.ready.priority_line import ReadyJob
from titan.sched.ready.turns import flow_of

# Only tasks with old records require these tags, and no worker has the second.
OLD_RELEASE: Final = "the previous release"
OLD_EDITIONS: Final = "editions 1 and 2"
_ANY_HOST: Final = "room for new volumes"
_HOME: Final = "the volumes of "


def tags_of(worker: Worker) -> tuple[str, ...]:
    """The worker's capabilities, with the implicit ones."""
    tags = worker.capabilities
    if is_old(worker):
        tags = (*tags, OLD_RELEASE)
    if not worker.has_volumes:
        return tags
    return (*tags, _HOME + worker.id, *([_ANY_HOST] if may_host(worker) else []))


def own_demand(state: State, run: Run, job: Job) -> Demand:
    """Return the job's demand apart from its volumes. A held task needs a worker that can replay it."""
    if job.features & Feature.OBJECT and (home := only_worker(state, run, job)):
        return Demand((*job.demand.requirement, _HOME + home), job.demand.resources)
    if not inherits_old_records(state, run, job):
        return job.demand
    tag = OLD_RELEASE if suits_old_worker(run, job) else OLD_EDITIONS
    return Demand((*job.demand.requirement, tag), job.demand.resources)


def homes_of(demand: Demand) -> list[WorkerId]:
    """Return the workers to which volumes tie the demand."""
    return [
        WorkerId(tag.removeprefix(_HOME)) for tag in demand.requirement if tag.startswith(_HOME)
    ]


def is_tied(demand: Demand) -> bool:
    """Whether no further worker could meet the demand."""
    return bool(homes_of(demand))


class _Line:
    """Ready jobs that differ only in their order: if the first cannot start, neither can the others."""

    def __init__(self, kind: Hashable, volumes: list[str]) -> None:
        self.kind, self.volumes = kind, volumes
        self.size = 0
        self.front: list[ReadyJob] = []  # the first few, in order
        self.rest: list[ReadyJob] = []  # a heap, with entries of jobs that have left


class VolumeJobs:
    """The ready jobs that name each volume, to be looked at again when it or a worker changes.

    Only the front of each line is queued or looked at, so a handover costs the same however many wait.
    """

    def __init__(self, state: State, intake: Intake) -> None:
        self._state = state
        self._intake = intake
        self._lines: dict[Hashable, _Line] = {}
        self._by_volume: dict[str, dict[_Line, None]] = {}
        self.waiting: dict[JobKey, tuple[ReadyJob, _Line]] = {}

    def demand_of(self, run: Run, job: Job) -> Demand | None:
        """What the job is queued with; None while it waits for a volume."""
        if obstacle(self._state, run, job) is not None:
            return None
        home = worker_for(self._state, run, job)
        tag = _HOME + home if home else _ANY_HOST
        own = own_demand(self._state, run, job)
        return Demand((*own.requirement, tag), own.resources)

    def join(self, run: Run, job: Job, entry: ReadyJob) -> Demand | None:
        """Let a ready job stand in its line. Returns its `demand_of` if it is at the front."""
        volumes = keys_of(run, job)
        # A port or a rate limit may keep back one job alone.
        alone = job.seq if job.id in run.services or job.features & Feature.RATED else None
        demand = own_demand(self._state, run, job)
        traits = traits_with_records(self._state, run, job)
        kind = (*volumes, demand, flow_of(self._state, run), traits, alone)
        known = self.waiting.get((run.id, job.id))
        if known is None or known[0] != entry or known[1].kind != kind:
            self.leave(run.id, job.id)
            self._add(self._lines.get(kind) or self._open(kind, volumes), entry)
        return None if self.ahead_of(run.id, job.id) else self.demand_of(run, job)

    def leave(self, run: RunId, job: JobId) -> None:
        """The job does not wait any more, if it did. The next one moves up."""
        if (known := self.waiting.pop((run, job), None)) is None:
            return
        entry, line = known
        line.size -= 1
        if entry in line.front:
            line.front.remove(entry)
        while line.rest and len(line.front) < VOLUME_WAITERS_QUEUED_MAX:
            if self._is_live(first := heapq.heappop(line.rest)):
                line.front.append(first)
                self._look_at(first)
        if len(line.rest) > 2 * line.size:
            line.rest = sorted(filter(self._is_live, line.rest))
        if not line.size:
            self._close(line)

    def ahead_of(self, run: RunId, job: JobId) -> ReadyJob | None:
        """The first of the job's line, if the job itself is not at the front."""
        known = self.waiting.get((run, job))
        return None if known is None or known[0] in known[1].front else known[1].front[0]

    def firsts(self) -> Iterator[ReadyJob]:
        """The first job of each line."""
        return (line.front[0] for line in self._lines.values() if line.front)

    def on_volume(self, event: VolumeChanged) -> None:
        """Look at the jobs of one volume again."""
        for line in self._by_volume.get(event.name, ()):
            self._look_at(*line.front)

    def wake_all(self) -> None:
        """Look at all of them again."""
        for line in self._lines.values():
            self._look_at(*line.front)

    def _add(self, line: _Line, entry: ReadyJob) -> None:
        self.waiting[entry.run, entry.job] = (entry, line)
        line.size += 1
        bisect.insort(line.front, entry)
        if len(line.front) > VOLUME_WAITERS_QUEUED_MAX:
            heapq.heappush(line.rest, last := line.front.pop())
            if last is not entry:
                self._look_at(last)  # it leaves the queue

    def _is_live(self, entry: ReadyJob) -> bool:
        known = self.waiting.get((entry.run, entry.job))
        return known is not None and known[0] is entry

    def _look_at(self, *entries: ReadyJob) -> None:
        for entry in entries:
            self._intake.add(entry.run, (entry.job,))

    def _open(self, kind: Hashable, volumes: list[str]) -> _Line:
        line = self._lines[kind] = _Line(kind, volumes)
        for key in volumes:
            self._by_volume.setdefault(key, {})[line] = None
        return line

    def _close(self, line: _Line) -> None:
        del self._lines[line.kind]
        for key in line.volumes:
            del self._by_volume[key][line]
            if not self._by_volume[key]:
                del self._by_volume[key]
