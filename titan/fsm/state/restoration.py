"""What a restored cluster remembers of the one that it was restored from.

See `titan/fsm/backups/restore_counters.py`.
"""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.fsm.state.routes import StaleRoute


class Restoration(msgspec.Struct, frozen=True, kw_only=True):
    """Written by the restore, at any cluster version. No result of apply may depend on it before
    version 8: older masters drop it."""

    since: ClassVar[int] = 8
    age: int  # the first log index of this cluster, which tells it from the original and other copies
    written_ms: int  # the time of the state that was restored
    masters: tuple[str, ...]  # of the original
    is_drill: bool = False  # the original was serving at the restore
    ancestors: dict[
        int, int
    ] = {}  # by age, the last entry of each earlier cluster that this one has
    # The declared ports of the backup's running services, by their qualified names.
    services: dict[str, tuple[int, ...]] = {}
    next_attempt: int = 0  # of the backup: it lacks the attempts from there until `age`
    routes: tuple[StaleRoute, ...] = ()  # to the replicas at and after the backup, as far as known
    # The qualified names of volumes that do not wait for offline workers: see `folders.awaited_for`.
    cleared_volumes: tuple[str, ...] = ()
