"""Backups that the cluster makes by itself, for a monitoring system: when, and whether they go well."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from titan.fsm.state.model import State
from titan.master.metrics.exposition import family, line

_ROWS: Final = (
    ("done_seconds", "done_ms", 1000, "When the last backup was made, since 1970; 0: never."),
    ("next_seconds", "next_ms", 1000, "When the next backup is due, since 1970."),
    ("failures", "failures", 1, "How often a backup went wrong since one last went well."),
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
