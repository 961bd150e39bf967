"""A service that a task calls is down. The operator pauses the task, drops some calls and reruns others."""

from chaos.application.runbook import deliveries, follow
from chaos.application.trial import Trial


def happen(trial: Trial) -> None:
    count = trial.size(short=2, full=1100)
    trial.ledger.refuses = lambda entry: entry.task == "shipping.deliver"
    failed = deliveries(trial, count)
    trial.expect(trial.settle(failed), {"FAILED": count}, what="the refused deliveries")
    follow(trial, "titan tasks pause deliver --reason 'the carrier is down'")
    held, samples = deliveries(trial, count), deliveries(trial, count, labels={"kind": "sample"})
    trial.maybe_kill()
    task = trial.client.tasks.get("deliver")
    trial.expect((task.waiting, task.failed), (2 * count, count), what="waiting and failed calls")
    trial.expect("deliver (paused)" in follow(trial, "titan tasks"), True, what="the listed pause")
    for call in samples:
        call.is_cancelled = True
    follow(trial, "titan repair --task deliver --calls waiting --label kind=sample --action cancel")
    trial.ledger.refuses = lambda _: False
    follow(trial, "titan repair --task deliver --failure GROUP", group=task.failures[0].id)
    follow(trial, "titan tasks resume deliver")
    trial.expect(trial.settle(failed + held), {"COMPLETED": 2 * count}, what="the other deliveries")
    trial.expect(trial.settle(samples), {"CANCELLED": count}, what="the samples")
