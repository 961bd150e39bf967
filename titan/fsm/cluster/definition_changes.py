"""Atomic changes to pipelines, schedules and triggers: every step is checked before any is applied.

One log entry applies a whole change, in slices (`kernel/slices.py`), so no other command sees a part of it.
Owns `State.pipeline_batches`. An abandoned batch is dropped by the first change after it has expired.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec

from titan.api.pipeline_changes import ApplyPipelineChanges, StagePipelineChanges, Step, name_of
from titan.api.pipelines import SavePipeline
from titan.api.schedules import SetSchedule
from titan.api.triggers import SetTriggers
from titan.fsm.cluster.definition_plan import DryRun, revision_of, slices_of, why_not_declared
from titan.fsm.kernel.handlers import HANDLERS, Stamp, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.kernel.slices import Sliced, count_as, each
from titan.fsm.namespaces import generations
from titan.fsm.pipelines import handlers as pipelines
from titan.fsm.rules.namespace_capacity import limit_in, pipelines_counted_with
from titan.fsm.schedules import handlers as schedules
from titan.fsm.state.model import State
from titan.fsm.state.records import PipelineBatch
from titan.fsm.triggers import handlers as triggers
from titan.ids import DEFAULT_NAMESPACE
from titan.limits import (
    MIB,
    NAME_CHARS_MAX,
    PIPELINE_BATCH_BYTES_MAX,
    PIPELINE_BATCH_STEPS_MAX,
    STAGE_TTL_MS,
)
from titan.spec.messages import msg
from titan.spec.namespaces import plain

_PART_BYTES: Final = 4096  # charged per part, so that the byte limit also bounds their number
_BYTES_PER_SLICE: Final = 8192  # of a part that is decoded
_decoder = msgspec.msgpack.Decoder(tuple[Step, ...])
_revisions_decoder = msgspec.msgpack.Decoder(dict[str, str])


@handles(StagePipelineChanges)
def stage_changes(state: State, cmd: StagePipelineChanges, at: Stamp) -> Sliced[Outcome]:
    """Keep one more part of a batch."""
    if not 0 < len(plain(cmd.batch)) <= NAME_CHARS_MAX:
        return Rejected("invalid", f"a batch id must have 1 to {NAME_CHARS_MAX} characters")
    refusal = yield from _check(cmd.steps, partial(why_not_declared, state))
    staged = refusal or _staged(state, cmd.batch, at, count=cmd.part)
    if isinstance(staged, Rejected):
        return staged
    encoded = yield from each(cmd.steps, _as_released)
    revisions = (msgspec.msgpack.encode(cmd.revisions),) if cmd.revisions else ()
    batches = _unexpired(state, at)
    batches[cmd.batch] = PipelineBatch(
        client=at.client,
        parts=(*staged.parts, msgspec.msgpack.encode(encoded)),
        expires_ms=at.now_ms + STAGE_TTL_MS,
        revisions=staged.revisions + revisions,
    )
    parts = (part for batch in batches.values() for part in batch.parts + batch.revisions)
    limit = limit_in(state, PIPELINE_BATCH_BYTES_MAX, formerly=8 * MIB)
    if sum(len(part) + _PART_BYTES for part in parts) > limit:
        why = f"pending pipeline changes exceed {limit} bytes"
        return Rejected(
            "stage_full", f"{why}; wait two minutes, then change fewer pipelines at once"
        )
    state.pipeline_batches = batches
    return Applied()


def _as_released(step: Step) -> msgspec.Raw:
    """Encode a step with the size that released masters count against the limit.

    msgspec writes a longer header once a struct declares 16 keys, as `SavePipeline` does from version 11.
    """
    data = msgspec.msgpack.encode(step)
    if isinstance(step, SavePipeline) and data[:2] == b"\xde\0" and data[2] < 16:
        data = bytes([0x80 | data[2]]) + data[3:]
    return msgspec.Raw(data)


@handles(ApplyPipelineChanges)
def apply_changes(state: State, cmd: ApplyPipelineChanges, at: Stamp) -> Sliced[Outcome]:
    """Apply all steps or none."""
    refusal = yield from _check(cmd.steps, partial(why_not_declared, state))
    staged = refusal or _staged(state, cmd.batch, at, count=cmd.parts)
    if isinstance(staged, Rejected):
        return staged
    cmd = yield from _joined(staged, cmd)
    if refusal := (yield from _why_not(state, cmd, at)):
        return refusal
    state.pipeline_batches = _unexpired(state, at)
    state.pipeline_batches.pop(cmd.batch, None)
    if at.namespace != DEFAULT_NAMESPACE:  # readers hide its rows from others only once it exists
        generations.begin(state, at.namespace, now_ms=at.now_ms)
    values, audited, changed = [], [], []
    steps = deque(cmd.steps)
    del cmd  # Freeing the jobs of all steps at the end would stall the master.
    while steps:
        step = steps.popleft()
        done = _apply(state, step, at)
        values.append(done.value)
        bare = msgspec.structs.replace(step, jobs=()) if isinstance(step, SavePipeline) else step
        audited.append((bare, done))
        if isinstance(step, SavePipeline | SetSchedule):
            changed.append(step.name)
        yield done.events
        yield from count_as(slices_of(step) - 1)
    yield from pipelines.after_saving(state, changed, at)
    return Applied(values, steps=tuple(audited))


def _joined(staged: PipelineBatch, cmd: ApplyPipelineChanges) -> Sliced[ApplyPipelineChanges]:
    """Return the command with all steps and revisions, and with its owner in every step."""

    def signed(step: Step) -> Step:
        field = step.rules.caller
        return msgspec.structs.replace(step, **{field: cmd.owner}) if field else step

    steps: list[Step] = []
    for part in staged.parts:
        steps += yield from each(_decoder.decode(part), signed)
        yield from count_as(len(part) // _BYTES_PER_SLICE)
    steps += yield from each(cmd.steps, signed)
    revisions: dict[str, str] = {}
    for part in staged.revisions:
        revisions |= _revisions_decoder.decode(part)
        yield ()
    return msgspec.structs.replace(cmd, steps=tuple(steps), revisions=revisions | cmd.revisions)


def _unexpired(state: State, at: Stamp) -> dict[str, PipelineBatch]:
    return {name: one for name, one in state.pipeline_batches.items() if one.expires_ms > at.now_ms}


def _staged(state: State, name: str, at: Stamp, *, count: int) -> PipelineBatch | Rejected:
    """Return the caller's own batch, if it has exactly `count` parts."""
    batch = _unexpired(state, at).get(name)
    if batch is None and not count:
        return PipelineBatch(client=at.client, parts=(), expires_ms=0)
    if batch is None or batch.client != at.client or len(batch.parts) != count:
        return Rejected(
            "stage_incomplete", "the staged pipeline changes are incomplete or have expired"
        )
    return batch


