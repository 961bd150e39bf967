"""Results that are used again: a job with `cache` is not run when its inputs, arguments and code are those
of an earlier run.

What is remembered is where the result is, not the result: it counts as long as that run is kept. The key
has all that the job is given by its declaration, its run and its parents; whatever else it looks at, such
as keys or the clock, does not count.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress
from typing import Final

import msgspec

from titan.api.states import JobState
from titan.fsm.files import artifacts
from titan.fsm.jobs import lifecycle
from titan.fsm.jobs.filling import filled_spec
from titan.fsm.jobs.reasons import clock
from titan.fsm.jobs.retry_policy import decode_spec
from titan.fsm.kernel.handlers import Turn
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import KnownResult
from titan.ids import JobId
from titan.limits import RESULTS_KNOWN_MAX
from titan.spec.model import JobSpec
from titan.spec.namespaces import qualified
from titan.spec.operations import ExpressionError

_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode
_GIVEN: Final = (  # what a job does and works on; not how often, where and how urgently
    *("file", "argv", "shell", "args", "env", "secrets", "call", "strict"),
    *("isolation", "image", "network", "python", "requirements", "requirements_file"),
    *("artifacts_in", "artifacts_out"),
)


def reuse(turn: Turn, run: Run, job: Job, spec: JobSpec) -> bool:
    """End the job with a result that is known, if there is one; not when somebody runs it again. `spec` has
    its values."""
    state = turn.state
    if job.id in run.reopened:
        return False
    known = state.results.get(_key_of(turn.state, run, job, spec))
    if known is None or turn.at.now_ms - known.ended_ms > spec.cache_ms:
        return False
    source = state.job(known.run, known.job)
    if (
        source is None
        or source.state is not JobState.COMPLETED
        or source.ended_ms != known.ended_ms
    ):
        return False  # forgotten, or run again
    job.output = source.output
    manifest = state.artifacts.get(known.run, {}).get(known.job)
    if manifest is not None:
        artifacts.keep_outputs(turn, run, job, manifest=manifest)
    reason = f"nothing has changed since run {known.run} at {clock(known.ended_ms)}"
    lifecycle.end(turn, run, job, to=JobState.COMPLETED, reason=reason)
    lifecycle.settle(turn, run, [job])
    return True


def remember(turn: Turn, run: Run, job: Job) -> None:
    """The job was run and has completed."""
    state, spec = turn.state, decode_spec(job)
    with suppress(ExpressionError):
        if spec.expressions:
            spec = filled_spec(state, run, spec)
        key = _key_of(state, run, job, spec)
        state.results.pop(key, None)
        while len(state.results) >= RESULTS_KNOWN_MAX:
            del state.results[next(iter(state.results))]
        state.results[key] = KnownResult(run.id, job.id, job.ended_ms)


def _key_of(state: State, run: Run, job: Job, spec: JobSpec) -> str:
    left = state.artifacts.get(run.id, {})
    parents = [run.jobs[name] for name in job.parents]
    takes = JobId(spec.id) if not spec.instance_of else spec.instance_of
    given = (
        (run.name, takes, spec.bundle or run.bundle, run.parameters),
        [getattr(spec, name) for name in _GIVEN],
        [(one.id, one.state.value, one.output, left.get(one.id)) for one in parents],
    )
    return qualified(run.namespace, hashlib.sha256(_encode(given)).hexdigest())
