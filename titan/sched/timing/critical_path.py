"""Critical path first: within a run and a priority, the job with the longest remaining path goes first.

This is list scheduling by bottom level, with durations from earlier runs (`profiles.py`). A run is ranked
once, when its first job is queued. A run without history is not ranked and keeps the order of submission,
except that a transient job takes its consumer's place, so that few results are held at a time.
"""

from __future__ import annotations

from collections import deque

from titan import limits
from titan.api.states import JobState, RunState
from titan.fsm.kernel.events import RunChanged
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State, is_ready
from titan.ids import JobId, RunId
from titan.sched.ready.intake import Intake
from titan.sched.timing.profiles import Profile, Steps, longest_paths, origin_of, profile_of


class _Ranking:
    """The remaining paths of one run's jobs."""

    def __init__(self, run: Run, profile: Profile) -> None:
        self.place = next(iter(run.jobs.values())).seq  # runs keep their order among each other
        self.paths: dict[JobId, int] = {}
        self._run = run
        self._profile = profile
        self._took: dict[JobId, int | None] = {}

    def took_ms(self, job: Job) -> int | None:
        """How long the job took in earlier runs."""
        if job.id not in self._took:
            self._took[job.id] = self._profile.took.of(job)
        return self._took[job.id]

    def path_ms(self, job: Job, below_ms: int) -> int:
        """The path from the job's start, given the longest one among the children it has so far."""
        profile, own_ms = self._profile, self._profile.weight_ms(self.took_ms(job))
        if (origin := origin_of(self._run, job)) is not None:
            below_ms = profile.after.of(job) or 0
            if origin not in self._run.foreach:  # the task that added it usually waits for it
                below_ms += profile.after.of(self._run.jobs[origin]) or 0
        return max(own_ms + below_ms, profile.spawned.get(job.id, 0))

    def of(self, job: Job) -> int:
        """The job's path, also when it has joined the run since the ranking."""
        if job.id not in self.paths:
            below_ms = max([self.paths.get(child, 0) for child in job.children], default=0)
            self.paths[job.id] = self.path_ms(job, below_ms)
        return self.paths[job.id]


def _starts_unranked(run: Run, job: Job) -> bool:
    """Ranking a very large run takes seconds. Its first jobs keep the workers busy meanwhile."""
    is_first = job.seq - next(iter(run.jobs.values())).seq < limits.INTAKE_PER_PLAN_MAX
    return is_first and len(run.jobs) > limits.PATH_AWAITED_JOBS_MAX


def _place_of(run: Run, job: Job) -> int:
    """A consumer that was added later, perhaps behind other runs, does not hold the job back."""
    for _ in range(limits.TRANSIENT_ORDER_DEPTH_MAX):
        if not (job.features & Feature.TRANSIENT and job.children):
            break
        child = run.jobs[job.children[0]]
        if not 0 < child.seq - job.seq < len(run.jobs):
            break
        job = child
    return job.seq


