"""Answers the queries about artifact keys and the output files of jobs for `views.py`."""

from __future__ import annotations

from itertools import islice

from titan.api.files import ArtifactView, GetArtifact, GetOutputs, ListArtifacts, OutputsView
from titan.errors import NotFound
from titan.fsm.jobs.foreach import instances
from titan.fsm.state.model import State
from titan.fsm.state.records import ArtifactKey
from titan.ids import JobId
from titan.limits import LIST_PAGE_MAX


def get_artifact(state: State, query: GetArtifact) -> ArtifactView | None:
    found = state.artifact_keys.get(query.key)
    return None if found is None else _view(query.key, found)


def list_artifacts(state: State, query: ListArtifacts) -> list[ArtifactView]:
    wanted = (
        key for key in state.artifact_keys if key.startswith(query.prefix) and key > query.after
    )
    keys = sorted(wanted)[: max(1, min(query.limit, LIST_PAGE_MAX))]
    return [_view(key, state.artifact_keys[key]) for key in keys]


def _view(key: str, found: ArtifactKey) -> ArtifactView:
    return ArtifactView(
        key=key,
        digest=found.digest,
        size=found.size,
        name=found.name,
        mode=found.mode,
        published_ms=found.published_ms,
        run=found.run,
        job=found.job,
    )


def get_outputs(state: State, query: GetOutputs) -> list[OutputsView]:
    """Return one job's output files, or a page of the jobs that have any. Raises `NotFound`."""
    run = state.runs.get(query.run)
    if run is None:
        raise NotFound(f"run {query.run} not found")
    manifests = state.artifacts.get(query.run, {})
    if query.job:
        job = JobId(query.job)
        if job not in run.jobs:
            raise NotFound(f"run {query.run} has no job '{query.job}'")
        those = instances(run, job) if query.instances else []
        names = [name for name in (job, *those) if name in manifests]
        if query.after in names:
            names = names[names.index(JobId(query.after)) + 1 :]
    else:
        names = sorted(name for name in manifests if name > query.after)
    page = islice(names, max(1, min(query.limit, LIST_PAGE_MAX)))
    return [OutputsView(job=name, manifest=manifests[name]) for name in page]
