"""Finished runs leave the state for segments. Owns `State.segments`.

One command removes the runs and records their segment, so a run is always in exactly one of the two. The
record holds a reference to the segment's blob, and to the runs' files until those expire.

Every change replaces the table. Readers can therefore keep it, and detect a change by its identity.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterator, Sequence
from hashlib import blake2b

import msgspec
from msgspec.structs import replace

from titan.api.history import (
    ArchiveRuns,
    ExpireFiles,
    Remainder,
    ReplaceSegment,
    Segment,
    SegmentFiles,
)
from titan.fsm.files import blob_refs, checkpoints, log_packs
from titan.fsm.inputs import cached_results
from titan.fsm.jobs import cuts, retention
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.schedules.views import with_outcome
from titan.fsm.state.model import Run, State
from titan.fsm.state.packed import packed
from titan.fsm.state.watched import read_only
from titan.ids import Digest, JobId, RunId
from titan.spec.version_gates import Since


def family_of(state: State, root: RunId) -> list[Run] | None:
    """Return a finished top-level run and its sub-runs; None unless all of them are at rest."""
    names = [root, *state.families.get(root, ())]
    if root not in state.over or any(name not in state.under for name in names[1:]):
        return None
    if any(one in state.kin or one in state.unsettled or one in state.deploys for one in names):
        return None
    if any(one.may_be_read for name in names for one in state.held_results.get(name, {}).values()):
        return None  # The leader is storing them.
    runs = read_only(state.runs)
    if state.version >= Since.SETTLED_PAYMENTS and any(runs[name].pay_due_ms for name in names):
        return None  # A restored run would wait for a timer that no longer exists.
    jobs = (job for name in names for job in read_only(runs[name].jobs).values() if job.history)
    if state.cleanups and any(job.history[-1].attempt in state.cleanups for job in jobs):
        return None
    return [runs[name] for name in names]


def stamp(state: State, family: Sequence[Run]) -> bytes:
    """Compute a fingerprint that differs after every change that a finished run can undergo.

    It names its fields, because the encoding of whole records differs between releases.
    """
    facts = [
        (
            (run.id, run.created_ms, run.ended_ms, run.reopened.get(JobId(""), 0), run.revision),
            (len(run.jobs), run.cancelled, run.replaced_by, run.last_note, len(run.notes)),
            sorted(state.packs_of.get(run.id, ())),
            [tuple(manifest.digests) for manifest in state.artifacts.get(run.id, {}).values()],
            [(one.is_replaced, one.down_ms) for one in run.services.values()],
            len(run.inputs.scans) if run.inputs else 0,
            run.rollout and (run.rollout.phase, run.rollout.failure),
        )
        for run in family
    ]
    return blake2b(msgspec.msgpack.encode(facts), digest_size=8).digest()


def key_of(run: Run) -> tuple[int, int]:
    """Return the key by which lists sort a run that has jobs."""
    if call := packed(run):
        return call.created_ms, call.seq
    return run.created_ms, next((job.seq for job in read_only(run.jobs).values()), 0)


def group_of(root: Run) -> str:
    """Return the key of a family in `Segment.files`."""
    return root.pipeline or root.name


def files_of(state: State, run: Run) -> Iterator[Digest]:
    """Return the blobs that the run's record names, except its logs."""
    yield from blob_refs.of_run(run)
    for manifest in state.artifacts.get(run.id, {}).values():
        yield from manifest.digests
    for checkpoint in checkpoints.lasting(state, run.id).values():
        yield from checkpoint.digests
    for steps in state.steps.get(run.id, {}).values():
        yield from (step.blob for step in steps.made.values() if step.blob)


def logs_of(state: State, run: Run) -> Iterator[Digest]:
    """Return the digests of the run's log packs."""
    return (state.log_packs[number].digest for number in state.packs_of.get(run.id, ()))


def _sources_of(run: Run) -> Iterator[Digest]:
    if run.source_file:
        yield from filter(None, (run.source_file, run.bundle))
    for old in run.replaced_code:
        yield from filter(None, (old.source_file, old.bundle))


@handles(ArchiveRuns)
def archive_runs(state: State, cmd: ArchiveRuns, at: Stamp) -> Outcome:
    """Move runs into a segment atomically: it must not hold a run that is also in the state."""
    if refusal := _why_not_new(state, [cmd.segment]):
        return refusal
    families: dict[RunId, list[Run]] = {}
    for name, written in cmd.runs:
        family = family_of(state, name)
        if family is None or stamp(state, family) != written:
            return Rejected("conflict", f"run {name} has changed")
        families[name] = family
    if len({family[0].namespace: None for family in families.values()}) != 1:
        return Rejected("invalid", "a segment holds runs of one namespace")
    turn = Turn(state, at)
    _add(state, _segment_of(state, cmd.segment, list(families.values())))
    tops = {run.id: (name, group_of(each[0])) for name, each in families.items() for run in each}
    cached_results.copy_out(state, cmd.segment, tops)
    log_packs.drop_tails(state, set(tops))
    _keep_outcomes(state, tops)
    for name in families:
        retention.remove_family(turn, state.runs[name])
    return turn.done()


