"""With the real planner in the scenarios, results are the same with and without the fast paths.

The paths inside a worker need real processes: see `tests/exec/test_fast_paths.py`.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from itertools import product

from tests.reference.scenario import Driver, Scenario
from titan.api.commands import ENTRY_FORMAT, Entry, Proposal, encode_entry
from titan.api.jobs import AssignAttempt
from titan.fsm.kernel.outcomes import Applied
from titan.sched.lookahead import foresee
from titan.sched.planner import Planner
from titan.spec.operations import ExpressionError

SEEDS = range(8)
HOLDING = ("args", "cache", "concurrency", "delay", "queue_timeout", "rate")


class Leader(Driver):
    """Proposes what it foresees in the entry of the command that makes it possible."""

    def __init__(self, *, slots):
        self.slots = slots
        self.planner, self.worker, self.taken = None, None, Counter()
        super().__init__()

    def host(self, name, **fields):
        super().host(name, **fields | {"slots": self.slots})
        self.take_over()

    def take_over(self):
        self.planner = Planner(self.state)
        for name in self.state.workers:
            self.planner.session_up(name)

    def propose(self, *proposals):
        if self.planner is None:
            return super().propose(*proposals)
        foreseen = foresee(self.state, self.planner, proposals[-1].command)
        self.taken["lookahead"] += len(foreseen)
        proposals += tuple(map(Proposal, foreseen))
        self.now_ms += 1
        first = self.state.next_attempt
        entry = encode_entry(Entry(ENTRY_FORMAT, 1, self.now_ms, proposals))
        result = self.machine.apply(self.state.index + 1, entry)
        self.planner.observe(result.events)
        for proposal, outcome in zip(proposals, result.outcomes, strict=True):
            if isinstance(proposal.command, AssignAttempt):
                self.planner.settled(proposal.command, accepted=isinstance(outcome, Applied))
        for attempt in [one for one in self.state.attempts.values() if one.id >= first]:
            self.taken["prefill"] += self.state.workers[attempt.worker].busy > self.slots
            with suppress(ExpressionError):  # the attempt has no result then, and fails
                self.worker.start(attempt)
        return result.outcomes


class Planned(Scenario):
    """Disturbances depend on the order of the jobs, so `first` has the results from before any."""

    def __init__(self, seed):
        super().__init__(seed)
        # Prefill needs busy workers. Lookahead needs idle ones, and jobs that nothing holds back.
        is_idle = seed % 2
        for jobs in self.world.saved.values() if is_idle else ():
            for job, name in product(jobs, HOLDING):
                job.pop(name, None)
        self.machine = self.worker.machine = Leader(slots=8 if is_idle else 1)
        self.machine.worker = self.worker
        self.first = None

    def assign(self, *_):
        leader = self.machine
        for run in leader.state.runs.values():
            leader.planner.durations.observe(run.name, 1000)  # only short jobs are prefilled
        if planned := leader.planner.plan(now_ms=leader.now_ms, limit=100):
            leader.propose(*map(Proposal, planned))

    def fail_over(self, job):
        super().fail_over(job)
        self.machine.take_over()

    def disturb(self):
        if self.first is not None:
            super().disturb()

    def compare(self):
        super().compare()
        files = self.machine.state.artifacts.get(self.run_id, {})
        self.first = self.first or {
            name: (job.state, job.output, self.worker.files_of(files.get(name)))
            for name, job in self.run.jobs.items()
        }


def play():
    results, taken = [], Counter()
    for seed in SEEDS:
        scenario = Planned(seed)
        scenario.play()
        results.append(scenario.first)
        taken += scenario.machine.taken + Counter(local_result=len(scenario.worker.transient))
    return results, set(taken)


def test_results_equal_the_interpreters_with_and_without_fast_paths(request):
    results, taken = play()
    assert taken == {"lookahead", "prefill", "local_result"}
    request.getfixturevalue("without_fast_paths")
    assert play() == (results, set())
