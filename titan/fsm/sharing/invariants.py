"""What holds of quotas, concurrency keys and rates: nothing leaks, nobody is forgotten."""

from __future__ import annotations

from collections.abc import Mapping

from titan import limits
from titan.api.states import JobState
from titan.fsm.kernel import timers
from titan.fsm.sharing import claims, quotas
from titan.fsm.state.model import Run, State, is_ready
from titan.fsm.state.sharing import UNTIL_GRANTED_MS, WHOLE_RUN, KeyClaim

Counted = Mapping[tuple[str, tuple[str, ...]], int]


def validate_sharing(state: State, counted: Counted) -> None:
    """Count everything afresh from runs, jobs and attempts."""
    used = quotas.in_use(state)
    for name, team in state.teams.items():
        expected = used.get(name, {}) if team.quota else {}
        assert team.used == expected, f"team {name} counts {team.used}, it uses {expected}"
    for window, known in state.rates.items():
        assert len(known.spent) <= limits.RATE_ROWS_MAX + 1, f"rate {window} remembers too much"
        due_ms = counted.get((timers.RATE, tuple(map(str, window))))
        assert due_ms == known.due_ms, f"rate {window} is never forgotten"
    _validate_keys(state)
    for claim in state.key_claims.values():
        _validate_claim(state, claim, counted)
    for run in state.runs.values():
        _validate_run(state, run)


def _validate_keys(state: State) -> None:
    fresh = State(key_claims=state.key_claims)
    claims.rebuild(fresh)
    assert state.claimants == fresh.claimants, "claims are filed wrongly"
    assert len(state.claimants) == len(state.key_claims), "somebody has two claims"
    assert state.concurrency_keys == fresh.concurrency_keys, "keys miscount their claims"
    everyone = state.key_claims.values()
    lent = [(key, one.number, to) for one in everyone for key, to in one.lent.items()]
    borrowed = [(key, of, one.number) for one in everyone for key, of in one.borrowed.items()]
    assert sorted(lent) == sorted(borrowed), "lenders and borrowers of keys disagree"
    for (_, name), key in state.concurrency_keys.items():
        holders = [state.key_claims[number] for number in key.holders]
        named = [one.limit for claim in holders for one in claim.limits if one.key == name]
        assert len(holders) <= max(named, default=0), f"key '{name}' has {len(holders)} holders"
        assert len(holders) >= max(key.lines, default=0), f"key '{name}' is free and waited for"


def _validate_claim(state: State, claim: KeyClaim, counted: Counted) -> None:
    who, run = claims.claimant(claim), state.runs.get(claim.run)
    assert run is not None, f"{who} is forgotten and has a claim"
    assert not run.ended_ms, f"{who} has a claim, and the run is over"
    if run.id in state.unsettled:
        return
    if claim.evicted_ms:
        assert (timers.EVICT, (claim.run, claim.job)) in counted, f"{who} is never evicted"
    if claim.job:
        job = run.jobs[claim.job]
        assert not job.state.is_over, f"{who} is over and has a claim"
        assert job.state is not JobState.PENDING or not job.waiting_for, f"{who} blocks its parents"
    elif claim.held < len(claim.limits):
        assert JobState.RUNNING not in run.counts, f"{who} runs without its keys"


def _validate_run(state: State, run: Run) -> None:
    if run.concurrency and not run.ended_ms:
        assert (run.id, WHOLE_RUN) in state.claimants, f"run {run.id} lives without a claim"
    for job in run.jobs.values():
        who = f"job '{job.id}' of run {run.id}"
        if job.state is JobState.RUNNING or (is_ready(job) and run.id not in state.unsettled):
            assert not claims.lacks_keys(state, run, job), f"{who} goes on without its keys"
        if job.not_before_ms == UNTIL_GRANTED_MS:
            claim = state.claimants.get((run.id, job.id))
            assert claim is not None, f"{who} waits for keys that it has not claimed"
            assert not claim.is_granted, f"{who} has its keys and waits on"