def _keep_outcomes(state: State, leaving: Container[RunId]) -> None:
    """Copy the outcomes of departing runs to their schedules, which continue to show them."""
    for name, schedule in read_only(state.schedules).items():
        now = [(one, with_outcome(state, one)) for one in schedule.firings]
        kept = tuple([new if old.run in leaving or new.run in leaving else old for old, new in now])
        if kept != schedule.firings:
            state.schedules[name].firings = kept


def _segment_of(state: State, digest: Digest, families: list[list[Run]]) -> Segment:
    groups: defaultdict[str, list[list[Run]]] = defaultdict(list)
    for family in families:
        groups[group_of(family[0])].append(family)
    revisions: dict[str, int] = {}
    for rollout in filter(None, (run.rollout for family in families for run in family)):
        for name, revision in rollout.revisions.items():
            revisions[name] = max(revision.number, revisions.get(name, 0))
    ends = [family[0].ended_ms for family in families]
    return Segment(
        digest=digest,
        namespace=families[0][0].namespace,
        runs=sum(map(len, families)),
        first_ms=min(ends),
        last_ms=max(ends),
        created_ms=max(run.created_ms for family in families for run in family),
        files={name: _files(state, alike) for name, alike in groups.items()},
        revisions=revisions,
        roots=len(families),
        latest_ms=max(run.ended_ms for family in families for run in family),
        jobs=sum(len(run.jobs) for family in families for run in family),
    )


def _files(state: State, families: list[list[Run]]) -> SegmentFiles:
    runs = [run for family in families for run in family]
    return SegmentFiles(
        ended_ms=max(family[0].ended_ms for family in families),
        digests=tuple(sorted({one: None for run in runs for one in files_of(state, run)})),
        logs=tuple(sorted({one: None for run in runs for one in logs_of(state, run)})),
        sources=tuple(sorted({one: None for run in runs for one in _sources_of(run)})),
    )


@handles(ReplaceSegment)
def replace_segment(state: State, cmd: ReplaceSegment, at: Stamp) -> Outcome:
    """Replace a segment with its remainders. Files that have expired meanwhile stay expired."""
    if refusal := why_not_replaced(state, cmd):
        return refusal
    turn = Turn(state, at)
    replace_with_remainders(turn, cmd)
    return turn.done()


def why_not_replaced(state: State, cmd: ReplaceSegment) -> Rejected | None:
    """Return a rejection if the state has changed since the leader read the segment."""
    if cmd.segment not in state.segments:
        return Rejected("conflict", "the segment is gone")
    return _why_not_new(state, [one.segment.digest for one in cmd.remainders])


def replace_with_remainders(turn: Turn, cmd: ReplaceSegment) -> None:
    """Carries out a command that has been checked."""
    old = turn.state.segments[cmd.segment]
    for one in cmd.remainders:
        _add(turn.state, _remainder(old, one))
    retention.remove_segment(turn, old, remainders=cmd.remainders, why=cmd.cuts)


def _remainder(old: Segment, new: Remainder) -> Segment:
    files = {}
    for name, (ended_ms, bits) in new.kept.items():
        if (known := old.files.get(name)) is not None:
            mask = bits.ljust(len(known.held) // 8 + 1, b"\0")
            kept = {one for at, one in enumerate(known.held) if mask[at // 8] >> at % 8 & 1}
            files[name] = SegmentFiles(
                ended_ms=ended_ms,
                digests=tuple([one for one in known.digests if one in kept]),
                logs=tuple([one for one in known.logs if one in kept]),
                sources=tuple([one for one in known.sources if one in kept]),
            )
    return replace(new.segment, namespace=old.namespace, files=files, revisions=old.revisions)


@handles(ExpireFiles)
def expire_files(state: State, cmd: ExpireFiles, at: Stamp) -> Outcome:
    """Release the files of some pipelines in a segment, and keep their records."""
    turn = Turn(state, at)
    if (segment := state.segments.get(cmd.segment)) is not None:
        left = dict(segment.files)
        for name in cmd.pipelines:
            if (files := left.pop(name, None)) is not None:
                blob_refs.release(turn, files.held)
                cut = cuts.of_files(cmd.limit, group=name, ended_ms=files.ended_ms)
                cuts.note(state, segment.namespace, cut)
        state.segments = state.segments | {cmd.segment: replace(segment, files=left)}
        if not cmd.spares_cache:
            cached_results.drop_copies(
                turn, lambda copy: copy.segment == cmd.segment and copy.group in cmd.pipelines
            )
    return turn.done()


def _why_not_new(state: State, digests: list[Digest]) -> Rejected | None:
    if any(digest not in state.blobs for digest in digests):
        return Rejected("unknown_blob", "no master holds the segment")
    if any(digest in state.segments or digests.count(digest) > 1 for digest in digests):
        return Rejected("conflict", "the segment is in the archive already")
    return None


def _add(state: State, segment: Segment) -> None:
    state.segments = state.segments | {segment.digest: segment}
    blob_refs.hold(state, blob_refs.of_segment(segment))
