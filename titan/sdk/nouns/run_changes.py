"""The part of `client.runs` that cancels, pauses, reruns, repairs and edits runs."""

from __future__ import annotations

__lazy_modules__ = [
    "titan.api.mutations",
    "titan.api.operations",
    "titan.api.repairs",
    "titan.common.user_log",
    "titan.sdk.edits",
    "titan.sdk.repairs",
]

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from titan.api.coordination import SendSignal
from titan.api.jobs import JobView
from titan.api.mutations import Add, AnyEdit, Undo
from titan.api.operations import rerun_edit
from titan.api.repairs import ACTIONS, Repair, Repaired, RepairRun, RepairView
from titan.common.moments import Moment, check_moments, timestamp_ms_of
from titan.common.user_log import warn, warn_caller
from titan.errors import Conflict, UserError
from titan.ids import JobId, RunId
from titan.sdk.caller import dates_of, owner, several
from titan.sdk.edits import RunEdits
from titan.sdk.names import Pick, RunName
from titan.sdk.nouns import M, Noun, blocks_with, verb
from titan.sdk.repairs import repairer_of
from titan.sdk.views import label_filters
from titan.spec.dates import Day
from titan.spec.model import Scalar

if TYPE_CHECKING:
    from titan.api.repair_batches import RepairProgress
    from titan.sdk.sync_client import TitanClient


@contextlib.contextmanager
def _edits_block(
    client: TitanClient, block: contextlib.AbstractAsyncContextManager[RunEdits]
) -> Iterator[RunEdits]:
    """An exception stays in the caller's thread, and the block is abandoned."""
    yield client._call(block.__aenter__())
    client._call(block.__aexit__(None, None, None))


