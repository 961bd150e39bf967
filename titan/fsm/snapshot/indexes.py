"""Deriving every index of the state from the records, after a snapshot was read.

Values that a running state shares between jobs (ids, demands, times) are shared again here, so that a
restored master needs no more memory than the one that froze.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from operator import attrgetter
from typing import Any

import msgspec

from titan.api.states import AttemptRecord
from titan.fsm.budgets import debits
from titan.fsm.files import blob_refs as references
from titan.fsm.files import log_packs
from titan.fsm.jobs import dead_letters, lifecycle
from titan.fsm.jobs.worker_resources import count_anew
from titan.fsm.kernel import trigger_outbox
from titan.fsm.replicas import ports, unconfirmed
from titan.fsm.replicas.deployments import is_open
from titan.fsm.results.run_state import run_state
from titan.fsm.rules import namespace_capacity, producers
from titan.fsm.rules.admission import PLAIN
from titan.fsm.rules.job_kinds import NOBODY
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.runs.staging import note_roots
from titan.fsm.sharing import claims, quotas
from titan.fsm.state import lookups
from titan.fsm.state.features import UNKNOWN, features_of
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.packed import Form, FormRecord, index_calls, whole_runs
from titan.fsm.tasks import signals
from titan.ids import JobId
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since


class Shared:
    """Lets jobs share equal values, block by block: the next block reuses the memory of what this one
    had twice, where a pass at the end would leave holes that are never given back."""

    def __init__(self) -> None:
        self._known: dict[Any, Any] = {PLAIN: PLAIN, NOBODY: NOBODY}
        self._forms: dict[FormRecord, Form] = {}

    def form(self, record: FormRecord) -> Form:
        """Return the one form that has this record."""
        return self._forms.get(record) or self._forms.setdefault(record, Form(record))

    def by_id(self, jobs: Iterable[Job]) -> dict[JobId, Job]:
        """Take in jobs that were just decoded; they know no children until `rebuild`."""
        share, found, demand = self._known.setdefault, {}, PLAIN
        for job in jobs:
            found[job.id] = job
            if job.demand != demand:
                demand = share(job.demand, job.demand)
            job.demand = demand
            job.children = ()
            if job.features == UNKNOWN:  # an older master wrote it, so the cluster was older too
                version = Since.EXACT_FEATURES - 1
                job.features = features_of(decode_spec(job), encoded=job.spec, version=version)
            job.trigger = share(job.trigger, job.trigger)
            if job.attempts or job.ended_ms:
                job.worker = share(job.worker, job.worker)
                job.reason = share(job.reason, job.reason)
                job.started_ms = share(job.started_ms, job.started_ms)
                job.ended_ms = share(job.ended_ms, job.ended_ms)
                job.history = tuple(map(self._record, job.history))
        return found

    def _record(self, record: AttemptRecord) -> AttemptRecord:
        share = self._known.setdefault
        return msgspec.structs.replace(
            record,
            worker=share(record.worker, record.worker),
            assigned_ms=share(record.assigned_ms, record.assigned_ms),
            ended_ms=share(record.ended_ms, record.ended_ms),
            cause=share(record.cause, record.cause),
        )


def rebuild(state: State) -> None:
    """Make all index fields of `state` what they are in the state that was frozen."""
    for worker in state.workers.values():
        worker.live = {}
        unconfirmed.index(state, worker.id)
    index_calls(state)
    state.named_runs = lookups.with_older_runs({}, state.runs.values())
    lookups.schedules(state).rebuild()
    lookups.triggers(state).rebuild()
    producers.rebuild(state)
    for run in whole_runs(state):
        rebuild_run(run, is_settled=run.id not in state.unsettled)
    for stage in state.stages.values():
        rebuild_run(stage.run, is_settled=True)
        stage.roots, stage.timed = [], []
        note_roots(stage, list(stage.run.jobs.values()))
    state.staged_bytes = sum(stage.size for stage in state.stages.values())
    _rebuild_families(state)
    _rebuild_budgets(state)
    state.over_jobs = sum(state.over.values()) + sum(state.under.values())
    state.claims = sum(len(lock.holders) + len(lock.waiters) for lock in state.locks.values())
    counted = (run for run in state.mail if signals.is_counted(state, run))
    state.mail_bytes = sum(signals.bytes_of(state, run) for run in counted)
    state.pipelines_bytes = namespace_capacity.recount(state)
    state.next_notice = max(state.notices, default=0) + 1
    state.history_bytes = sum(history.size for history in state.histories.values())
    state.deploys = {run.id: None for run in whole_runs(state) if is_open(run)}
    dead_letters.rebuild(state)
    claims.rebuild(state)
    quotas.rebuild(state)
    trigger_outbox.listen(state)
    log_packs.rebuild(state)
    state.blob_refs = references.all_references(state)
    for attempt in state.attempts.values():
        worker = state.workers[attempt.worker]
        worker.live[attempt.id] = None
        ports.occupy(state, attempt)
    for worker in state.workers.values():
        worker.live = dict.fromkeys(sorted(worker.live))  # adopted attempts are stored out of order
        count_anew(state, worker)


def _rebuild_families(state: State) -> None:
    state.families, state.under = {}, {}
    for run in whole_runs(state):
        if run.root in state.runs:
            state.families.setdefault(run.root, {})[run.id] = None
            if run.ended_ms:
                state.under[run.id] = len(run.jobs)


def _rebuild_budgets(state: State) -> None:
    state.agents = {}
    for budget in state.budgets.values():
        budget.runs = {}
    for run in whole_runs(state):
        run.unbilled = len(run.budget_gates) + sum(job.unpaid for job in run.jobs.values())
        if run.agent_run_id:
            state.agents.setdefault(qualified(run.namespace, run.agent_run_id), {})[run.id] = None
        for budget in debits.covering(state, run):
            budget.runs[run.id] = None


def rebuild_run(run: Run, *, is_settled: bool) -> None:
    """The indexes of one run and its jobs."""
    run.counts = dict(Counter(map(attrgetter("state"), run.jobs.values())))
    run.services = {run.jobs[name].id: service for name, service in run.services.items()}
    last: tuple[JobId, ...] = ()  # neighbours often have the same parents
    for job in run.jobs.values():
        if job.parents:
            for name in job.parents:
                lifecycle.link(run.jobs[name], child=job.id)
            if job.parents != last:
                last = tuple([run.jobs[name].id for name in job.parents])
            job.parents = last
        if is_settled:  # otherwise states do not tell who has heard of what
            job.waiting_for = lifecycle.waiting_for(run, job) if job.parents else 0
    run.state = run_state(run)
