"""Tells a worker which large inputs no other job of the run still needs.

This is only a hint. A worker that is asked for such a blob again verifies, fetches or recomputes it.
"""

from __future__ import annotations

from itertools import islice

import msgspec

from titan.api.states import JobState
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.transient import consumers
from titan.ids import Digest, JobId
from titan.limits import LAST_INPUT_BYTES_MIN, TRANSIENT_SEARCH_JOBS_MAX
from titan.wire.messages import RunAttempt


def with_last_inputs(state: State, order: RunAttempt) -> RunAttempt:
    if not order.inputs and not order.large_results:
        return order
    if order.is_recomputed:  # a completed consumer of its inputs may have to run again too
        return order
    run = state.runs[order.run]
    job = run.jobs[state.attempts[order.attempt].job]
    last: list[Digest] = []
    for name, manifest in consumers.inputs(state, run, job):
        sizes = {one.digest: one.size for one in manifest.files}
        sizes[manifest.output] = manifest.output_size
        large = [digest for digest, size in sizes.items() if size >= LAST_INPUT_BYTES_MIN]
        held = state.held_results.get(run.id, {}).get(name)
        if large and not (held and held.may_be_read) and _is_last_consumer(run, job, source=name):
            last += large
    return msgspec.structs.replace(order, last_inputs=tuple(last)) if last else order


def _is_last_consumer(run: Run, job: Job, *, source: JobId) -> bool:
    if source not in run.jobs or run.jobs[source].features & Feature.CACHED:
        return False  # later runs need a cached result
    below = consumers.descendants(run, source)
    return (
        not any(
            one.id != job.id
            and one.state is not JobState.COMPLETED
            and consumers.consumes(run, one, source=source)
            for one in islice(below, TRANSIENT_SEARCH_JOBS_MAX)
        )
        and next(below, None) is None
    )
