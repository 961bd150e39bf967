"""Records what each limit has deleted from the history of a namespace. Owns `State.history_cuts`."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from titan.api.history import Segment
from titan.api.retention import HistoryCut
from titan.fsm.state.model import State
from titan.limits import HISTORY_CUTS_MAX
from titan.spec.version_gates import Since

REMOVED: Final = "*"  # stands for all namespaces that have been deleted


def of_run(limit: str, *, group: str, name: str, ended_ms: int) -> HistoryCut:
    """Describe the deletion of a run. `group` is its top-level run's pipeline, whose limits apply."""
    pipeline = _whose(limit, group)
    other = name if pipeline not in ("", name) else ""
    return HistoryCut(limit=limit, until_ms=ended_ms, runs=1, pipeline=pipeline, name=other)


def of_segment(limit: str, segment: Segment) -> HistoryCut:
    """Describe the deletion of all runs of a segment, whatever their names."""
    until_ms = max(segment.last_ms, segment.latest_ms)
    return HistoryCut(limit=limit, until_ms=until_ms, runs=segment.runs)


def of_files(limit: str, *, group: str, ended_ms: int) -> HistoryCut:
    """Describe the deletion of the files of one pipeline's runs."""
    pipeline = _whose(limit, group)
    return HistoryCut(limit=limit, until_ms=ended_ms, pipeline=pipeline, only_files=True)


def _whose(limit: str, group: str) -> str:
    return group if limit.startswith("pipeline.") else ""


def concerns(cut: HistoryCut, name: str) -> bool:
    """Return whether the cut may have deleted a run with this name or pipeline; "" matches any."""
    return cut.runs > 0 and (not name or cut.pipeline in ("", name) or cut.name == name)


def with_cut(known: tuple[HistoryCut, ...], cut: HistoryCut) -> tuple[HistoryCut, ...]:
    """Merge in a cut, keeping one per limit and name. If there are too many, join the oldest."""
    others = []
    for one in known:
        if replace(one, runs=cut.runs, until_ms=cut.until_ms) == cut:
            cut = replace(cut, runs=cut.runs + one.runs, until_ms=max(cut.until_ms, one.until_ms))
        else:
            others.append(one)
    named = [one for one in (*others, cut) if one.pipeline]
    if len(named) <= HISTORY_CUTS_MAX:
        return (*others, cut)
    others.remove(named[0])
    return with_cut((*others, cut), replace(named[0], pipeline="", name=""))


def namespace_is_removed(state: State, namespace: str) -> None:
    """Keep a removed namespace's cuts, without names: reports across namespaces still lack its runs."""
    for cut in state.history_cuts.pop(namespace, ()):
        if cut.runs:
            note(state, REMOVED, HistoryCut(limit="prune", until_ms=cut.until_ms, runs=cut.runs))


def note(state: State, namespace: str, cut: HistoryCut) -> None:
    """Add to the record."""
    if state.version >= Since.FAIR_RETENTION and cut.limit:
        state.history_cuts[namespace] = with_cut(state.history_cuts.get(namespace, ()), cut)
