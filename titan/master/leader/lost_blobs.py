"""Names what needs the blobs that no master has any more, for the attention list and its alerts.

Every master keeps every blob, so the leader lacks a lost one too, and its own keeper knows them all.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Final
from urllib.parse import quote

from titan.api.attention import AttentionKind
from titan.api.rules import counted
from titan.fsm.activity.attention import Details, Finding
from titan.fsm.files.blob_refs import Owner, OwnerKind
from titan.fsm.files.owners import owners_of
from titan.fsm.state.model import State
from titan.ids import Digest, RunId
from titan.limits import ATTENTION_ITEMS_MAX, LOST_BLOBS_SEARCH_PERIOD_S
from titan.master.leader.services import LeaderService
from titan.master.process.slices import in_turns

_REPORTED_BY_HISTORY: Final = (OwnerKind.HISTORY, OwnerKind.AUDIT)
_COMMANDS: Final = {
    OwnerKind.ARTIFACT: ("artifacts", "list"),
    OwnerKind.PIPELINE: ("pipelines", "list"),
    OwnerKind.VOLUME: ("volumes", "list"),
}


@dataclass
class LostBlobWatch(LeaderService):
    """`count` is the number of `lost` blobs that something needs."""

    lost: set[Digest]
    now_ms: Callable[[], int]
    count: int = field(default=0, init=False)
    findings: list[Finding] = field(default_factory=list, init=False)
    period_s = 1.0
    _searched: tuple[int, int] = (0, 0)
    _search_at_s = 0.0
    _since_ms = 0

    def is_dormant(self) -> bool:
        return not (self.lost or self._searched[0])

    async def tick(self) -> None:
        """Search at once if the number of lost blobs has changed, and later if only the state has."""
        state, (known, index) = self.term.state, self._searched
        is_due = index != state.index and time.monotonic() >= self._search_at_s
        if len(self.lost) == known and not is_due:
            return
        searched = len(self.lost), state.index
        losses = await in_turns(owners_of(state, self.lost.copy()))
        self._searched, self._search_at_s = searched, time.monotonic() + LOST_BLOBS_SEARCH_PERIOD_S
        self._since_ms = (self._since_ms or self.now_ms()) if losses else 0
        self.count = len(set[Digest]().union(*losses.values()))
        by_namespace: dict[str, list[tuple[Owner, int]]] = {}
        for owner, digests in losses.items():
            if owner.kind not in _REPORTED_BY_HISTORY:
                by_namespace.setdefault(owner.namespace, []).append((owner, len(digests)))
        self.findings = [one for owners in by_namespace.values() for one in self._listed(owners)]

    def _listed(self, owners: list[tuple[Owner, int]]) -> Iterator[Finding]:
        """Runs come last, so that many of them hide no pipeline or artifact."""
        listed = sorted(owners, key=lambda one: one[0].kind is OwnerKind.RUN)[:ATTENTION_ITEMS_MAX]
        for owner, count in listed:
            unlisted = len(owners) - len(listed) if owner is listed[-1][0] else 0
            describe = partial(_details, owner, count)
            yield Finding(
                AttentionKind.LOST_FILES, owner.namespace, self._since_ms, describe, unlisted
            )


def _details(owner: Owner, count: int, view: State) -> Details:
    cause = f"no master has a good copy of {counted(count, 'file')} that it needs"
    if owner.kind is OwnerKind.RUN and (run := view.runs.get(RunId(owner.name))):
        link = f"/runs/{quote(run.id, safe='')}"
        return Details(f"run {run.name}", cause, ("status", run.id), link, run.id)
    return Details(str(owner), cause, _COMMANDS.get(owner.kind, ("cluster", "status")), "/cluster")
