"""Divides a large repair into batches by where its runs are. See `titan/api/repair_batches.py`."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Final

from titan import limits
from titan.api.repairs import Repair
from titan.api.tasks import CANCELLED, COMPLETED, FAILED
from titan.fsm.queries.repairs import search_of
from titan.ids import Digest, RunId
from titan.master.history import index
from titan.master.history.index import Found, Where

INDEPENDENT: Final = "(date = '' AND origin != 'trigger')"  # as `is_independent` decides


def may_be_archived(repair: Repair) -> bool:
    """Return whether the filters can select a finished run."""
    return repair.action != "cancel" and repair.calls in ("", FAILED, COMPLETED, CANCELLED)


def archived_candidates(namespace: str, repair: Repair) -> Where:
    """Return the condition for the archived runs that the filters may select."""
    where = index.matching(namespace, search_of(repair)) & Where("root = id")
    if repair.failure:
        where &= index.marked(namespace, index.FAILURE + repair.failure)
    if repair.calls:
        where &= Where("state = ?", (repair.calls.upper(),))
    elif not repair.state:
        tolerant = index.marked(namespace, index.TOLERANT)
        where &= Where(f"state = 'FAILED' OR {tolerant.sql}", tolerant.values)
    return where


def batches_of(*places: list[RunId]) -> list[list[RunId]]:
    """Return batches that each come from one place, or none if one plan can take all the runs."""
    if sum(map(len, places)) <= limits.REPAIR_RUNS_MAX:
        return []
    size = limits.REPAIR_BATCH_RUNS
    return [runs[at : at + size] for runs in places for at in range(0, len(runs), size)]


def by_segment(runs: Iterable[RunId], found: Mapping[RunId, Found]) -> list[list[RunId]]:
    """Group those of the runs that are archived, keeping their order."""
    groups = defaultdict[Digest, list[RunId]](list)
    for run in runs:
        if run in found:
            groups[found[run].segment].append(run)
    return list(groups.values())
