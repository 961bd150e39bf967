"""Says why `transient` had no effect on a job. `may_stay` of the leader and the worker decide that."""

from __future__ import annotations

from titan.api.states import JobState
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.transient.consumers import is_intermediate
from titan.limits import OUTPUT_BYTES_MAX, TRANSIENT_ATTEMPTS_MAX
from titan.spec.manifest import Manifest


def why_stored(state: State, run: Run, job: Job) -> str:
    """Return why the masters have the result of a completed transient job, else ""."""
    if not job.features & Feature.TRANSIENT or job.state is not JobState.COMPLETED:
        return ""
    manifest = state.artifacts.get(run.id, {}).get(job.id)
    if manifest is None:
        is_small = job.output and job.id not in run.foreach
        return f"the result has at most {OUTPUT_BYTES_MAX // 1024} KiB" if is_small else ""
    return "" if manifest.transient else _cause(run, job, manifest)


def _cause(run: Run, job: Job, manifest: Manifest) -> str:
    spec = decode_spec(job)
    keeps_files = spec.call is not None and spec.call.keeps_files
    causes = (
        (spec.cache_ms, "the result is cached"),
        (job.nodes > 1, "the job runs on several nodes"),
        (run.is_detached and not run.is_grown, "the call is detached"),
        (
            manifest.held_output and not is_intermediate(run, job),
            "no job of its run consumed the result",
        ),
        (manifest.held_output, "the result was read, or its future could outlive the run"),
        (keeps_files and spec.artifacts_out, "the call of a future declares artifacts"),
        (keeps_files and not spec.has_future, "the client or the cluster was older than 0.6.0"),
        (keeps_files and job.history and job.history[-1].finding, "the call wrote files"),
        (spec.keeps_files, "the job keeps undeclared files"),
        (job.attempts > TRANSIENT_ATTEMPTS_MAX, f"it had over {TRANSIENT_ATTEMPTS_MAX} attempts"),
        (
            not (spec.has_future or is_intermediate(run, job)),
            "no job consumes the result, or a gate comes first",
        ),
    )
    otherwise = (
        "its worker had no room or is limited to namespaces, an older worker was connected, "
        "or its consumer was added after it started"
    )
    return next((text for holds, text in causes if holds), otherwise)