def _check(steps: Sequence[Step], check: Callable[[Step], object]) -> Sliced[Rejected | None]:
    """Return the first refusal of a step, with the name of its pipeline."""
    for step in steps:
        if isinstance(found := check(step), Rejected):
            return Rejected(found.code, f"{plain(name_of(step))[:200]}: {found.why}")
        yield from count_as(slices_of(step))
    return None


def _why_not(state: State, cmd: ApplyPipelineChanges, at: Stamp) -> Sliced[Rejected | None]:
    limit = limit_in(state, PIPELINE_BATCH_STEPS_MAX, formerly=6000)
    if len(cmd.steps) > limit:
        return Rejected("too_large", f"a change can have at most {limit} steps")
    if len(cmd.owner) > NAME_CHARS_MAX:
        return Rejected("invalid", msg("owner can have at most {} characters", NAME_CHARS_MAX))
    names: dict[str, None] = {}
    yield from each(map(name_of, cmd.steps), names.setdefault)
    for name in names:
        if refusal := why_stale(state, cmd, name):
            return refusal
        yield ()
    dry_run = DryRun(state, at, saved=(yield from pipelines_counted_with(state, names)))
    refusal = yield from _check(cmd.steps, dry_run.take)
    return refusal or (yield from _check(cmd.steps, dry_run.why_not_finally))


def why_stale(state: State, cmd: ApplyPipelineChanges, name: str) -> Rejected | None:
    """Refuse a change that was prepared from an earlier state of this pipeline."""
    saved, short = state.pipelines.get(name), plain(name)
    latest = 0 if saved is None else saved.latest.number
    base = cmd.base_versions.get(short, latest)
    if base != latest:
        what = f"is at version {latest}, not {base}" if base else "already exists"
        return Rejected(
            "stale_base", f"pipeline '{short[:200]}' {what if latest else 'does not exist'}"
        )
    if short in cmd.revisions and cmd.revisions[short] != revision_of(state, name):
        return Rejected("stale_base", f"pipeline '{short[:200]}' was changed in the meantime")
    return None


def _apply(state: State, step: Step, at: Stamp) -> Applied:
    match step:
        case SavePipeline():
            return pipelines.apply_save(state, step, at)
        case SetSchedule():
            done = schedules.apply_set(state, step, at)
            state.schedules[step.name].from_file = True
            return done
        case SetTriggers():
            done = triggers.apply_set(state, step, at)
            for name in done.value:
                state.triggers[name].from_file = True
            return done
    deleted = HANDLERS[type(step)](state, step, at)
    assert isinstance(deleted, Applied), "the dry run has found what it deletes"
    return deleted
