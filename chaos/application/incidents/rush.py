"""Customers cause every kind of task at once, which must not take a process for each kind."""

from chaos.application.checks import SECRETS
from chaos.application.site import SLOTS, WORKERS
from chaos.application.trial import Trial, everyday_tasks


def happen(trial: Trial) -> None:
    tasks = everyday_tasks() * trial.size(short=1, full=10)
    calls = trial.submit([trial.call(task) for task in trial.random.sample(tasks, len(tasks))])
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the calls of the rush")
    keys = {call.key for call in calls}
    processes = {entry.process for entry in trial.ledger.entries if entry.key in keys}
    needed = SLOTS * len(WORKERS) * (1 + len(SECRETS))
    trial.expect(max(0, len(processes) - needed), 0, what=f"processes beyond the {needed} needed")
