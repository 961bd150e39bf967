"""A migration renames a table that queued calls read, and they take the new code before they start."""

from chaos.application.runbook import await_idle, deliveries, follow, migrate, release
from chaos.application.trial import Trial


def happen(trial: Trial) -> None:
    old, new = (f"{name}_{len(trial.happened)}" for name in ("routes", "tours"))
    migrate(trial, f"CREATE TABLE {old} (id)")
    release(trial, table=old)
    calls = deliveries(trial, 1)
    follow(trial, "titan tasks pause deliver --reason migration")
    calls += deliveries(trial, trial.size(short=3, full=1500))
    await_idle(trial)
    migrate(trial, f"ALTER TABLE {old} RENAME TO {new}")
    release(trial, table=new)
    trial.maybe_kill()
    follow(trial, "titan repair --task deliver --code .")
    follow(trial, "titan tasks resume deliver")
    trial.expect(trial.settle(calls), {"COMPLETED": len(calls)}, what="the migrated deliveries")
