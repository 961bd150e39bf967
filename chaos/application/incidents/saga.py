"""Suspended preorders are withdrawn, cannot ship, or need a new release to send their invoice."""

from chaos.application.checks import Call
from chaos.application.site import until
from chaos.application.trial import Trial

_RESERVE, _SHIP, _RELEASE, _INVOICE = 1, 2, 3, 4  # the steps' numbers in the ledger


def happen(trial: Trial) -> None:
    calls = withdrawn, unshipped, unbilled = [trial.call("sagas.fulfil_preorder") for _ in range(3)]
    withdrawn.is_cancelled = unshipped.may_fail = True
    refused = {(unshipped.key, _SHIP), (unbilled.key, _INVOICE)}
    trial.ledger.refuses = lambda entry: (entry.key, entry.step) in refused
    trial.submit(calls)
    until(lambda: all(_was_suspended(trial, call) for call in calls), what="suspended preorders")
    trial.maybe_kill()

    trial.titan("cancel", withdrawn.run, "--clean-up")
    for call in unshipped, unbilled:
        trial.client.runs.signal(call.run, "confirmed")
    trial.maybe_kill()
    trial.expect(trial.settle(calls), {"CANCELLED": 1, "FAILED": 2}, what="the stopped preorders")

    refused.clear()
    with (trial.project / "shop" / "sagas.py").open("a") as source:
        source.write("# A new release.\n")
    trial.restart_shop()  # Otherwise, a web worker that has imported the module keeps the old release.
    for call in unshipped, unbilled:
        trial.titan("rerun", call.run, "--code", ".")
    trial.maybe_kill()
    trial.settle(calls)
    for call, outcome in (
        (withdrawn, ("CANCELLED", {_RESERVE, _RELEASE})),
        (unshipped, ("FAILED", {_RESERVE, _RELEASE})),
        (unbilled, ("COMPLETED", {_RESERVE, _SHIP, _INVOICE})),
    ):
        effects = {entry.step for entry in trial.ledger.of(call.key) if entry.receipt}
        trial.expect((call.state, effects), outcome, what=f"the end of preorder {call.key}")


def _was_suspended(trial: Trial, call: Call) -> bool:
    job = trial.client.jobs.get(trial.client.jobs.list(call.run)[0].id, run=call.run)
    return any(attempt.cause == "suspended" for attempt in job.history)
