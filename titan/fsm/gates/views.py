"""What people see of gates: those that wait, one by its name, and every decision on record."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import dropwhile, islice

from titan.api.gates import DecisionView, GateView, GetGate, ListGates
from titan.api.states import JobState
from titan.errors import NotFound
from titan.fsm.expressions.filling import known_spec
from titan.fsm.gates import answers
from titan.fsm.gates.handlers import find_gate
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import Decision
from titan.ids import JobId, RunId
from titan.limits import LIST_PAGE_MAX
from titan.spec.version_gates import Since


def decision_views(run: Run, job_id: JobId) -> tuple[DecisionView, ...]:
    """Every decision that is remembered of a gate, in order."""
    gate = run.gates.get(job_id)
    if gate is None:
        return ()
    return tuple([_decision(one) for one in (*gate.earlier, *gate.decisions)])


def _decision(one: Decision) -> DecisionView:
    return DecisionView(
        decision=one.decision,
        by=one.by,
        role=one.role,
        at_ms=one.at_ms,
        comment=one.comment,
        answers=one.answers,
        round=one.round,
        superseded=one.superseded,
    )


def gate_view(run: Run, job: Job, *, reasons: Reasons) -> GateView:
    """A gate as people see it."""
    spec, gate = known_spec(reasons.state, run, job), run.gates.get(job.id)
    return GateView(
        run=run.id,
        run_name=run.name,
        id=job.id,
        after=spec.gate_of,
        state=job.state.value,
        reason=reasons.of(run, job),
        message=spec.hitl_message or f"approve '{job.id}'?",
        opened_ms=gate.opened_ms if gate else 0,
        due_ms=gate.due_ms if gate else 0,
        wanted=spec.approvers.count,
        users=spec.approvers.users,
        roles=spec.approvers.roles,
        form=spec.form,
        decisions=decision_views(run, job.id),
        round=gate.round if gate else 0,
        answers=answers.current(spec.form, gate),
        checks_seen=reasons.state.version >= Since.APPROVED_ANSWERS,
    )


def list_gates(state: State, query: ListGates) -> list[GateView]:
    """Answers `ListGates`."""
    if query.run:
        run = state.runs.get(RunId(query.run))
        if run is None:
            raise NotFound(f"run {query.run} not found")
        runs: Iterator[Run] = iter([run])
    else:
        runs = reversed(state.runs.values())
    last_run, _, last_gate = query.after.partition("/")
    if last_run:  # the last gate may be decided by now, and still has its place
        if last_run not in state.runs:
            raise NotFound(f"run {last_run} has been deleted; restart the listing")
        runs = dropwhile(lambda run: run.id != last_run, runs)
    reasons = Reasons(state)
    found = (
        gate_view(run, job, reasons=reasons)
        for run in runs
        for job in _waiting(run, after=JobId(last_gate) if run.id == last_run else JobId(""))
    )
    return list(islice(found, max(1, min(query.limit, LIST_PAGE_MAX))))


def _waiting(run: Run, *, after: JobId) -> Iterator[Job]:
    """The gates that wait, behind `after` when there is such a gate."""
    if JobState.WAITING not in run.counts:
        return iter(())
    names = iter(run.gates)
    if after in run.gates:
        names = islice(dropwhile(lambda name: name != after, names), 1, None)
    jobs = (run.jobs[name] for name in names)
    return (job for job in jobs if job.state is JobState.WAITING)


def get_gate(state: State, query: GetGate) -> GateView:
    """Answers `GetGate`."""
    if query.run:
        run = state.runs.get(RunId(query.run))
        if run is None:
            raise NotFound(f"run {query.run} not found")
        job = find_gate(run, query.gate)
        if job is None:
            raise NotFound(f"run {query.run} has no gate '{query.gate}'")
        return gate_view(run, job, reasons=Reasons(state))
    newest: tuple[Run, Job] | None = None
    for run in reversed(state.runs.values()):
        job = find_gate(run, query.gate)
        if job is None:
            continue
        if job.state is JobState.WAITING:
            return gate_view(run, job, reasons=Reasons(state))
        newest = newest or (run, job)
    if newest is None:
        raise NotFound(f"no run has a gate '{query.gate}'")
    return gate_view(*newest, reasons=Reasons(state))