class RunChanges(Noun[M]):
    """The verbs of `client.runs` that change a run."""

    @verb
    async def cancel(self, run: RunName, *, reason: str = "", clean_up: bool = False) -> None:
        """Cancels a run. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.
        """
        run = await self._session.run_named(run, Pick.ACTIVE)
        await self._session.operations.cancel(str(run), reason=reason, clean_up=clean_up)

    @verb
    async def pause(
        self,
        run: RunName | None = None,
        *,
        pipeline: str = "",
        all: bool = False,  # noqa: A002
        reason: str = "",
    ) -> bool:
        """Pauses a run and its sub-runs, all runs of a pipeline, or everything. Returns True.

        Running jobs continue, but no new jobs start. Pausing again replaces the reason. Raises
        `NotFound`, or `UserError` unless exactly one target is given.
        """
        run = await self._session.run_named(run, Pick.ACTIVE)
        return await self._set_pause(run, pipeline, all, is_paused=True, reason=reason)

    @verb
    async def resume(
        self,
        run: RunName | None = None,
        *,
        pipeline: str = "",
        all: bool = False,  # noqa: A002
        reason: str = "",
    ) -> bool:
        """Removes a pause. Returns whether the target was paused.

        Other pauses still apply. Raises `NotFound`, or `UserError` unless exactly one target is
        given.
        """
        run = await self._session.run_named(run, Pick.ACTIVE)
        return await self._set_pause(run, pipeline, all, is_paused=False, reason=reason)

    @verb
    async def rerun(
        self,
        run: RunName,
        *,
        from_: str = "",
        code: str | os.PathLike[str] | None = None,
        latest: bool = False,
        keep_steps: bool = False,
        start_over: bool = False,
        old_code: bool = False,
        reason: str = "",
    ) -> list[str]:
        """Reruns a run's failed jobs and the jobs that ended because of them. Returns their IDs.

        If no job failed, reruns the cancelled jobs. With `from_`, reruns that job and its descendants
        instead. The run keeps its history.

        `code` is a project folder or pipeline file to upload as the run's new code. Completed jobs
        keep their results. A job that gets another command, arguments or variables keeps its progress
        only with `keep_steps`.

        `latest` uses the saved pipeline's latest version, as `runs.repair` does. If the run cannot
        take that version, a warning names the new run that replaces it.

        Unfinished jobs keep their steps, checkpoints and unread signals, and suspended ones take the new
        code too. A job whose code does not replay fails before its first new step. `old_code` then
        takes it back, and `start_over` discards all that it has.
        """
        from titan.sdk.mutations import started_again

        run = await self._session.run_named(run, Pick.ONLY)
        if latest + (code is not None) + old_code > 1:
            raise UserError("latest, code and old_code are mutually exclusive")
        before = await self._session.jobs(run)
        if not latest:
            _, names = await self._rerun(
                run,
                before,
                from_=from_,
                code=code,
                keep_steps=keep_steps,
                start_over=start_over,
                old_code=old_code,
                reason=reason,
            )
            return list(names) or started_again(before, await self._session.jobs(run))
        found = await self.repair(
            str(run),
            jobs=from_ or (),
            latest=True,
            keep_steps=keep_steps,
            start_over=start_over,
            reason=reason,
        )
        for one in found.refused:
            raise Conflict(f"run {run}: {one.why}", reason=one.refused)
        for one in found.runs:
            if one.new_run:
                warn_caller("replaced_run", f"run {one.new_run} replaces {run}: {one.why}")
                return [job.id for job in await self._session.jobs(one.new_run)]
            if keep_steps or one.only_moves:
                return [*one.jobs, *one.following]
        return started_again(before, await self._session.jobs(run))

    @verb
    async def repair(
        self,
        runs: RunName | Iterable[RunName] | None = None,
        *,
        action: str = "rerun",
        pipeline: str = "",
        table: str = "",
        task: str = "",
        calls: str = "",
        failure: str = "",
        state: str = "",
        dates: Day | Iterable[Day] | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        labels: Mapping[str, str | None] | Iterable[str] = (),
        parameters: Mapping[str, Scalar] | Iterable[str] = (),
        jobs: Iterable[str] = (),
        items: Iterable[str] = (),
        code: str | os.PathLike[str] | None = None,
        latest: bool = False,
        keep_completed: bool = False,
        keep_steps: bool = False,
        start_over: bool = False,
        old_code: bool = False,
        clean_up: bool = False,
        dry_run: bool = False,
        reason: str = "",
        before_change: Callable[[RepairView], None] | None = None,
        on_progress: Callable[[RepairProgress], None] | None = None,
    ) -> RepairView:
        """Reruns, skips, marks as succeeded or cancels jobs in one run or many.

        `runs` is a run or a list of runs. Without it, the filters select failed runs, or active ones
        for `action="cancel"`, unless you give a `state`. `action` is "rerun", "skip", "succeed" or
        "cancel", and applies to `jobs` and `items`, by default to the failed jobs. `table` selects the
        runs of its `dates` in any state, and reruns the jobs that make it.

        `task` selects a task's detached calls, `calls` those that are "waiting", "delayed", "retrying"
        and so on, and `failure` a group from `tasks.get`. `code` is a project folder, which failed runs
        and queued calls take.

        `latest` reruns with the saved pipeline's latest version. That includes the completed jobs whose
        definition or code has changed; `keep_completed` keeps those whose definition has not.
        A failed task makes all of its calls again, unless `keep_completed` is set.

        A run with steps, checkpoints or unread signals keeps those and its completed jobs, and its
        suspended tasks take the new code too. See `runs.rerun` for `old_code` and `start_over`. With
        `clean_up`, suspended tasks that are cancelled run their compensations.

        The result's `runs` says what happened to each run, or would with `dry_run`. A run that cannot
        be repaired raises nothing: it is left unchanged and listed in `refused`. Filters pass over
        runs that do not stand for their date, which are listed in `left_out`. Cancelling by
        `pipeline`, `dates` or `since` alone also stops the `backfills` of those dates. The
        `dependents` run again afterwards.

        `before_change` is called with the plan before anything changes, and may raise to stop the repair.
        More than 1,000 runs are repaired in batches, and it is then called for each. `on_progress` gets
        each batch's result. The final result lists 1,000 runs, and its `count` includes the others.
        """
        check_moments(since=since, until=until)
        if action not in ACTIONS:
            raise UserError(f"unknown action {action!r}", hint=f"use one of {', '.join(ACTIONS)}")
        is_many = isinstance(runs, Iterable) and not isinstance(runs, str)
        given = list(runs) if isinstance(runs, Iterable) and is_many else [runs]
        days = "" if dates is None else dates_of(dates)
        if not given or (dates is not None and not days):
            # A list that came out empty must not widen the selection.
            return RepairView(action=action, dry_run=dry_run, runs=[], refused=[])
        named = [await self._session.run_named(one, Pick.ONLY) for one in given if one is not None]
        repair = Repair(
            action=action,
            runs=tuple(RunId(str(one)) for one in named),
            pipeline=pipeline,
            table=table,
            task=task,
            calls=calls,
            failure=failure,
            code="" if code is None else os.fspath(code) or ".",
            state=state,
            dates=days,
            since_ms=timestamp_ms_of(since, "since"),
            until_ms=timestamp_ms_of(until, "until"),
            labels=label_filters(labels),
            parameters=label_filters(parameters),
            jobs=several(jobs),
            items=several(items),
            latest=latest,
            keep_completed=keep_completed,
            keep_steps=keep_steps,
            start_over=start_over,
            old_code=old_code,
            clean_up=clean_up,
        )
        repairer = await repairer_of(self._session, repair, reason=reason)
        return await repairer.finish(
            await repairer.plan(on_progress=on_progress),
            dry_run=dry_run,
            before_change=before_change,
            on_progress=on_progress,
        )

    @verb
    async def signal(
        self, run: RunName, name: str, payload: Any = None, *, job: str | None = None
    ) -> int:
        """Sends a signal to an active run or one of its jobs. Returns the signal's number.

        The signal is queued until the job consumes it or, if sent to the run, until any of its tasks
        does. `payload` is any JSON-serializable value up to 64 KiB. Raises `Conflict` if the run or
        job has finished or its mailbox is full.
        """
        from titan.sdk.payloads import json_bytes

        run = await self._session.run_named(run, Pick.ACTIVE)
        data = b"" if payload is None else json_bytes(payload, what="the payload of a signal")
        command = SendSignal(run=RunId(str(run)), job=job or "", name=name, payload=data)
        return int(await self._session.write(command))

    @verb
    async def undo(self, run: RunName, revision: int = 0) -> int:
        """Undoes a revision, by default the latest. Raises `Conflict` if it cannot be undone."""
        run = await self._session.run_named(run, Pick.ONLY)
        new: int = await self._session.operations.edit(str(run), [Undo(revision=revision)])
        return new

    @verb
    async def mutate(
        self,
        run: RunName,
        edits: RunEdits | Iterable[AnyEdit],
        *,
        if_revision: int = 0,
        reason: str = "",
    ) -> int:
        """Atomically applies edits to an active run. Returns the new revision.

        Raises `Conflict` (`revision_changed`) if `if_revision` is set and is not the run's revision,
        and `Conflict` or `InvalidSpec` if the edits cannot be applied.
        """
        run = await self._session.run_named(run, Pick.ACTIVE)
        listed = list(edits.edits if isinstance(edits, RunEdits) else edits)
        if isinstance(edits, RunEdits) and edits.jobs:
            listed.insert(0, Add(jobs=await self._session.submitter.prepare(run, edits.jobs)))
        revision: int = await self._session.operations.edit(
            str(run), listed, if_revision=if_revision, reason=reason
        )
        if isinstance(edits, RunEdits):
            edits.revision = revision
        return revision

    @blocks_with(_edits_block)
    @contextlib.asynccontextmanager
    async def changing(
        self, run: RunName, *, if_revision: int = 0, reason: str = ""
    ) -> AsyncIterator[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises."""
        run = await self._session.run_named(run, Pick.ACTIVE)
        edits = RunEdits()
        yield edits
        if edits.edits or edits.jobs:
            await self.mutate(run, edits, if_revision=if_revision, reason=reason)

    @verb
    async def add_yaml(
        self, run: RunName, path: str | os.PathLike[str], *, if_revision: int = 0, reason: str = ""
    ) -> int:
        """Adds the jobs in a pipeline YAML file to a run. Returns the new revision.

        They may depend on existing jobs, and get the run's parameters. Pipeline-level settings are
        ignored, with a warning if the file's parameters are not the run's.
        """
        from titan.pipeline_file.loader import load_pipeline

        run = await self._session.run_named(run, Pick.ACTIVE)
        own = (await asyncio.to_thread(load_pipeline, path, open_world=True)).spec.inputs
        has = (await self._client.runs.get(run)).parameters if own else {}
        if lacking := [name for name in own if name not in has]:
            warn(
                "unused_setting",
                f"added jobs get the run's parameters, which lack {', '.join(lacking)} of {path}; "
                "give them such values under `env`",
            )
        added = await self._session.submitter.yaml_edit(path)
        return await self.mutate(run, [added], if_revision=if_revision, reason=reason)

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
    ) -> tuple[int, Sequence[str]]:
        """Return the new revision, and the affected jobs if the cluster names them.

        Only a repair takes the options, and gives new code to those of the run's `jobs` that wait.
        """
        run, named = RunId(str(run)), (JobId(from_),) if from_ else ()
        may_move = code is not None and any(job.history and job.state == "PENDING" for job in jobs)
        if not (keep_steps or start_over or old_code or may_move):
            new = [] if code is None else [await self._session.code.use(run, code)]
            return await self.mutate(run, [*new, rerun_edit(from_ or None)], reason=reason), []
        command = RepairRun(
            run=run,
            jobs=named,
            code=None
            if code is None
            else await self._session.code.use(run, code, moves_tasks=True),
            keep_steps=keep_steps,
            start_over=start_over,
            old_code=old_code,
            by=owner(),
            note=reason,
        )
        done = Repaired(*await self._session.write(command))
        return done.revision, [*done.jobs, *done.following]

    async def _set_pause(
        self,
        run: object | None,
        pipeline: str,
        everything: bool,
        *,
        is_paused: bool,
        reason: str = "",
    ) -> bool:
        target = None if run is None else str(run)
        return bool(
            await self._session.operations.set_pause(
                target, pipeline=pipeline, everything=everything, is_paused=is_paused, reason=reason
            )
        )
