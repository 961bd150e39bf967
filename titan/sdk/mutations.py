"""Changing a live run: its graph, revisions and undo, running jobs again, the dead-letter queue."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Iterable, Mapping
from typing import Any, Final, NamedTuple, cast

import msgspec

from titan.api.jobs import JobView
from titan.api.mutations import (
    CLOSED_RUN,
    Add,
    AnyEdit,
    DeadView,
    GetGraph,
    GraphView,
    ListDead,
    ListRevisions,
    Rerun,
    RevisionView,
    Undo,
    VertexView,
)
from titan.api.operations import rerun_edit
from titan.api.repairs import Repaired, RepairRun
from titan.api.states import JobState
from titan.api.steps import WAIT_WORK, ListSteps, StepCounts, StepView
from titan.common.user_log import warn, warn_caller
from titan.errors import Conflict, NotFound, UserError
from titan.ids import Digest, JobId, RunId, strip_v1_prefix
from titan.limits import LIST_PAGE_MAX
from titan.sdk.caller import owner, several
from titan.sdk.code import CodeApi
from titan.sdk.edits import RunEdits
from titan.sdk.jobs.job import TitanJob
from titan.sdk.repairs import RepairsApi
from titan.sdk.repeated_steps import announce, count_steps
from titan.spec.model import JobSpec
from titan.spec.version_gates import Since

_REPLAYED_AT_ONCE: Final = 1000  # so many names fit into one entry of the log


class Graph(NamedTuple):
    """A run's DAG at one revision, in submission order. Job states are the current ones."""

    revision: int
    jobs: tuple[VertexView, ...]


