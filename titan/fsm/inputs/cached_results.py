"""What the entries of the cache stand for, as their runs move to the archive and back.

An entry of an archived run has a copy of the result, which lasts as long as its job's `cache` says.
Deleting the run deletes the entry.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from msgspec.structs import replace

from titan.api.history import ExpireResults
from titan.api.states import JobState
from titan.fsm.files import blob_refs
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import State
from titan.fsm.state.records import ArchivedResult, CachedResult, KnownResult
from titan.fsm.state.watched import read_only
from titan.ids import Digest, RunId
from titan.spec.version_gates import Since


def result_of(state: State, known: KnownResult) -> CachedResult | None:
    """None if its run was deleted, or its job has run again."""
    if known.archived is not None:
        return known.archived.result
    source = state.job(known.run, known.job)
    if (
        source is None
        or source.state is not JobState.COMPLETED
        or source.ended_ms != known.ended_ms
        or known.attempts not in (0, source.attempts)
    ):
        return None
    run = read_only(state.runs)[known.run]
    has_remarks = state.version >= Since.CACHED_REMARKS
    return CachedResult(
        output=source.output,
        output_notes=source.output_notes,
        manifest=state.artifacts.get(known.run, {}).get(known.job),
        date=run.date,
        repeats_date=run.repeats_date,
        remark=source.reason if has_remarks else "",
        finding=source.history[-1].finding if has_remarks and source.history else (),
    )


def drop(turn: Turn, key: str) -> None:
    """Delete an entry, if there is one."""
    known = turn.state.results.pop(key, None)
    if known is not None and known.archived is not None:
        blob_refs.release(turn, known.archived.result.digests)


def copy_out(state: State, segment: Digest, runs: Mapping[RunId, tuple[RunId, str]]) -> None:
    """These runs are about to leave for the segment. Each has its top-level run and the group of that."""
    for key, known in state.results.items():
        if known.run not in runs or known.archived or not (result := result_of(state, known)):
            continue
        job = read_only(read_only(state.runs)[known.run].jobs)[known.job]
        (root, group), expires_ms = runs[known.run], known.ended_ms + decode_spec(job).cache_ms
        if expires_ms >= state.now_ms:
            copy = ArchivedResult(
                result=result, segment=segment, root=root, group=group, expires_ms=expires_ms
            )
            state.results[key] = replace(known, archived=copy)
            blob_refs.hold(state, result.digests)


def follow(turn: Turn, segment: Digest, moved: Mapping[RunId, Digest]) -> None:
    """The segment is gone. Its top-level runs are in other ones, back in memory, or deleted."""
    results = turn.state.results
    for key, known in list(results.items()):
        if (copy := known.archived) is None or copy.segment != segment:
            continue
        if copy.root in moved:
            results[key] = replace(known, archived=replace(copy, segment=moved[copy.root]))
        elif known.run in turn.state.runs:
            results[key] = replace(known, archived=None)
            blob_refs.release(turn, copy.result.digests)
        else:
            drop(turn, key)


def drop_copies(turn: Turn, is_over: Callable[[ArchivedResult], bool]) -> None:
    """Delete some of the entries of archived runs."""
    for key, known in list(turn.state.results.items()):
        if known.archived is not None and is_over(known.archived):
            drop(turn, key)


@handles(ExpireResults)
def expire_results(state: State, _: ExpireResults, at: Stamp) -> Outcome:
    """Their files go unless something else refers to them."""
    turn = Turn(state, at)
    drop_copies(turn, lambda copy: copy.expires_ms < at.now_ms)
    return turn.done()
