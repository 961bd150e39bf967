"""What the verbs that change a run share: edits of its jobs, and reruns."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from typing import NamedTuple

import msgspec

from titan.api.jobs import JobView
from titan.api.mutations import (
    Add,
    AnyEdit,
    VertexView,
)
from titan.api.operations import rerun_edit
from titan.api.repairs import Repaired, RepairRun
from titan.errors import NotFound
from titan.ids import Digest, JobId, RunId, strip_v1_prefix
from titan.sdk.caller import owner, several
from titan.sdk.code import CodeApi
from titan.spec.model import JobSpec


class Graph(NamedTuple):
    """A run's DAG at one revision, in submission order. Job states are the current ones."""

    revision: int
    jobs: tuple[VertexView, ...]


class MutationsApi(CodeApi):
    """Arguments named `run` take a run id or a handle. Every change answers the run's new revision."""

    async def _with_exact_name(self, run: object, edit: AnyEdit) -> AnyEdit:
        """The edit of the job that is meant: `DAG-x` may be its name, or Titan v1's way to say `x`."""
        name = str(getattr(edit, "job", ""))
        if name == strip_v1_prefix(name):
            return edit
        try:
            meant = (await self.get_job(name, run)).id
        except NotFound:
            meant = JobId(strip_v1_prefix(name))
        return msgspec.structs.replace(edit, job=meant)

    async def _yaml_edit(self, path: str | os.PathLike[str]) -> Add:
        """The edit that adds the jobs of a file; the cluster has their files by then."""

        loaded = await self._loaded(path, open_world=True)
        async with self._bundled(loaded) as (bundle, times):
            jobs = tuple(_in_bundle(job, bundle, times) for job in loaded.spec.jobs)
        return Add(jobs=jobs)

    async def set_priority(self, run: object, job: str, priority: int) -> int:
        """Sets the priority of a job that has not started; higher runs first. See `jobs.set`."""
        return await self.jobs.set(run, job, priority=priority)

    async def set_requirement(self, run: object, job: str, requirement: str | Iterable[str]) -> int:
        """Sets the worker tags of a job that has not started. See `jobs.set`."""
        return await self.jobs.set(run, job, worker_tags=requirement)

    async def set_resources(self, run: object, job: str, resources: Mapping[str, float]) -> int:
        """Sets the resource request of a job that has not started. See `jobs.set`."""
        return await self.jobs.set(run, job, resources=resources)

    async def set_parents(self, run: object, job: str, parents: Iterable[str]) -> int:
        """Sets the dependencies of a job that has not started. See `jobs.set`."""
        return await self.jobs.set(run, job, depends_on=list(several(parents)))

    async def rerun(
        self,
        run: object,
        *,
        from_: str = "",
        code: str | os.PathLike[str] | None = None,
        reason: str = "",
    ) -> int:
        """Reruns a run's failed jobs and the jobs that ended because of them. Returns the new
        revision.

        If no job failed, reruns the cancelled jobs. With `from_`, reruns that job and its descendants
        instead. The run keeps its history.

        `code` is a project folder or pipeline file to upload as the run's new code. Completed jobs
        keep their results; unfinished ones keep their recorded steps.
        """
        new = [] if code is None else [await self._use_code(run, code)]
        return await self.runs.mutate(run, [*new, rerun_edit(from_ or None)], reason=reason)

    async def rerun_from(
        self, run: object, job: str, *, code: str | os.PathLike[str] | None = None, reason: str = ""
    ) -> int:
        """Reruns a finished job and its descendants. Returns the new revision. See `rerun` for `code`."""
        new = [] if code is None else [await self._use_code(run, code)]
        return await self.runs.mutate(run, [*new, rerun_edit(job)], reason=reason)

    async def _rerun(
        self,
        run: object,
        jobs: Iterable[JobView],
        *,
        from_: str,
        code: str | os.PathLike[str] | None,
        keep_steps: bool,
        start_over: bool,
        old_code: bool,
        reason: str,
    ) -> tuple[int, list[str]]:
        """Return the new revision, and the affected jobs if the cluster names them.

        Only a repair takes the options, and gives new code to those of the run's `jobs` that wait.
        """
        run, named = RunId(str(run)), (JobId(from_),) if from_ else ()
        may_move = code is not None and any(job.history and job.state == "PENDING" for job in jobs)
        if not (keep_steps or start_over or old_code or may_move):
            return await self.rerun(run, from_=from_, code=code, reason=reason), []
        command = RepairRun(
            run=run,
            jobs=named,
            code=None if code is None else await self._use_code(run, code, moves_tasks=True),
            keep_steps=keep_steps,
            start_over=start_over,
            old_code=old_code,
            by=owner(),
            note=reason,
        )
        done = Repaired(*await self._write(command))
        return done.revision, [*done.jobs, *done.following]


def _in_bundle(job: JobSpec, digest: Digest, times: Digest) -> JobSpec:
    """The job with its own files, not those of the run that it joins."""
    return job if job.bundle else msgspec.structs.replace(job, bundle=digest, bundle_times=times)


def started_again(before: Iterable[JobView], after: Iterable[JobView]) -> list[str]:
    """The IDs of the jobs that had ended before a rerun, and that it restarted."""
    ended = {job.id: job.ended_ms for job in before if job.ended_ms}
    return [job.id for job in after if ended.get(job.id, job.ended_ms) != job.ended_ms]