class MutationsApi(CodeApi):
    """Arguments named `run` take a run id or a handle. Every change answers the run's new revision."""

    # --- changing -------------------------------------------------------------------------------

    async def mutate(
        self,
        run: object,
        edits: RunEdits | Iterable[AnyEdit],
        *,
        if_revision: int = 0,
        note: str = "",
    ) -> int:
        """Atomically applies edits to an active run. Returns the new revision.

        Raises `Conflict` (`revision_changed`) if `if_revision` is set and is not the run's revision,
        and `Conflict` or `InvalidSpec` if the edits cannot be applied.
        """
        listed = list(edits.edits if isinstance(edits, RunEdits) else edits)
        listed = [await self._with_exact_name(run, one) for one in listed]
        if isinstance(edits, RunEdits) and edits.jobs:
            listed.insert(0, Add(jobs=await self._prepare(run, edits.jobs)))
        announce(await count_steps(self._cluster, str(run), listed))
        revision: int = await self._cluster.operations.edit(
            str(run), listed, if_revision=if_revision, reason=note
        )
        if isinstance(edits, RunEdits):
            edits.revision = revision
        return revision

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

    async def add_yaml(
        self,
        run: object,
        path: str | os.PathLike[str],
        *,
        if_revision: int = 0,
        note: str = "",
    ) -> int:
        """Adds the jobs in a pipeline YAML file to a run. Returns the new revision.

        They may depend on existing jobs, and get the run's parameters. Pipeline-level settings are
        ignored, with a warning if the file's parameters are not the run's.
        """
        from titan.pipeline_file.loader import load_pipeline

        own = (await asyncio.to_thread(load_pipeline, path, open_world=True)).spec.inputs
        has = (await self.get_run(run)).parameters if own else {}
        if lacking := [name for name in own if name not in has]:
            warn(
                "unused_setting",
                f"added jobs get the run's parameters, which lack {', '.join(lacking)} of {path}; "
                "give them such values under `env`",
            )
        added = await self._yaml_edit(path)
        return await self.mutate(run, [added], if_revision=if_revision, note=note)

    async def _add_to_run(
        self,
        run: object,
        jobs: Iterable[TitanJob] | str | os.PathLike[str],
        *,
        if_revision: int = 0,
        note: str = "",
    ) -> int:
        """Adds jobs, or those of a YAML file, to an active run. Returns the new revision."""
        if isinstance(jobs, str | os.PathLike):
            return await self.add_yaml(run, jobs, if_revision=if_revision, note=note)
        edits = RunEdits()
        for job in jobs:
            edits.add(job)
        return await self.mutate(run, edits, if_revision=if_revision, note=note)

    async def _yaml_edit(self, path: str | os.PathLike[str]) -> Add:
        """The edit that adds the jobs of a file; the cluster has their files by then."""
        from titan.pipeline_file.loader import load_pipeline

        loaded = await asyncio.to_thread(lambda: load_pipeline(path, open_world=True))
        async with self._bundled(loaded) as (bundle, times):
            jobs = tuple(_in_bundle(job, bundle, times) for job in loaded.spec.jobs)
        return Add(jobs=jobs)

    @contextlib.asynccontextmanager
    async def changing(
        self, run: object, *, if_revision: int = 0, note: str = ""
    ) -> AsyncIterator[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises."""
        edits = RunEdits()
        yield edits
        if edits.edits or edits.jobs:
            await self.mutate(run, edits, if_revision=if_revision, note=note)

    async def set_job(
        self, run: object, job: str, *, if_revision: int = 0, reason: str = "", **fields: Any
    ) -> int:
        """Updates a job that has not started. Returns the run's new revision.

        Accepts `worker_tags`, `resources`, `priority`, `depends_on`, `affinity`, `retries`,
        `timeout`, `args` and `env`.
        """
        edits = RunEdits().set(job, **fields)
        return await self.mutate(run, edits, if_revision=if_revision, note=reason)

    async def set_priority(self, run: object, job: str, priority: int) -> int:
        """Sets the priority of a job that has not started; higher runs first. See `set_job`."""
        return await self.set_job(run, job, priority=priority)

    async def set_requirement(self, run: object, job: str, requirement: str | Iterable[str]) -> int:
        """Sets the worker tags of a job that has not started. See `set_job`."""
        return await self.set_job(run, job, requirement=requirement)

    async def set_resources(self, run: object, job: str, resources: Mapping[str, float]) -> int:
        """Sets the resource request of a job that has not started. See `set_job`."""
        return await self.set_job(run, job, resources=resources)

    async def set_parents(self, run: object, job: str, parents: Iterable[str]) -> int:
        """Sets the dependencies of a job that has not started. See `set_job`."""
        return await self.set_job(run, job, parents=list(several(parents)))

    async def skip(self, run: object, job: str, *, if_revision: int = 0, note: str = "") -> int:
        """Skips a job that has not started or has failed. Returns the run's new revision.

        If it has not started, the trigger rules of its children determine whether they run. After a
        failed job, the run continues without it.
        """
        return await self.mutate(run, RunEdits().skip(job), if_revision=if_revision, note=note)

    async def reroute(
        self,
        run: object,
        job: str,
        requirement: str | Iterable[str] | None = None,
        *,
        affinity: bool | None = None,
        restart: bool = False,
        if_revision: int = 0,
        reason: str = "",
    ) -> int:
        """Moves a job to another worker. Returns the run's new revision.

        A running job requires `restart`, which stops it and starts it again.
        """
        edits = RunEdits().reroute(job, requirement, affinity=affinity, restart=restart)
        return await self.mutate(run, edits, if_revision=if_revision, note=reason)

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
        keep their results; checkpoints and steps from other code are discarded.
        """
        new = [] if code is None else [await self._use_code(run, code)]
        return await self.mutate(run, [*new, rerun_edit(from_ or None)], note=reason)

    async def rerun_from(
        self, run: object, job: str, *, code: str | os.PathLike[str] | None = None, reason: str = ""
    ) -> int:
        """Reruns a finished job and the descendants that ended because of it. Returns the new
        revision. See `rerun` for `code`.
        """
        new = [] if code is None else [await self._use_code(run, code)]
        return await self.mutate(run, [*new, rerun_edit(job)], note=reason)

    async def _rerun_jobs(
        self,
        run: object,
        *,
        from_: str = "",
        code: str | os.PathLike[str] | None = None,
        latest: bool = False,
        keep_steps: bool = False,
        old_code: bool = False,
        reason: str = "",
    ) -> list[str]:
        """Reruns a run's failed jobs and the jobs that ended because of them. Returns their IDs.

        If no job failed, reruns the cancelled jobs. With `from_`, reruns that job and its descendants
        instead. The run keeps its history.

        `code` is a project folder or pipeline file to upload as the run's new code. Completed jobs
        keep their results; checkpoints and steps from other code are discarded.

        `latest` uses the saved pipeline's latest version, as `runs.repair` does. If the run cannot
        take that version, a warning names the new run that replaces it.

        With `keep_steps`, unfinished tasks keep their steps despite new code or secrets, and suspended
        ones take the new code too. A task whose code does not replay fails before its first new step,
        and `old_code` takes it back.
        """
        if latest + (code is not None) + old_code > 1:
            raise UserError("latest, code and old_code are mutually exclusive")
        if (keep_steps or old_code) and not latest:
            kept = await self._rerun_with_steps(
                run, from_=from_, code=code, old_code=old_code, reason=reason
            )
            return [*kept.jobs, *kept.following]
        before = await self.list_jobs(run)
        if not latest:
            await self.rerun(run, from_=from_, code=code, reason=reason)
            return started_again(before, await self.list_jobs(run))
        repairs = cast("RepairsApi", self)  # every client has both parts
        found = await repairs._repair(
            str(run), jobs=from_ or (), latest=True, keep_steps=keep_steps, reason=reason
        )
        for one in found.refused:
            raise Conflict(f"run {run}: {one.why}", reason=one.refused)
        for one in found.runs:
            if one.new_run:
                warn_caller(
                    "replaced_run", f"run {one.new_run} replaces {run}: {one.why}", stacklevel=3
                )
                return [job.id for job in await self.list_jobs(one.new_run)]
            if keep_steps:
                return [*one.jobs, *one.following]
        return started_again(before, await self.list_jobs(run))

    async def _rerun_with_steps(
        self,
        run: object,
        *,
        from_: str,
        code: str | os.PathLike[str] | None,
        old_code: bool,
        reason: str,
    ) -> Repaired:
        await self._need_version(Since.INHERITANCE, what="keeping steps")
        counts = await count_steps(self._cluster, str(run), [rerun_edit(from_ or None)])
        lost = counts.repeated_steps - counts.keepable_steps
        if lost and not (from_ and await self._has_finished_steps(run, from_)):
            announce(StepCounts(lost))
        command = RepairRun(
            run=RunId(str(run)),
            jobs=(JobId(from_),) if from_ else (),
            code=None if code is None else await self._use_code(run, code, moves_tasks=True),
            keep_steps=True,
            old_code=old_code,
            by=owner(),
            note=reason,
        )
        return Repaired(*await self._write(command))

    async def _has_finished_steps(self, run: object, job: str) -> bool:
        """Tell whether the job's steps have lost their results, so that keeping them is refused."""
        query = ListSteps(run=RunId(str(run)), job=JobId(job))
        steps = await self._cluster.read(query, list[StepView])
        return any(not step.is_kept and step.work != WAIT_WORK for step in steps)

    async def _rerun_job(
        self,
        run: object,
        job: str,
        *,
        code: str | os.PathLike[str] | None = None,
        keep_steps: bool = False,
        old_code: bool = False,
        reason: str = "",
    ) -> list[str]:
        """Reruns a finished job and the descendants that ended because of it. Returns their IDs.

        See `runs.rerun` for `code`, `keep_steps` and `old_code`.
        """
        if job and (keep_steps or old_code):
            return await self._rerun_jobs(
                run, from_=job, code=code, keep_steps=keep_steps, old_code=old_code, reason=reason
            )
        before = await self.list_jobs(run)
        await self.rerun_from(run, job, code=code, reason=reason)
        return started_again(before, await self.list_jobs(run))

    async def undo(self, run: object, revision: int = 0) -> int:
        """Undoes a revision, by default the latest. Raises `Conflict` if it cannot be undone."""
        return await self.mutate(run, [Undo(revision=revision)])

    # --- looking --------------------------------------------------------------------------------

    async def graph(self, run: object, at: int = 0) -> Graph:
        """Returns a run's DAG, now or at an earlier revision. Raises `NotFound`."""
        found: list[VertexView] = []
        revision = at
        while True:
            query = GetGraph(
                run=RunId(str(run)),
                at=revision,
                limit=LIST_PAGE_MAX,
                after=found[-1].id if found else "",
            )
            page = await self._read(query, GraphView)
            revision = page.revision  # the pages after belong to the first
            found += page.jobs
            if len(page.jobs) < LIST_PAGE_MAX:
                return Graph(revision, tuple(found))

    async def revisions(self, run: object) -> list[RevisionView]:
        """Returns a run's edit history, newest first."""
        return await self._read(ListRevisions(run=RunId(str(run))), list[RevisionView])

    # --- dead letters ---------------------------------------------------------------------------

    async def dead_letters(
        self,
        limit: int = 100,
        *,
        run: object = "",
        name: str = "",
        since_ms: int = 0,
        until_ms: int = 0,
        reason: str = "",
        text: str = "",
    ) -> list[DeadView]:
        """Returns jobs that have exhausted their retries, newest first.

        You can filter by run, run name, time of failure, or a substring of the reason. `text` matches
        the name of the run, pipeline or job.
        """
        found: list[DeadView] = []
        after = ""
        while len(found) < limit:
            size = LIST_PAGE_MAX if until_ms else min(LIST_PAGE_MAX, limit - len(found))
            query = ListDead(
                limit=size,
                after=after,
                run=str(run),
                name=name,
                since_ms=since_ms,
                reason=reason,
                text=text,
            )
            page = await self._read(query, list[DeadView])
            found += [one for one in page if not until_ms or one.died_ms < until_ms]
            if len(page) < size:
                break
            after = f"{page[-1].run}/{page[-1].job}"
        return found[:limit]

    async def replay(self, job_id: str, run: object | None = None) -> None:
        """Reruns a dead letter in its run, with the descendants that ended because of it."""
        found = await self.get_job(job_id, run)
        if found.state != JobState.DEAD:
            why = f"job '{found.id}' of run {found.run} is {found.state}, not a dead letter"
            raise Conflict(
                why, hint=f"titan rerun {found.run} --from {found.id}", reason="not_dead"
            )
        await self.mutate(found.run, [rerun_edit(found.id)])

    async def replay_all(
        self,
        *,
        run: object = "",
        name: str = "",
        since_ms: int = 0,
        until_ms: int = 0,
        reason: str = "",
        text: str = "",
        dry_run: bool = False,
    ) -> int:
        """Reruns all dead letters that match the filters and returns their count.

        Each run's dead letters are replayed together. Jobs that were rerun in the meantime are
        skipped, and so are those with a reason in `left_out`. `dry_run` only counts them.
        """
        letters = await self.dead_letters(
            1 << 30,
            run=run,
            name=name,
            since_ms=since_ms,
            until_ms=until_ms,
            reason=reason,
            text=text,
        )
        for passed, why in {one.run: one.left_out for one in letters if one.left_out}.items():
            warn("not_replayed", f"run {passed}: left out, {why}", once=False)
        letters = [one for one in letters if not one.left_out]
        by_run: dict[RunId, list[JobId]] = {}
        for letter in reversed(letters):
            by_run.setdefault(letter.run, []).append(letter.job)
        counts = [
            await count_steps(
                self._cluster,
                name,
                [
                    Rerun(job=job, only_if=JobState.DEAD.value)
                    for job in jobs[start : start + _REPLAYED_AT_ONCE]
                ],
            )
            for name, jobs in by_run.items()
            for start in range(0, len(jobs), _REPLAYED_AT_ONCE)
        ]
        announce(*counts, command="repair")
        if dry_run:
            return len(letters)
        replayed = 0
        for run_id, jobs in by_run.items():
            for start in range(0, len(jobs), _REPLAYED_AT_ONCE):
                part = jobs[start : start + _REPLAYED_AT_ONCE]
                try:
                    with contextlib.suppress(NotFound):  # forgotten meanwhile
                        await self._cluster.operations.replay(run_id, part)
                        replayed += len(part)
                except Conflict as error:
                    if error.reason not in (*CLOSED_RUN, "not_ready") or len(by_run) == 1:
                        raise
                    warn("not_replayed", f"not replayed: {error}", once=False)
        return replayed


def _in_bundle(job: JobSpec, digest: Digest, times: Digest) -> JobSpec:
    """The job with its own files, not those of the run that it joins."""
    return job if job.bundle else msgspec.structs.replace(job, bundle=digest, bundle_times=times)


def started_again(before: Iterable[JobView], after: Iterable[JobView]) -> list[str]:
    """The IDs of the jobs that had ended before a rerun, and that it restarted."""
    ended = {job.id: job.ended_ms for job in before if job.ended_ms}
    return [job.id for job in after if ended.get(job.id, job.ended_ms) != job.ended_ms]
