"""Reruns a job that has ended, with the descendants that used it. History is kept.

`RetryJob` of a job that went well runs that one alone, and what ended because of it, unless a table's
producer depends on it. Everything else takes all descendants along: those that completed, and those that
run now, which start over.

A job is reopened only once every candidate above it is decided, so each is decided from states alone:
parents that were reopened are PENDING by then. It may take several entries (`graph/propagation.py`).
"""

from __future__ import annotations

from typing import Final

from titan.api.runs import RetryJob
from titan.api.states import JobState
from titan.fsm.dates.superseded import leads_to_table, why_closed
from titan.fsm.graph import marks, propagation, revisions, subrun_links
from titan.fsm.inputs import progress, sources
from titan.fsm.inputs.steps_below import why_other_arguments, why_repeats_steps
from titan.fsm.jobs import attempts, foreach, lifecycle
from titan.fsm.jobs.bulk import BulkReopen
from titan.fsm.kernel.events import JobReady
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.results import callers
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.rules.trigger_rules import TriggerVerdict, as_parent, assess, why_never
from titan.fsm.state.model import Job, Run, State, is_ready
from titan.fsm.state.propagation import Retrying
from titan.fsm.state.records import Revision
from titan.ids import JobId
from titan.spec.messages import msg
from titan.spec.version_gates import Since

_BAD: Final = (JobState.SKIPPED, JobState.CANCELLED, JobState.FAILED, JobState.DEAD)


@handles(RetryJob)
def retry_job(state: State, cmd: RetryJob, at: Stamp) -> Outcome:
    """Reopen a job and its descendants that ended because of it. Answers how many jobs that are.

    Beyond what one entry reaches, the answer counts those that it reached.
    """
    run = state.runs.get(cmd.run)
    if run is None:
        return Rejected("unknown_run", msg("run {} not found", cmd.run))
    job = run.jobs.get(cmd.job)
    if job is None:
        return Rejected("unknown_job", f"run {cmd.run} has no job '{cmd.job}'")
    refusal = propagation.why_not_now(state, run) or why_closed(state, run)
    is_alone = job.state is JobState.COMPLETED and not leads_to_table(state, run, job)
    if not is_alone or callers.is_future(job):
        refusal = refusal or callers.why_used(state, run, job)
    if refusal is not None:
        return refusal
    if not job.state.is_over:
        return Rejected("not_over", f"job '{cmd.job}' has not ended")
    has_result = is_alone and job.id not in run.marks
    is_whole = state.version >= Since.RERUN_DESCENDANTS and not has_result
    instances = foreach.to_retry(run, job, is_whole=is_whole)
    first = _first(state, run, job, instances)
    found = assess(run, first)
    if found.culprit is not None:
        why = f"job '{first.id}' could not start: {why_never(first, found.culprit)}; retry that one"
        return Rejected("not_ready", why)
    refusal = why_repeats_steps(state, run, (job.id, *instances), asking=at.attempt)
    if refusal := refusal or why_other_arguments(state, run, (job.id, *instances), made={}):
        return refusal
    turn = Turn(state, at)
    run.cancelled = False
    marks.forget_skip(run, job.id)
    revisions.note(state, run, _revision(turn, run, cmd))
    work = _work(turn, run, job, instances, first=first, is_whole=is_whole)
    piece = _Piece(turn, run, work, steps=at.budget.allowance)
    piece.reopen(first, waiting_for=found.waiting_for)
    if not piece.go_on():
        propagation.keep_operation(turn, run, work)
    lifecycle.refresh_run(turn, run)
    return turn.done(len(piece.reopened))


def _revision(turn: Turn, run: Run, cmd: RetryJob) -> Revision:
    state, at = turn.state, turn.at
    return Revision(
        number=revisions.next_number(state, run, at),
        before=run.revision,
        at_ms=at.now_ms,
        by=revisions.who(state, at, ""),
        note="",
        rerun=(cmd.job,),
        reruns=1,
    )


def _first(state: State, run: Run, job: Job, instances: list[JobId]) -> Job:
    """Return the job to reopen at once, so that people see the retry: the job itself, or the first instance
    of a foreach job that waits for its instances."""
    if state.version >= Since.INPUT_IDENTITY:  # one may be running by a retry of its own
        instances = [name for name in instances if run.jobs[name].state.is_over]
    return run.jobs[instances[0]] if instances and instances[0] in job.parents else job


def _work(
    turn: Turn, run: Run, job: Job, instances: list[JobId], *, first: Job, is_whole: bool
) -> Retrying:
    """Plan a retry from its roots: the job, and the instances of a foreach job that did not complete, or
    all of them if all did."""
    roots = list(dict.fromkeys((first.id, *instances)))
    above = dict.fromkeys(roots, 0)
    work = Retrying(turn.at.now_ms, job.id, found=roots[:], above=above, ordered=roots)
    work.is_decided = work.is_reopened = True
    work.is_whole = is_whole
    if turn.state.version >= Since.INPUT_IDENTITY:
        work.is_deep = is_whole and (job.state is JobState.COMPLETED or job.id in run.marks)
    if job.id in run.tolerated or job.id in run.partial:  # its descendants went on without it
        work.is_whole = work.is_deep = True
    return work


