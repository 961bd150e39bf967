"""Atomic changes to pipelines, schedules and triggers: every step is checked before any is applied.

Owns `State.pipeline_batches`. An abandoned batch is dropped by the first change after it has expired.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from titan.api.pipeline_changes import ApplyPipelineChanges, StagePipelineChanges, Step, name_of
from titan.api.pipelines import SavePipeline
from titan.api.schedules import SetSchedule
from titan.api.triggers import SetTriggers
from titan.fsm.cluster.definition_plan import DryRun, revision_of, why_not_declared
from titan.fsm.kernel.handlers import HANDLERS, Stamp, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.pipelines import handlers as pipelines
from titan.fsm.schedules import handlers as schedules
from titan.fsm.state.model import State
from titan.fsm.state.records import PipelineBatch
from titan.fsm.triggers import handlers as triggers
from titan.limits import (
    NAME_CHARS_MAX,
    PIPELINE_BATCH_BYTES_MAX,
    PIPELINE_BATCH_STEPS_MAX,
    STAGE_TTL_MS,
)
from titan.spec.messages import msg
from titan.spec.namespaces import plain

_PART_BYTES: Final = 4096  # charged per part, so that the byte limit also bounds their number
_decoder = msgspec.msgpack.Decoder(tuple[Step, ...])


@handles(StagePipelineChanges)
def stage_changes(state: State, cmd: StagePipelineChanges, at: Stamp) -> Outcome:
    """Keep one more part of a batch."""
    if not 0 < len(plain(cmd.batch)) <= NAME_CHARS_MAX:
        return Rejected("invalid", f"a batch id must have 1 to {NAME_CHARS_MAX} characters")
    parts = _why_not_declared(state, cmd.steps) or _staged(state, cmd.batch, at, count=cmd.part)
    if isinstance(parts, Rejected):
        return parts
    batches = _unexpired(state, at)
    batches[cmd.batch] = PipelineBatch(
        client=at.client,
        parts=(*parts, msgspec.msgpack.encode(cmd.steps)),
        expires_ms=at.now_ms + STAGE_TTL_MS,
    )
    size = sum(len(part) + _PART_BYTES for one in batches.values() for part in one.parts)
    if size > PIPELINE_BATCH_BYTES_MAX:
        why = f"pending pipeline changes exceed {PIPELINE_BATCH_BYTES_MAX} bytes"
        return Rejected(
            "stage_full", f"{why}; wait two minutes, then change fewer pipelines at once"
        )
    state.pipeline_batches = batches
    return Applied()


@handles(ApplyPipelineChanges)
def apply_changes(state: State, cmd: ApplyPipelineChanges, at: Stamp) -> Outcome:
    """Apply all steps or none."""
    parts = _why_not_declared(state, cmd.steps) or _staged(state, cmd.batch, at, count=cmd.parts)
    if isinstance(parts, Rejected):
        return parts
    steps = [
        msgspec.structs.replace(step, **{step.rules.caller: cmd.owner})
        if step.rules.caller
        else step
        for part in (*map(_decoder.decode, parts), cmd.steps)
        for step in part
    ]
    refusal = _why_not(state, cmd, steps, at)
    if refusal is not None:
        return refusal
    state.pipeline_batches = _unexpired(state, at)
    state.pipeline_batches.pop(cmd.batch, None)
    outcomes = [_apply(state, step, at) for step in steps]
    done = Applied(
        [one.value for one in outcomes],
        tuple([event for one in outcomes for event in one.events]),
        tuple(zip(steps, outcomes, strict=True)),
    )
    changed = (name_of(step) for step in steps if isinstance(step, SavePipeline | SetSchedule))
    return pipelines.after_saving(state, list(changed), at, done)


def _unexpired(state: State, at: Stamp) -> dict[str, PipelineBatch]:
    return {name: one for name, one in state.pipeline_batches.items() if one.expires_ms > at.now_ms}


def _staged(state: State, name: str, at: Stamp, *, count: int) -> tuple[bytes, ...] | Rejected:
    """Return the parts of the caller's own batch, if there are exactly `count`."""
    batch = _unexpired(state, at).get(name)
    if batch is None and not count:
        return ()
    if batch is None or batch.client != at.client or len(batch.parts) != count:
        return Rejected(
            "stage_incomplete", "the staged pipeline changes are incomplete or have expired"
        )
    return batch.parts


def _why_not_declared(state: State, steps: Sequence[Step]) -> Rejected | None:
    return next(
        (_about(step, why) for step in steps if (why := why_not_declared(state, step))), None
    )


def _why_not(
    state: State, cmd: ApplyPipelineChanges, steps: Sequence[Step], at: Stamp
) -> Rejected | None:
    if len(steps) > PIPELINE_BATCH_STEPS_MAX:
        return Rejected("too_large", f"a change can have at most {PIPELINE_BATCH_STEPS_MAX} steps")
    if len(cmd.owner) > NAME_CHARS_MAX:
        return Rejected("invalid", msg("owner can have at most {} characters", NAME_CHARS_MAX))
    for name in dict.fromkeys(map(name_of, steps)):
        if refusal := why_stale(state, cmd, name):
            return refusal
    dry_run = DryRun(state, at, steps)
    for step in steps:
        outcome = dry_run.take(step)
        if isinstance(outcome, Rejected):
            return _about(step, outcome)
    return next((_about(one, why) for one in steps if (why := dry_run.why_not_finally(one))), None)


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


def _about(step: Step, refusal: Rejected) -> Rejected:
    return Rejected(refusal.code, f"{plain(name_of(step))[:200]}: {refusal.why}")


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
