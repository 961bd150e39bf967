"""Backups that the cluster makes by itself, for a monitoring system: when, and whether they go well."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from titan.fsm.state.model import State
from titan.master.metrics.exposition import family, line

_ROWS: Final = (
    (
        "done_seconds",
        "done_ms",
        1000,
        "Unix time of the last successful backup; 0 if there is none.",
    ),
    ("next_seconds", "next_ms", 1000, "Unix time of the next scheduled backup."),
    ("failures", "failures", 1, "Backup failures since the last successful backup."),
)


def text(state: State) -> Iterator[str]:
    """A figure for each place."""
    name, about = "titan_backup_has_keyring", "1 if backups include the encrypted key ring."
    yield family(name, "gauge", about, [line(name, int(state.trust.keyring is not None), {})])
    places = list(state.backups.values())
    for name, field, unit, about in _ROWS:
        full = f"titan_backup_{name}"
        rows = [line(full, getattr(plan, field) // unit, {"to": plan.to}) for plan in places]
        yield family(full, "gauge", about, rows)