def begin(
    turn: Turn, run: Run, job: Job, *, waiting_for: int, is_outdated: bool = False
) -> Retrying:
    """Reopen a job that can start once so many parents have ended; the rest is left to
    `go_on_with_retry`. An outdated foreach job takes its completed instances along."""
    is_whole = turn.state.version >= Since.RERUN_DESCENDANTS
    instances = foreach.to_retry(run, job, is_whole=is_whole)
    if is_outdated:
        instances = foreach.instances(run, job.id)
    first = _first(turn.state, run, job, instances)
    if first is not job:
        found = assess(run, first)
        if found.culprit is not None:
            return Retrying(turn.at.now_ms, job.id, found=[])
        waiting_for = found.waiting_for
    work = _work(turn, run, job, instances, first=first, is_whole=is_whole)
    reopened = BulkReopen(turn, run)
    reopened.add(first, waiting_for=waiting_for)
    reopened.done()
    if not waiting_for:
        lifecycle.unblock_all(turn, run, [first])
    return work


def reopen_alone(turn: Turn, run: Run, job: Job) -> None:
    """Reopen a job without parents. The same operation must reassess its children."""
    reopened = BulkReopen(turn, run)
    reopened.add(job, waiting_for=0)
    reopened.done()
    lifecycle.unblock_all(turn, run, [job])


def begin_blocked(turn: Turn, run: Run, job: Job, *, keeps_files: bool = False) -> Retrying:
    """Reopen a job that is not to start, so that its descendants are reopened too. The caller ends it
    once `go_on_with_retry` is done."""
    reopened = BulkReopen(turn, run)
    is_deep = job.id in run.tolerated
    if keeps_files:
        progress.job_is_reopened(turn, run, job)
    reopened.add(job, waiting_for=min(1, len(job.parents)), keeps_result=keeps_files)
    reopened.done()
    if is_ready(job):  # It has no parents. Nothing is assigned in the run until it is withdrawn.
        turn.events.append(JobReady(run.id, job.id))
    work = Retrying(turn.at.now_ms, job.id, found=[job.id], above={job.id: 0}, ordered=[job.id])
    work.is_decided = work.is_reopened = work.is_whole = True
    work.is_deep = is_deep
    return work


def go_on_with_retry(turn: Turn, run: Run, work: Retrying, *, steps: int) -> bool:
    """Carry a retry on; whether it is done."""
    return _Piece(turn, run, work, steps=steps).go_on()


