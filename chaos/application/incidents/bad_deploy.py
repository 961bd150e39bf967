"""A release breaks a task, thousands of its calls fail, and one repair gives them the fix."""

from chaos.application.runbook import deliveries, follow, release
from chaos.application.trial import Trial


def happen(trial: Trial) -> None:
    release(trial, table="misspelled")
    calls = deliveries(trial, trial.size(short=3, full=20_000))
    trial.second_team.fail_once()
    trial.maybe_kill()
    trial.expect(trial.settle(calls), {"FAILED": len(calls)}, what="the broken deliveries")
    groups = trial.client.tasks.get("deliver").failures
    wanted = [("django.db.utils.OperationalError", "shop/shipping.py:11", len(calls))]
    trial.expect([(it.error, it.place, it.count) for it in groups], wanted, what="their groups")
    is_shown = groups[0].id in follow(trial, "titan tasks get deliver")
    trial.expect(is_shown, True, what="whether their group is shown")
    release(trial, table="sqlite_master")
    follow(trial, "titan repair --task deliver --code . --dry-run")
    trial.expect(
        trial.client.tasks.get("deliver").failed, len(calls), what="failures after a dry run"
    )
    follow(trial, "titan repair --task deliver --code .")
    trial.maybe_kill()
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the repaired deliveries")
