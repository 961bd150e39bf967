"""Repairing runs: one selection, action and version for any number of them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Mapping

from titan.api.repair_batches import Repairer, RepairProgress
from titan.api.repairs import ACTIONS, Repair, RepairPlan, RepairView
from titan.common.moments import Moment, timestamp_ms_of
from titan.errors import UserError
from titan.ids import RunId
from titan.sdk.caller import dates_of, owner, several
from titan.sdk.code import CodeApi
from titan.sdk.names import Pick
from titan.sdk.repeated_steps import announce
from titan.sdk.views import label_filters
from titan.spec.dates import Day
from titan.spec.model import Scalar
from titan.spec.version_gates import Since


class RepairsApi(CodeApi):
    """Repairs."""

    async def _repair(
        self,
        runs: object = None,
        *,
        action: str = "rerun",
        pipeline: str = "",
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
        old_code: bool = False,
        dry_run: bool = False,
        reason: str = "",
        before_change: Callable[[RepairView], None] | None = None,
        on_progress: Callable[[RepairProgress], None] | None = None,
    ) -> RepairView:
        """Reruns, skips, marks as succeeded or cancels jobs in one run or many.

        `runs` is a run or a list of runs. Without it, the filters select failed runs, or active ones
        for `action="cancel"`, unless you give a `state`. `action` is "rerun", "skip", "succeed" or
        "cancel", and applies to `jobs` and `items`, by default to the failed jobs.

        `task` selects a task's detached calls, `calls` those that are "waiting", "delayed", "retrying"
        and so on, and `failure` a group from `tasks.get`. `code` is a project folder, which failed runs
        and queued calls take.

        `latest` reruns with the saved pipeline's latest version. That includes the completed jobs whose
        definition or code has changed; `keep_completed` keeps those whose definition has not.
        A failed task makes all of its calls again, unless `keep_completed` is set.

        `keep_steps` does the same, and keeps the steps of unfinished tasks despite new code or secrets.
        Suspended tasks take the new code too. A task whose code does not replay fails before its first
        new step, and `old_code` takes it back.

        The result's `runs` says what happened to each run, or would with `dry_run`. A run that cannot
        be repaired raises nothing: it is left unchanged and listed in `refused`. Filters pass over
        runs that do not stand for their date, which are listed in `left_out`. Cancelling by
        `pipeline`, `dates` or `since` alone also stops the `backfills` of those dates.

        `before_change` is called with the plan before anything changes, and may raise to stop the repair.
        More than 1,000 runs are repaired in batches, and it is then called for each. `on_progress` gets
        each batch's result. The final result lists 1,000 runs, and its `count` includes the others.
        """
        if action not in ACTIONS:
            raise UserError(f"unknown action {action!r}", hint=f"use one of {', '.join(ACTIONS)}")
        is_many = isinstance(runs, Iterable) and not isinstance(runs, str)
        given = list(runs) if isinstance(runs, Iterable) and is_many else [runs]
        days = "" if dates is None else dates_of(dates)
        if not given or (dates is not None and not days):
            # A list that came out empty must not widen the selection.
            return RepairView(action=action, dry_run=dry_run, runs=[], refused=[])
        named = [await self._run_named(one, Pick.ONLY) for one in given if one is not None]
        repair = Repair(
            action=action,
            runs=tuple(RunId(str(one)) for one in named),
            pipeline=pipeline,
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
            old_code=old_code,
        )

        def before_writing(plan: RepairView) -> None:
            if before_change is not None:
                before_change(plan)
            announce(*(one.steps for one in plan.runs), command="repair")

        repairer = await self._repairer(repair, reason=reason)
        return await repairer.finish(
            await repairer.plan(),
            dry_run=dry_run,
            before_change=before_writing,
            on_progress=on_progress,
        )

    async def _repairer(self, repair: Repair, *, reason: str) -> Repairer:
        await self._need_version(Since.MARKS, what="a repair")
        if repair.keep_steps or repair.old_code:
            await self._need_version(Since.INHERITANCE, what="keeping steps")
        if repair.is_for_calls or repair.code:
            await self._need_version(Since.CALL_REPAIRS, what="a repair by task or with new code")
        return Repairer(
            repair,
            read=lambda query: self._read(query, RepairPlan),
            write=self._write,
            code_for=lambda run: self._use_code(run, repair.code, is_one_of_many=True),
            gather=asyncio.gather,
            by=owner(),
            note=reason,
        )
