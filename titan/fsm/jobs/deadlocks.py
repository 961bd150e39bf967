"""Breaks a deadlock. The leader finds it; apply checks that its members still wait."""

from __future__ import annotations

from itertools import islice
from typing import Final

from titan import limits
from titan.api.blockers import BlockerKind, BreakDeadlock, DeadlockMember
from titan.api.states import JobState
from titan.fsm.blockers.find import first_blocker, key_blocker
from titan.fsm.graph import propagation
from titan.fsm.inputs import added_jobs
from titan.fsm.jobs import attempts, lifecycle
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.replicas.capacity import ends_with_run
from titan.fsm.sharing import claims
from titan.fsm.state.model import Job, Run, State, is_ready
from titan.fsm.state.sharing import WHOLE_RUN, KeyClaim
from titan.fsm.state.watched import read_only
from titan.spec.version_gates import Since

DEADLOCK: Final = "deadlock"  # the cause of a revoked attempt


@handles(BreakDeadlock)
def break_deadlock(state: State, cmd: BreakDeadlock, at: Stamp) -> Outcome:
    """Fail the first member."""
    if not cmd.cycle or cmd.cycle[0].kind is None:
        return Rejected("invalid", "a cycle must start with a member that waits")
    if not all(_still_waits(state, one) for one in cmd.cycle):
        return Rejected("not_ready", "the deadlock has ended")
    victim = cmd.cycle[0]
    run = state.runs[victim.run]
    refusal = propagation.why_not_now(state, run)
    if refusal is not None:
        return refusal
    turn = Turn(state, at)
    reason = cmd.reason.encode()[: limits.ERROR_TEXT_BYTES_MAX].decode(errors="ignore")
    if victim.kind is BlockerKind.CONCURRENCY:
        for claim in _doomed_claims(state, run, cmd.cycle):
            claims.fail(turn, claim, reason=reason)
    elif starved := _starved(state, run, cmd.cycle):
        for job in starved:
            lifecycle.withdraw(turn, run, job)
            lifecycle.end(turn, run, job, to=JobState.FAILED, reason=reason)
            added_jobs.abandon(turn, run, job)
        lifecycle.settle(turn, run, starved)
        lifecycle.refresh_run(turn, run)
    else:
        _fail(turn, run, run.jobs[victim.job], reason=reason)
    return turn.done()


def _still_waits(state: State, member: DeadlockMember) -> bool:
    run, job = state.runs.get(member.run), state.job(member.run, member.job)
    if run is None or run.ended_ms or (member.job and job is None):
        return False
    now = key_blocker(state, run, WHOLE_RUN) if job is None else first_blocker(state, run, job)
    if now is None:
        return member.kind is None
    return (now.kind, now.holder) == (member.kind, member.holder)


def _doomed_claims(state: State, run: Run, cycle: tuple[DeadlockMember, ...]) -> list[KeyClaim]:
    """Return the claims to fail: the victim's, and its run's others on the key if that is in the cycle."""
    victim = cycle[0]
    own = state.claimants.get((run.id, victim.job))
    if own is None or own.is_granted or own.evicted_ms:
        return []
    if DeadlockMember(run.id, WHOLE_RUN, None) not in cycle:
        return [own]
    wanted = own.limits[own.held]
    line = state.concurrency_keys[run.namespace, wanted.key].lines[wanted.limit]
    others = (state.key_claims[number] for number in line if number != own.number)
    return [own, *islice((one for one in others if one.run == run.id), limits.DEADLOCK_VICTIMS_MAX)]


def _starved(state: State, run: Run, cycle: tuple[DeadlockMember, ...]) -> list[Job]:
    """Return the jobs that must end because a service of their own run holds what the victim waits for."""
    victim, last = cycle[0], cycle[-1]
    if (
        state.version < Since.SERVICE_CAPACITY
        or victim.kind not in (BlockerKind.WORKER, BlockerKind.QUOTA)
        or last.run != run.id
        or not ends_with_run(run, last.job)
    ):
        return []
    own = run.jobs[victim.job]
    alike = (
        job
        for job in read_only(state.runs)[run.id].jobs.values()
        if is_ready(job) and (job.demand, job.nodes) == (own.demand, own.nodes)
        if job.id != own.id and job.id not in run.services
    )
    return [own, *(run.jobs[job.id] for job in islice(alike, limits.DEADLOCK_VICTIMS_MAX))]


def _fail(turn: Turn, run: Run, job: Job, *, reason: str) -> None:
    if job.live:
        attempts.revoke(turn, turn.state.attempts[job.live], cause=DEADLOCK)
    else:
        lifecycle.withdraw(turn, run, job)
    lifecycle.end(turn, run, job, to=JobState.FAILED, reason=reason)
    added_jobs.abandon(turn, run, job)
    lifecycle.settle(turn, run, [job])
    lifecycle.refresh_run(turn, run)
