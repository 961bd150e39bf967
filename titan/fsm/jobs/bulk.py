"""Jobs that end alike or are reopened alike, counted and told together: a hundred thousand at a time.

Part of the life of jobs (`lifecycle.py`); like it, this carries out what others decide.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from titan.api.states import JobState
from titan.fsm.budgets import debits
from titan.fsm.channels import telling
from titan.fsm.expressions.filling import carry_failures
from titan.fsm.files import artifacts, checkpoints
from titan.fsm.graph import dependents
from titan.fsm.inputs import progress
from titan.fsm.jobs import dead_letters
from titan.fsm.kernel.events import JobChanged, JobReady, JobsChanged, JobsReady, JobWithdrawn
from titan.fsm.kernel.handlers import Turn
from titan.fsm.results import tolerance
from titan.fsm.rules.retry_policy import new_service
from titan.fsm.sharing import claims, object_lines
from titan.fsm.state.model import Job, Run, is_ready
from titan.fsm.tasks import steps
from titan.ids import JobId
from titan.spec.version_gates import Since


class BulkEnd:
    """Jobs that end alike, found one by one along edges or in a list, counted and told together.

    None may be settled before; any may be ready, held or running. The caller sees to the children.
    """

    __slots__ = ("_left", "_names", "_now_ms", "_reason", "_run", "_to", "_turn", "_withdrawn")

    def __init__(self, turn: Turn, run: Run, *, to: JobState, reason: str) -> None:
        self._turn = turn
        self._run = run
        self._to = to
        self._reason = reason
        self._now_ms = turn.at.now_ms
        self._names: list[JobId] = []
        self._withdrawn: list[JobId] = []
        self._left: dict[JobState, int] = {}

    def __len__(self) -> int:
        return len(self._names)

    def add(self, job: Job) -> None:
        """End the job. Its attempt, if it had one, has been revoked."""
        assert not job.live
        old = job.state
        if is_ready(job):
            self._withdrawn.append(job.id)
        if old is JobState.WAITING:
            telling.gate_left(self._turn, self._run, job)
        self._left[old] = self._left.get(old, 0) + 1
        self._names.append(job.id)
        job.state = self._to
        job.reason = self._reason
        job.ended_ms = self._now_ms
        job.queue_due_ms = job.not_before_ms = 0
        if self._turn.state.key_claims:
            claims.release(self._turn, self._run.id, job.id)
        if self._turn.state.checkpoints:
            checkpoints.job_is_over(self._turn, self._run, job, to=self._to)
        if job.unpaid:
            debits.job_ended(self._run, job)
        if job.id in self._run.budget_gates:
            now_ms = self._turn.at.now_ms
            debits.gate_is_gone(self._turn.state, self._run, job.id, now_ms=now_ms)

    def done(self) -> None:
        """Count and tell."""
        if not self._names:
            return
        _recount(self._run, left=self._left, to=self._to)
        if len(self._names) <= EVENTS_EACH_MAX:  # beyond, the event about all of them says it too
            events = [JobWithdrawn(self._run.id, name) for name in self._withdrawn]
            self._turn.events.extend(events)
        tell_changed(self._turn, self._run, self._names, to=self._to)


class BulkReopen:
    """Ended jobs that become PENDING again, as if they had never run, but with their history."""

    __slots__ = ("_left", "_names", "_run", "_turn")

    def __init__(self, turn: Turn, run: Run) -> None:
        self._turn = turn
        self._run = run
        self._names: list[JobId] = []
        self._left: dict[JobState, int] = {}

    def __len__(self) -> int:
        return len(self._names)

    def add(self, job: Job, *, waiting_for: int, keeps_result: bool = False) -> None:
        """Reopen the job. It is not yet unblocked. `keeps_result`: it is to make the same one again."""
        self._left[job.state] = self._left.get(job.state, 0) + 1
        self._names.append(job.id)
        if job.state is JobState.DEAD:
            dead_letters.leave(self._turn.state, self._run, job)
        if self._run.tolerated or self._run.partial or self._run.stopped:
            tolerance.forget(self._run, job)
        if keeps_result:
            job.earlier_failures += job.retries_used  # `job.attempt` stays what it was
        else:
            self._forget_result(job)
        self._run.marks.pop(job.id, None)
        self._run.kept.pop(job.id, None)
        job.state = JobState.PENDING
        job.waiting_for = waiting_for
        job.retries_used = 0
        job.exit_code = None
        job.call = None
        job.reason = ""
        job.upstream_failed = False
        job.started_ms = job.ended_ms = 0
        services = self._run.services
        if job.id in services:
            services[job.id] = new_service(job, of=services[job.id].of)
        if self._turn.state.checkpoints:
            checkpoints.job_runs_again(self._turn.state, self._run, job)
        if self._turn.state.version >= Since.REOPENED_RUNS:
            self._run.reopened[job.id] = self._turn.at.now_ms
        if self._turn.state.steps:
            steps.job_runs_again(self._turn.state, self._run, job)
        if job.unpaid:
            now_ms = self._turn.at.now_ms
            debits.job_reopened(self._turn.state, self._run, job, now_ms=now_ms)

    def _forget_result(self, job: Job) -> None:
        carry_failures(self._run, job)
        if self._turn.state.version >= Since.INPUT_IDENTITY:
            progress.job_is_reopened(self._turn, self._run, job)
        job.output = job.output_notes = b""
        if self._turn.state.artifacts:
            artifacts.drop_outputs(self._turn, self._run.id, job.id)

    def done(self) -> None:
        """Count and tell."""
        if self._names:
            _recount(self._run, left=self._left, to=JobState.PENDING)
            tell_changed(self._turn, self._run, self._names, to=JobState.PENDING)


def _recount(run: Run, *, left: Mapping[JobState, int], to: JobState) -> None:
    counts = run.counts
    for old, many in left.items():
        counts[old] -= many
        if not counts[old]:
            del counts[old]
    counts[to] = counts.get(to, 0) + sum(left.values())


EVENTS_EACH_MAX: Final = 256  # more jobs than this share one event


def tell_ready(turn: Turn, run: Run, names: Sequence[JobId]) -> None:
    """These jobs may be assigned now."""
    if len(names) > EVENTS_EACH_MAX:
        turn.events.append(JobsReady(run.id, tuple(names)))
    else:
        turn.events.extend([JobReady(run.id, name) for name in names])


def tell_changed(turn: Turn, run: Run, names: Sequence[JobId], *, to: JobState) -> None:
    """These jobs are in this state now."""
    if run.id in turn.state.dependents and to.is_over:
        dependents.jobs_ended(turn, run.id, names)
    if turn.state.object_turns and to.is_over:
        object_lines.leave(turn, run.id, names)
    if len(names) > EVENTS_EACH_MAX:
        turn.events.append(JobsChanged(run.id, to, tuple(names)))
    else:
        turn.events.extend([JobChanged(run.id, name, to) for name in names])
