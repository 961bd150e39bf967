"""The mail server refuses a newsletter until its retries are used up, and the operator repairs it."""

from chaos.application.trial import Trial


def happen(trial: Trial) -> None:
    calls = [trial.call("mail.send_newsletter") for _ in range(trial.size(short=3, full=100))]
    keys = {call.key for call in calls}
    trial.ledger.refuses = lambda entry: entry.key in keys
    trial.submit(calls)
    trial.second_team.fail_once()
    trial.maybe_kill()
    trial.expect(trial.settle(calls), {"FAILED": len(calls)}, what="the refused newsletters")
    keys.clear()
    trial.titan("repair", "--pipeline", "send_newsletter", "--yes")
    trial.maybe_kill()
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the repaired newsletters")