class _Piece:
    """Performs one log entry's share of a retry. A step is an edge, or a job."""

    def __init__(self, turn: Turn, run: Run, work: Retrying, *, steps: int) -> None:
        self.reopened = BulkReopen(turn, run)
        self._turn = turn
        self._run = run
        self._work = work
        self._steps = steps
        self._free: list[Job] = []

    def reopen(self, job: Job, *, waiting_for: int) -> None:
        """Reopen a job that could start if its parents went well."""
        self.reopened.add(job, waiting_for=waiting_for)
        if not waiting_for:
            self._free.append(job)

    def go_on(self) -> bool:
        """Continue the retry as far as the steps allow, and return whether it is complete."""
        steps = self._steps
        self._find()
        self._decide()
        self.reopened.done()
        self._recount_others()
        lifecycle.unblock_all(self._turn, self._run, self._free)
        self._turn.at.budget.left -= steps - self._steps
        return self._work.is_sorted and not self._work.others

    def _next_children(self, job: Job) -> tuple[list[Job], bool]:
        """Return as many further children as the steps allow, and whether they are the last."""
        work, known = self._work, self._run.jobs
        first = work.child
        last = min(len(job.children), first + max(self._steps, 1))
        self._steps -= last - first
        is_last = last == len(job.children)
        work.child = 0 if is_last else last
        return [known[name] for name in job.children[first:last]], is_last

    def _find(self) -> None:
        """Find all descendants that may run again, and count each one's edges from the others.

        A mutation may have put one instance below another: then it is not reopened by itself.
        """
        work, known, at = self._work, self._run.jobs, 0
        above, found = work.above, work.found
        reopened = work.ordered[0] if found else ""  # at once, whatever is above it
        while at < len(found) and self._steps > 0:
            children, is_last = self._next_children(known[found[at]])
            for child in children:
                is_bad = child.state in _BAD and child.id not in self._run.tolerated
                may_run = child.state.is_over if work.is_whole else is_bad
                if (may_run or work.is_deep) and child.id != reopened:
                    if child.id not in above and child.children:
                        found.append(child.id)
                    above[child.id] = above.get(child.id, 0) + 1
            at += is_last
        del found[:at]
        if at and not found:
            work.ordered = [name for name in work.ordered if not above[name]]

    def _decide(self) -> None:
        """Reopen what could start, parents before children."""
        work, known, at = self._work, self._run.jobs, 0
        if work.found:
            return
        ordered = work.ordered
        while at < len(ordered) and self._steps > 0:
            job = known[ordered[at]]
            if not work.is_decided:
                self._decide_one(job)
            is_last = True
            if job.children:
                children, is_last = self._next_children(job)
                self._pass_on(children)
            if is_last:
                work.is_decided = False
                at += 1
        del ordered[:at]
        if not ordered and not work.is_sorted:
            work.is_sorted = True
            work.above = {}

    def _decide_one(self, job: Job) -> None:
        is_live = self._work.is_deep and not job.state.is_over
        stays = is_live or marks.stays_closed(self._run, job)
        waiting = None if stays else self._parents_to_wait_for(job)
        if job.state is JobState.COMPLETED and not self._is_touched(job):
            waiting = None
        self._steps -= len(job.parents) or 1
        self._work.is_decided = True
        self._work.is_reopened = waiting is not None
        if waiting is not None:
            self.reopen(job, waiting_for=waiting)
        else:
            self._work.others[job.id] = None

    def _is_touched(self, job: Job) -> bool:
        """Return whether an input of the job is being remade, or the retry targets the job itself."""
        known = self._run.jobs
        if any(not as_parent(self._run, known[name]).is_over for name in job.parents):
            return True
        return decode_spec(job).instance_of == self._work.root or self._reads_reopened(job)

    def _reads_reopened(self, job: Job) -> bool:
        """Return whether the job reads an ancestor that runs again, although jobs between them may not."""
        if self._turn.state.version < Since.INPUT_IDENTITY:
            return False
        return any(name in self._run.reopened for name in sources.unfinished(self._run, job))

    def _pass_on(self, children: list[Job]) -> None:
        """Count one parent of each child as decided, and queue the children that have none left."""
        work, above = self._work, self._work.above
        for child in children:
            count = above.get(child.id, 0)
            if count:
                above[child.id] = count - 1
                if count == 1:
                    work.ordered.append(child.id)
            elif work.is_reopened or self._turn.state.version >= Since.INPUT_IDENTITY:
                work.others[child.id] = None

    def _parents_to_wait_for(self, job: Job) -> int | None:
        """Return how many parents the job waits for; 0 when its trigger holds, None when it never can."""
        if job.trigger == "all_success":  # nearly all jobs, and there may be 100,000 of them
            waiting, known = 0, self._run.jobs
            for name in job.parents:
                state = as_parent(self._run, known[name])
                if state is not JobState.COMPLETED:
                    if state.is_over:
                        return None
                    waiting += 1
            return waiting
        found = assess(self._run, job)
        return None if found.verdict is TriggerVerdict.NEVER else found.waiting_for

    def _recount_others(self) -> None:
        """Make the other children of reopened jobs wait for them again."""
        work = self._work
        if not work.is_sorted:
            return
        counted = []
        for name in work.others:
            if self._steps <= 0:
                break
            job = self._run.jobs[name]
            self._steps -= len(job.parents) + 1
            self._wait_again(job)
            counted.append(name)
        for name in counted:
            del work.others[name]

    def _wait_again(self, child: Job) -> None:
        """Make a child wait again: withdraw it if it was about to start, and restart it if it runs."""
        waiting = lifecycle.waiting_for(self._run, child)
        was_pending = child.state is JobState.PENDING
        if waiting and self._work.is_whole:
            self._call_back(child)
        if waiting and was_pending and not child.waiting_for:
            lifecycle.withdraw(self._turn, self._run, child)
        child.waiting_for = waiting
        if not waiting and not child.state.is_over and self._reads_reopened(child):
            self._ask_again(child)

    def _ask_again(self, child: Job) -> None:
        """Reevaluate a child whose parents have ended but whose data from an ancestor is outdated."""
        if child.unpaid or assess(self._run, child).culprit is not None:
            return
        if child.state is JobState.PENDING:
            lifecycle.withdraw(self._turn, self._run, child)
        elif self._work.is_whole:
            self._call_back(child)
        if child.state is JobState.PENDING:
            lifecycle.ask_soon(self._turn, self._run, child)

    def _call_back(self, child: Job) -> None:
        """End what works on results that are made anew. A service that runs is left to people, and what
        runs because of the failure goes on: it may be what has asked for this."""
        turn, run = self._turn, self._run
        if child.trigger == "any_failed" and turn.state.version >= Since.RERUN_FAILURE_HANDLERS:
            return
        if child.id in run.services or child.state not in (JobState.RUNNING, JobState.WAITING):
            return
        if child.live:
            attempts.revoke(turn, turn.state.attempts[child.live], cause="superseded")
        elif child.state is JobState.RUNNING:
            subrun_links.is_cancelled(turn, run, child)
        lifecycle.take_back(turn, run, child)
