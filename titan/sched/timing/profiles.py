"""What earlier runs of a pipeline say about its jobs: how long each takes, and how much follows it.

Everything is read from retained runs, so a new leader knows what the old one did. Runs can be large:
the functions here are generators that yield once per job, and `critical_path.py` advances them in slices.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Generator, Iterable
from typing import TypeVar

import msgspec

from titan.api.states import JobState
from titan.fsm.rules.job_kinds import asks_for_worker
from titan.fsm.state.model import Job, Run
from titan.ids import JobId
from titan.limits import PATH_GAIN_US_MIN, PATH_JOB_MS_MIN, PATH_LONGEST_JOB_MS_MIN
from titan.sched.timing.durations import kind_of
from titan.spec.conditions import ITEM
from titan.spec.model import Call
from titan.spec.version_gates import Since

_Result = TypeVar("_Result")
Steps = Generator[None, None, _Result]
_Key = str | bytes  # a job id, or what the job was given


class _Given(msgspec.Struct, gc=False):
    call: Call | None = None
    env: dict[str, str] = {}
    instance_of: str = ""


_decode = msgspec.msgpack.Decoder(_Given).decode
_encode = msgspec.msgpack.Encoder().encode


def _digest(*parts: object) -> bytes:
    return hashlib.blake2b(_encode(parts), digest_size=12).digest()


def _content(job: Job) -> bytes:
    """Identify an instance by its item and a call by its arguments: their ids shift with the list."""
    given = _decode(job.spec)
    if given.instance_of:
        return _digest(given.instance_of, given.env.get(ITEM))
    call = given.call
    return b"" if call is None else _digest(call.module, call.name, call.args, call.blobs)


def origin_of(run: Run, job: Job) -> JobId | None:
    """The foreach job or the task that created the job; None for a declared job."""
    if run.foreach:
        owner, _, place = job.id.rpartition(".")
        if owner in run.foreach and place.isdigit():
            return JobId(owner)
    return None if job.added is None else job.added.by


def measured_ms(run: Run, job: Job) -> int | None:
    """How long the job took; None if it did not complete, or came from the cache."""
    if job.id in run.foreach or job.id in run.services:
        return 0
    if job.state is not JobState.COMPLETED or not job.started_ms:
        return None
    if not asks_for_worker(job):  # a gate or a sub-run
        return job.ended_ms - job.started_ms
    if not job.history:
        return None
    last = job.history[-1]
    return (
        last.duration_ms
        if run.rules >= Since.ATTEMPT_DURATIONS
        else last.ended_ms - last.assigned_ms
    )


class Averages:
    """One number per job of earlier runs, found by what a job is given, by its id, or by similar ids."""

    def __init__(self) -> None:
        self._by_key: dict[_Key, int] = {}
        self._by_kind: dict[str, int] = {}

    def add_run(self, samples: Iterable[tuple[Job, int | None]]) -> Steps[None]:
        """Blend in a run that is newer than the others: it weighs as much as all of them."""
        own: dict[_Key, int | None] = {}
        totals: dict[str, int] = {}
        counts: dict[str, int] = {}
        for job, value in samples:
            yield
            if value is None:
                continue
            own[job.id] = value
            if content := _content(job):
                own[content] = None if content in own else value  # only its inputs differ
            kind = kind_of(job.id)
            totals[kind], counts[kind] = totals.get(kind, 0) + value, counts.get(kind, 0) + 1
        for key, value in own.items():
            yield
            if value is not None:
                self._by_key[key] = (self._by_key.get(key, value) + value) // 2
        for kind, total in totals.items():
            yield
            mean = total // counts[kind]
            self._by_kind[kind] = (self._by_kind.get(kind, mean) + mean) // 2

    def of(self, job: Job) -> int | None:
        """The number of the job that is most like this one; None if none is."""
        found = self._by_key.get(_content(job))
        if found is None:
            found = self._by_key.get(job.id)
        return self._by_kind.get(kind_of(job.id)) if found is None else found


class Profile:
    """The history of one pipeline."""

    def __init__(self, *, usual_ms: int) -> None:
        self.usual_ms = usual_ms  # assumed for a job that is like no earlier one
        self.took = Averages()
        self.after = Averages()  # the longest path below a job
        self.spawned: dict[JobId, int] = {}  # the longest path from a job that this one created

    def weight_ms(self, took_ms: int | None) -> int:
        """What a job adds to a path. Very short jobs weigh the same, so noise does not reorder them."""
        return max(self.usual_ms if took_ms is None else took_ms, PATH_JOB_MS_MIN)


def profile_of(earlier: list[Run]) -> Steps[Profile | None]:
    """Build the profile from runs, oldest first. None when their jobs are too short for order to matter."""
    long_ms = total_ms = count = 0
    for run in earlier:
        for job in list(run.jobs.values()):
            yield
            if (took_ms := measured_ms(run, job)) is not None:
                long_ms += took_ms if took_ms >= PATH_LONGEST_JOB_MS_MIN else 0
                total_ms += took_ms
                count += 1
    if long_ms * 1000 <= count * PATH_GAIN_US_MIN:  # the gain is at most the long jobs' time
        return None
    profile = Profile(usual_ms=total_ms // count)
    for run in earlier:
        jobs = list(run.jobs.values())
        yield from profile.took.add_run((job, measured_ms(run, job)) for job in jobs)
    grown = [run for run in reversed(earlier) if run.foreach or run.is_grown]
    if grown:
        yield from _learn_growth(profile, max(grown, key=lambda run: len(run.jobs)))
    return profile


def _learn_growth(profile: Profile, run: Run) -> Steps[None]:
    """A new run does not show its instances and added jobs yet, so their paths come from this one."""
    weights: dict[JobId, int] = {}

    def path_ms(job: Job, below_ms: int) -> int:
        weights[job.id] = profile.weight_ms(profile.took.of(job))
        return weights[job.id] + below_ms

    paths = yield from longest_paths(run, path_ms)
    jobs = [run.jobs[name] for name in paths if name in run.jobs]
    yield from profile.after.add_run((job, paths[job.id] - weights[job.id]) for job in jobs)
    for job in jobs:  # the youngest first, so that a task hands on what its children added
        yield
        if (origin := origin_of(run, job)) is not None:
            spawned = profile.spawned
            spawned[origin] = max(spawned.get(origin, 0), paths[job.id], spawned.get(job.id, 0))


def longest_paths(run: Run, path_ms: Callable[[Job, int], int]) -> Steps[dict[JobId, int]]:
    """Return each job's `path_ms`, which is given the longest path among the job's children.

    The graph may change between two steps; the result is then an estimate.
    """
    paths: dict[JobId, int] = {}
    opened: dict[JobId, None] = {}
    stack = list(run.jobs)
    while stack:
        yield
        name = stack.pop()
        job = run.jobs.get(name)
        if job is None or name in paths:
            continue
        unknown = [child for child in job.children if child not in paths]
        if unknown and name not in opened:
            opened[name] = None
            stack += [name, *unknown]
        else:
            below_ms = max([paths.get(child, 0) for child in job.children], default=0)
            paths[name] = path_ms(job, below_ms)
    return paths
