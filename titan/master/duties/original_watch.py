"""The leader of a restored cluster watches whether the original still serves, as it does in a drill.

Once it was seen, at the restore or by this leader, the schedules and file triggers that both have start no
runs here until they are set again: its silence may be an outage, and jobs that ran twice cannot be undone.
After a real loss, nothing ever answers, and nothing is held.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from titan.fsm.backups.restore_counters import age_of
from titan.master.leader.services import LeaderService
from titan.master.peers import original
from titan.spec.triggers import FILES


@dataclass(eq=False)
class OriginalWatch(LeaderService):
    """Polls the original cluster. `masters` returns this cluster's own addresses."""

    masters: Callable[[], tuple[str, ...]]
    period_s = 2.0
    _seen_at = ""
    _has_looked = False

    @property
    def address(self) -> str:
        """Return where the original was seen serving; "" if never."""
        restored = self.term.state.restored
        at_restore = ", ".join(restored.masters) if restored and restored.is_drill else ""
        return self._seen_at or at_restore

    def holding(self) -> str:
        """Return `address`, while a schedule or file trigger is held for it."""
        if not self.address:
            return ""
        state = self.term.state
        revisions = [one.revision for one in state.schedules.values() if not one.is_paused]
        triggers = (one for one in state.triggers.values() if not one.is_paused)
        revisions += [one.revision for one in triggers if one.spec.on == FILES]
        return self.address if any(map(self.holds, revisions)) else ""

    async def tick(self) -> None:
        """Ask the original's masters."""
        if not self.address:
            found = await original.serving(self.term.state, own=self.masters())
            self._seen_at = found.leader if found else ""
        self._has_looked = True

    async def run(self) -> None:
        """Watch only in a restored cluster, since no other has an original."""
        if self.term.state.restored is not None:
            await super().run()

    def holds(self, revision: int) -> bool:
        """Return whether a schedule or trigger declared at this log index must start nothing now."""
        return revision < age_of(self.term.state) and (bool(self.address) or not self._has_looked)
