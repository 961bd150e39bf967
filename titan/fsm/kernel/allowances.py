"""Bounds what apply creates from small commands, which could fill a master between two measurements."""

from __future__ import annotations

from titan.api.storage import WHOLE_CLUSTER, subject_of
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.state.model import Run, State
from titan.fsm.state.records import PipelineVersion
from titan.limits import JOB_MEMORY_BYTES, RUN_MEMORY_BYTES
from titan.spec.byte_sizes import format_size
from titan.spec.namespaces import qualified


def why_not_expand(state: State, namespace: str, *, size: int) -> Rejected | None:
    """Return why the namespace cannot grow by `size` bytes."""
    for name in (namespace, WHOLE_CLUSTER):
        account = state.storage.get(name)
        if account is None or account.expanded_bytes_max is None:
            continue
        if account.expanded_bytes + size > account.expanded_bytes_max:
            return Rejected(
                "too_large",
                f"another {format_size(size)} would exceed the memory budget of {subject_of(name)}; "
                "`titan cluster storage` shows what uses it",
            )
    return None


def expand(state: State, namespace: str, *, size: int) -> None:
    """Records that the namespace has grown by `size` bytes."""
    for name in (namespace, WHOLE_CLUSTER):
        if account := state.storage.get(name):
            account.expanded_bytes += size


def size_of_run(version: PipelineVersion) -> int:
    """Estimates the memory that a run of a saved pipeline takes."""
    return RUN_MEMORY_BYTES + version.size + version.count * JOB_MEMORY_BYTES


def run_launched(state: State, run: Run) -> None:
    """Records the run if it was made from a saved pipeline."""
    saved = state.pipelines.get(qualified(run.namespace, run.pipeline))
    if version := saved and saved.versions.get(run.pipeline_version):
        expand(state, run.namespace, size=size_of_run(version))