class CriticalPaths:
    """The rankings of all live runs. Each plan spends a bounded number of steps on new ones."""

    def __init__(self, state: State, intake: Intake) -> None:
        self._state = state
        self._intake = intake
        self._ended: dict[str, dict[str, deque[RunId]]] = {}  # by pipeline and namespace
        self._rankings: dict[RunId, _Ranking | None] = {}  # None: it has none, or none yet
        # By pipeline and namespace, with the runs that they were read from: a burst of runs shares one.
        self._profiles: dict[tuple[str, str], tuple[list[tuple[RunId, int]], Profile | None]] = {}
        self.pending: dict[RunId, Steps[None]] = {}
        self._steps_left = limits.PATH_STEPS_PER_PLAN_MAX

    def order_of(self, run: Run, job: Job) -> tuple[int, int] | None:
        """Return `ReadyJob.place` and `.path`; None if the job comes back once its run is ranked."""
        if run.id not in self._rankings:
            if len(run.jobs) == 1 or run.name not in self._ended:
                return _place_of(run, job), 0
            self._begin(run)
        ranking = self._rankings[run.id]
        if ranking is not None:
            return ranking.place, -ranking.of(job)
        if run.id in self.pending and not _starts_unranked(run, job):
            return None
        return _place_of(run, job), 0

    def expected_ms(self, run: Run, job: Job) -> int | None:
        """How long the job took in earlier runs; None when that is not known."""
        ranking = self._rankings.get(run.id)
        return None if ranking is None else ranking.took_ms(job)

    def has_history(self, name: str) -> bool:
        """Whether a new run of that name may be ranked, in any namespace."""
        return name in self._ended

    def share(self, real: CriticalPaths) -> None:
        """Use the real rankings in a rehearsal, which queues no job and ranks nothing."""
        self._rankings = real._rankings

    def advance(self) -> None:
        """A plan begins: go on with the runs that were too large to rank at once."""
        self._steps_left = limits.PATH_STEPS_PER_PLAN_MAX
        while self.pending and self._steps_left:
            first = next(iter(self.pending))
            if self._work_on(first) and (run := self._state.runs.get(first)) is not None:
                self._intake.add(first, self._ready_in_order(run))

    def on_run(self, event: RunChanged) -> None:
        """A run that has ended becomes history."""
        if not event.over:
            return
        self._rankings.pop(event.run, None)
        self.pending.pop(event.run, None)
        if (run := self._state.runs.get(event.run)) is None:
            return
        if run.ended_ms:
            self.remember(run)
        else:  # reopened by the same entry
            self._intake.add(run.id, list(run.jobs))

    def remember(self, run: Run) -> None:
        """Use a run that has ended to rank later runs of its pipeline."""
        is_brief = run.ended_ms - run.started_ms < limits.PATH_LONGEST_JOB_MS_MIN
        if len(run.jobs) == 1 or is_brief or JobState.COMPLETED not in run.counts:
            return
        self._profiles.pop((run.name, run.namespace), None)
        by_namespace = self._ended[run.name] = self._ended.pop(run.name, {})
        ended = by_namespace.setdefault(run.namespace, deque(maxlen=limits.USUAL_RUNS))
        if run.id not in ended:
            ended.append(run.id)
        if len(self._ended) > limits.DURATIONS_REMEMBERED_MAX:
            del self._ended[next(iter(self._ended))]

    def _earlier(self, run: Run) -> list[Run]:
        """The last runs that ended before this one began, oldest first; completed ones are preferred."""
        known = map(self._state.runs.get, self._ended[run.name].get(run.namespace, ()))
        found = [one for one in known if one is not None and 0 < one.ended_ms <= run.created_ms]
        found.sort(key=lambda one: (one.state is RunState.COMPLETED, one.ended_ms))
        return sorted(found[-limits.PATH_RUNS_MAX :], key=lambda one: one.ended_ms)

    def _begin(self, run: Run) -> None:
        self._rankings[run.id] = None
        if earlier := self._earlier(run):
            self.pending[run.id] = self._rank(run, earlier)
            self._work_on(run.id)

    def _rank(self, run: Run, earlier: list[Run]) -> Steps[None]:
        key, source = (run.name, run.namespace), [(one.id, one.ended_ms) for one in earlier]
        known, profile = self._profiles.pop(key, (None, None))
        if known != source:
            profile = yield from profile_of(earlier)
        self._profiles[key] = source, profile
        if len(self._profiles) > limits.PATH_PROFILES_MAX:
            del self._profiles[next(iter(self._profiles))]
        if profile is not None:
            ranking = _Ranking(run, profile)
            ranking.paths = yield from longest_paths(run, ranking.path_ms)
            self._rankings[run.id] = ranking

    def _work_on(self, run: RunId) -> bool:
        """Spend the remaining steps on the run; return whether it is done."""
        steps = self.pending[run]
        while self._steps_left:
            self._steps_left -= 1
            if next(steps, False) is False:
                del self.pending[run]
                return True
        return False

    def _ready_in_order(self, run: Run) -> list[JobId]:
        """The intake places what it has seen at once, so it has to see the longest paths first."""
        ready = [job.id for job in run.jobs.values() if not job.waiting_for and is_ready(job)]
        if (ranking := self._rankings[run.id]) is not None:
            ready.sort(key=lambda name: ranking.paths.get(name, 0), reverse=True)
        return ready
