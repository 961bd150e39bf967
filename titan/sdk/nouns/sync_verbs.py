"""The nouns of `TitanClient`, for code without asyncio.

Generated from the asyncio classes by `python -m tools.generate_sync`: change those, not this file.
"""

# ruff: noqa: A002
from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from titan.limits import WORKER_SHUTDOWN_TIMEOUT_S
from titan.sdk.edits import RunEdits
from titan.sdk.store_arguments import ANY
from titan.sdk.sync_base import NounBase
from titan.sdk.sync_client import Lock, RunHandle

if TYPE_CHECKING:
    import builtins
    import os
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from datetime import datetime
    from pathlib import Path
    from typing import Any, Literal

    from titan.api.authorities import AuthorityView
    from titan.api.backups import BackupPlanView
    from titan.api.blockers import DeadlockView
    from titan.api.budgets import AgentRunView, BudgetView
    from titan.api.channels import ChannelView, NoticeView
    from titan.api.cluster import Retention
    from titan.api.coordination import KvView, LockView
    from titan.api.environments import EnvironmentList
    from titan.api.files import ArtifactView
    from titan.api.gates import GateView
    from titan.api.jobs import JobView
    from titan.api.keyed_objects import ObjectView
    from titan.api.mutations import AnyEdit, DeadView, RevisionView
    from titan.api.namespaces import NamespaceView
    from titan.api.notes import NoteView
    from titan.api.objects import StorageLocation
    from titan.api.pauses import PauseView
    from titan.api.pipelines import PipelineView
    from titan.api.repair_batches import RepairProgress
    from titan.api.repairs import RepairView
    from titan.api.retention import PipelineRetention
    from titan.api.runs import RunView
    from titan.api.schedules import ScheduleView
    from titan.api.secrets import SecretView
    from titan.api.security import AccessTokenView, JoinTokenView, OwnedView, UserView
    from titan.api.services import ServiceChange, ServiceRevision, ServiceStatus, ServiceView
    from titan.api.sign_in import Grant, SignInView
    from titan.api.steps import StepView
    from titan.api.storage import StorageView
    from titan.api.tables import BackfillTimes, TableDetail, TableView
    from titan.api.tasks import TaskView
    from titan.api.teams import LimitsView, TeamView
    from titan.api.triggers import TrialView, TriggerView
    from titan.api.volumes import FolderView, VolumeSnapshot, VolumeView
    from titan.api.workers import PoolView, WorkerView
    from titan.common.moments import Moment
    from titan.sched.explain_types import Why
    from titan.sdk.artifacts import JobFile
    from titan.sdk.caller import Budget
    from titan.sdk.exec import ExecResult
    from titan.sdk.gates import Decided
    from titan.sdk.graph.pipeline import Pipeline
    from titan.sdk.jobs.job import TitanJob
    from titan.sdk.logs import LogLine
    from titan.sdk.mutations import Graph
    from titan.sdk.store import Value
    from titan.sdk.store_arguments import AnyValue, Fence
    from titan.sdk.transport.key_watch import KeyChange
    from titan.sdk.views import RunChange
    from titan.spec.dates import Day, Parameter
    from titan.spec.durations import Duration
    from titan.spec.model import GitSource, Scalar
    from titan.wire.messages import ClusterInfo, KeyringStatus


class Runs(NounBase):
    """The operations of `titan runs`."""

    def list(
        self,
        limit: int = 100,
        *,
        pipeline: str = "",
        state: str = "",
        agent_run_id: str = "",
        labels: Mapping[str, str | None] | Iterable[str] = (),
        parameters: Mapping[str, Scalar] | Iterable[str] = (),
        origin: str = "",
        owner: str = "",
        version: int = 0,
        since: Moment | None = None,
        until: Moment | None = None,
        dates: Day | Iterable[Day] | None = None,
    ) -> builtins.list[RunView]:
        """Returns runs, newest first.

        Runs must match all `labels`: `{"team": "data"}`, where None matches any value, or
        `["team=data", "nightly"]`. `parameters` works the same way. `origin` is "manual", "schedule",
        "backfill", "trigger", "parent", "task", "rerun", "detached" or "not-detached", optionally with
        a name, as in "schedule:nightly".
        `owner` matches by substring, and `version` is that of the saved pipeline.
        `since` and `until` bound the time of submission. `state="paused"` selects the unfinished
        runs that a pause holds, whatever their state. `dates` are those that the runs are for, such as
        `"2026-12-01..2026-12-07"`.

        Long parameter values are shortened; `runs.get` returns them in full. It logs a warning if runs
        of the period have been deleted. Raises `UserError` for an invalid filter.
        """
        return self._call(
            self._client._there().runs.list(
                limit,
                pipeline=pipeline,
                state=state,
                agent_run_id=agent_run_id,
                labels=labels,
                parameters=parameters,
                origin=origin,
                owner=owner,
                version=version,
                since=since,
                until=until,
                dates=dates,
            )
        )

    def get(self, run: object) -> RunView:
        """Returns a run. Raises `NotFound`."""
        return self._call(self._client._there().runs.get(run))

    def wait(self, run: object, timeout: Duration | None = None) -> str:
        """Waits for the run to finish and returns its state.

        Raises `TimedOut` after `timeout` seconds; the run continues.
        """
        return self._call(self._client._there().runs.wait(run, timeout))

    def watch(self, run: object, *, jobs: bool = True) -> Iterator[RunChange]:
        """Yields the run and its jobs, then every change until the run finishes. Survives failovers."""
        return self._iterate(self._client._there().runs.watch(run, jobs=jobs))

    def why(self, run: object) -> builtins.list[Why]:
        """Explains the jobs that failed a run or hold it up, without those that only follow them.

        Returns a few at most, one for each state and reason.
        """
        return self._call(self._client._there().runs.why(run))

    def pauses(self) -> builtins.list[PauseView]:
        """Returns the active pauses, oldest first."""
        return self._call(self._client._there().runs.pauses())

    def deadlocks(self) -> builtins.list[DeadlockView]:
        """Returns the cycles of jobs and runs that wait for each other.

        The leader breaks a deadlock after a few seconds, unless a timeout may end it.
        """
        return self._call(self._client._there().runs.deadlocks())

    def graph(self, run: object, revision: int = 0) -> Graph:
        """Returns a run's DAG, now or at an earlier revision. Raises `NotFound`."""
        return self._call(self._client._there().runs.graph(run, revision))

    def revisions(self, run: object) -> builtins.list[RevisionView]:
        """Returns a run's edit history, newest first."""
        return self._call(self._client._there().runs.revisions(run))

    def results(
        self,
        run: object,
        nodes: Sequence[Any],
        timeout: Duration | None = None,
        *,
        skip_transient: bool = False,
    ) -> dict[str, Any]:
        """Waits for several nodes or jobs and returns their results by job id. See `jobs.result`.

        `skip_transient` leaves out transient results instead of raising `TransientResult`.
        """
        return self._call(
            self._client._there().runs.results(run, nodes, timeout, skip_transient=skip_transient)
        )

    def artifacts(self, run: object) -> builtins.list[JobFile]:
        """Returns the artifacts of all jobs in a run. Raises `NotFound`."""
        return self._call(self._client._there().runs.artifacts(run))

    def search_logs(
        self,
        target: object,
        text: str = "",
        *,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[LogLine]:
        """Finds lines that contain `text` in the latest logs of a run or of one job, in job order.

        Logs that were lost with their workers are skipped. Raises `NotFound` if they have expired.
        """
        return self._call(
            self._client._there().runs.search_logs(target, text, since=since, until=until)
        )

    # --- nouns/run_submissions.py -----------------------------------------------------------------

    def submit(
        self,
        name: str,
        jobs: Iterable[TitanJob],
        agent_run_id: str | None = None,
        *,
        parameters: Mapping[str, Parameter] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        notify: Mapping[str, Any] | None = None,
        description: str = "",
        project: str | os.PathLike[str] | Literal[False] | None = None,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> RunHandle:
        """Submits `jobs` as a new run, uploads their files, and returns the run's handle.

            client.runs.submit("hello", [TitanJob("greet", command="echo hello")])

        - `agent_run_id`: groups runs as the stages of one agent run.
        - `parameters`: named values of the run, which jobs get as `TITAN_PARAM_<NAME>`.
        - `project`: a folder that contains the jobs' files, to upload as a whole.
        - `budget`: limits for the run and its sub-runs:
          `{jobs, depth, wall_time, cpu_time, units, on_limit}`.
        - `labels`: key-value strings that `runs.list` can filter by.
        - `notify`: maps events to notification channels, such as `{"failed": "ops"}`.
        - `description`: what the pipeline does, for people.
        - `concurrency`: limits concurrent runs, such as `{"key": "acme", "limit": 1}`.
        - `no_cache`: runs jobs even if their results are cached.
        - `idempotency_key`: while a run with this key is retained in the namespace, returns that run
          instead of starting one. Raises `Conflict` if it has other jobs or parameters.
        - `date`: the date that the run is for, which jobs read as `run.date`.

        The submission takes effect once, even across failovers. Raises `InvalidSpec` with all
        validation errors, `LimitExceeded`, `FileNotFoundError`, or `Conflict` with the reason
        `budget_exhausted`.
        """
        made = self._call(
            self._client._there().runs.submit(
                name,
                jobs,
                agent_run_id,
                parameters=parameters,
                budget=budget,
                labels=labels,
                notify=notify,
                description=description,
                project=project,
                concurrency=concurrency,
                no_cache=no_cache,
                idempotency_key=idempotency_key,
                date=date,
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    def submit_job(
        self,
        job: TitanJob,
        *,
        labels: Mapping[str, str] | None = None,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> RunHandle:
        """Submits one job as a run of the same name and returns the run's handle.

        `labels`, `idempotency_key` and `date` are as in `runs.submit`.
        """
        made = self._call(
            self._client._there().runs.submit_job(
                job, labels=labels, idempotency_key=idempotency_key, date=date
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    def submit_yaml(
        self,
        path: str | os.PathLike[str],
        agent_run_id: str | None = None,
        wait: bool = False,
        timeout: Duration = 300,
        *,
        parameters: Mapping[str, Parameter] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> RunHandle:
        """Submits a pipeline YAML file and returns the run's handle.

            client.runs.submit_yaml("etl.yaml", parameters={"region": "eu"}, wait=True)

        `wait` blocks until the run finishes. `labels` override those in the file. `no_cache` runs
        jobs even if their results are cached. `idempotency_key` and `date` are as in `runs.submit`.

        Raises `InvalidSpec` with all validation errors, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        made = self._call(
            self._client._there().runs.submit_yaml(
                path,
                agent_run_id,
                wait,
                timeout,
                parameters=parameters,
                budget=budget,
                labels=labels,
                no_cache=no_cache,
                idempotency_key=idempotency_key,
                date=date,
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    def submit_each(
        self,
        job: TitanJob,
        items: Iterable[object] | Mapping[object, object],
        *,
        labels: Mapping[str, str] | None = None,
        project: str | os.PathLike[str] | Literal[False] | None = None,
        date: Day | None = None,
    ) -> RunHandle:
        """Submits a job array, with one copy of `job` per item, and returns the run's handle.

        The item replaces `{}` in the command, arguments or environment; without `{}`, it is the last
        argument. In a bash command, `{}` becomes one quoted argument. The copies are named `ID.1`,
        `ID.2`, …, or `ID.KEY` for a mapping. Arrays of 100,000 items are supported.
        """
        made = self._call(
            self._client._there().runs.submit_each(
                job, items, labels=labels, project=project, date=date
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    def submit_only(
        self,
        path: str | os.PathLike[str],
        jobs: str | Sequence[str],
        *,
        inputs_from: object | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        labels: Mapping[str, str] | None = None,
    ) -> RunHandle:
        """Submits some jobs of a pipeline YAML file as a new run and returns its handle.

        Their ancestors do not run: they take their outputs and artifacts from the run `inputs_from`,
        which also supplies the parameters that you omit. The jobs run even if their results are cached.
        Raises `Conflict` if an ancestor has no result in that run.
        """
        made = self._call(
            self._client._there().runs.submit_only(
                path, jobs, inputs_from=inputs_from, parameters=parameters, labels=labels
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    # --- nouns/run_changes.py ---------------------------------------------------------------------

    def cancel(self, run: object, *, reason: str = "", clean_up: bool = False) -> None:
        """Cancels a run. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.
        """
        self._call(self._client._there().runs.cancel(run, reason=reason, clean_up=clean_up))

    def pause(
        self, run: object | None = None, *, pipeline: str = "", all: bool = False, reason: str = ""
    ) -> bool:
        """Pauses a run and its sub-runs, all runs of a pipeline, or everything. Returns True.

        Running jobs continue, but no new jobs start. Pausing again replaces the reason. Raises
        `NotFound`, or `UserError` unless exactly one target is given.
        """
        return self._call(
            self._client._there().runs.pause(run, pipeline=pipeline, all=all, reason=reason)
        )

    def resume(
        self, run: object | None = None, *, pipeline: str = "", all: bool = False, reason: str = ""
    ) -> bool:
        """Removes a pause. Returns whether the target was paused.

        Other pauses still apply. Raises `NotFound`, or `UserError` unless exactly one target is
        given.
        """
        return self._call(
            self._client._there().runs.resume(run, pipeline=pipeline, all=all, reason=reason)
        )

    def rerun(
        self,
        run: object,
        *,
        from_: str = "",
        code: str | os.PathLike[str] | None = None,
        latest: bool = False,
        keep_steps: bool = False,
        start_over: bool = False,
        old_code: bool = False,
        reason: str = "",
    ) -> builtins.list[str]:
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
        return self._call(
            self._client._there().runs.rerun(
                run,
                from_=from_,
                code=code,
                latest=latest,
                keep_steps=keep_steps,
                start_over=start_over,
                old_code=old_code,
                reason=reason,
            )
        )

    def repair(
        self,
        runs: object = None,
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
        return self._call(
            self._client._there().runs.repair(
                runs,
                action=action,
                pipeline=pipeline,
                table=table,
                task=task,
                calls=calls,
                failure=failure,
                state=state,
                dates=dates,
                since=since,
                until=until,
                labels=labels,
                parameters=parameters,
                jobs=jobs,
                items=items,
                code=code,
                latest=latest,
                keep_completed=keep_completed,
                keep_steps=keep_steps,
                start_over=start_over,
                old_code=old_code,
                clean_up=clean_up,
                dry_run=dry_run,
                reason=reason,
                before_change=before_change,
                on_progress=on_progress,
            )
        )

    def signal(self, run: object, name: str, payload: Any = None, *, job: str | None = None) -> int:
        """Sends a signal to an active run or one of its jobs. Returns the signal's number.

        The signal is queued until the job consumes it or, if sent to the run, until any of its tasks
        does. `payload` is any JSON-serializable value up to 64 KiB. Raises `Conflict` if the run or
        job has finished or its mailbox is full.
        """
        return self._call(self._client._there().runs.signal(run, name, payload, job=job))

    def undo(self, run: object, revision: int = 0) -> int:
        """Undoes a revision, by default the latest. Raises `Conflict` if it cannot be undone."""
        return self._call(self._client._there().runs.undo(run, revision))

    def mutate(
        self,
        run: object,
        edits: RunEdits | Iterable[AnyEdit],
        *,
        if_revision: int = 0,
        reason: str = "",
    ) -> int:
        """Atomically applies edits to an active run. Returns the new revision.

        Raises `Conflict` (`revision_changed`) if `if_revision` is set and is not the run's revision,
        and `Conflict` or `InvalidSpec` if the edits cannot be applied.
        """
        return self._call(
            self._client._there().runs.mutate(run, edits, if_revision=if_revision, reason=reason)
        )

    @contextlib.contextmanager
    def changing(
        self, run: object, *, if_revision: int = 0, reason: str = ""
    ) -> Iterator[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises."""
        from titan.sdk.names import Pick

        run = self._client._run_named(run, Pick.ACTIVE)
        edits = RunEdits()
        yield edits
        if edits.edits or edits.jobs:
            self.mutate(run, edits, if_revision=if_revision, reason=reason)

    def add_yaml(
        self, run: object, path: str | os.PathLike[str], *, if_revision: int = 0, reason: str = ""
    ) -> int:
        """Adds the jobs in a pipeline YAML file to a run. Returns the new revision.

        They may depend on existing jobs, and get the run's parameters. Pipeline-level settings are
        ignored, with a warning if the file's parameters are not the run's.
        """
        return self._call(
            self._client._there().runs.add_yaml(run, path, if_revision=if_revision, reason=reason)
        )


class Jobs(NounBase):
    """The operations of `titan jobs`."""

    def list(
        self,
        run: object,
        *,
        state: str = "",
        items_of: str = "",
        item: str = "",
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[JobView]:
        """Returns the run's jobs in submission order.

        `items_of` selects the items of a foreach job or mapped function, and `item` those whose name
        contains it. Failures then come first. `state="failed"` includes the DEAD jobs, which have used
        up their retries.
        """
        return self._call(
            self._client._there().jobs.list(
                run,
                state=state,
                items_of=items_of,
                item=item,
                limit=limit,
                since=since,
                until=until,
            )
        )

    def get(self, target: Any = None, job: Any = None, *, run: Any = None) -> JobView:
        """Returns a job in `run`, by default the newest run that has it. Raises `NotFound`.

        Titan v1's `DAG-` prefix is ignored unless it is part of the job's id.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().jobs.get(target, job, run=run))

    def set(
        self, run: object, job: str, *, if_revision: int = 0, reason: str = "", **fields: Any
    ) -> int:
        """Updates a job that has not started. Returns the run's new revision.

        Accepts `worker_tags`, `resources`, `priority`, `depends_on`, `affinity`, `retries`,
        `timeout`, `args` and `env`.
        """
        return self._call(
            self._client._there().jobs.set(
                run, job, if_revision=if_revision, reason=reason, **fields
            )
        )

    def add(
        self,
        run: object,
        jobs: Iterable[TitanJob] | str | os.PathLike[str],
        *,
        if_revision: int = 0,
        reason: str = "",
    ) -> int:
        """Adds jobs, or those of a YAML file, to an active run. Returns the new revision."""
        return self._call(
            self._client._there().jobs.add(run, jobs, if_revision=if_revision, reason=reason)
        )

    def wait(
        self,
        target: Any = None,
        job: Any = None,
        timeout: Duration | None = None,
        *,
        run: Any = None,
    ) -> str:
        """Waits for a job or gate to finish and returns its state.

        `run` defaults to the current task's run, or outside a task to the newest run that has the
        job. Raises `NotFound`, or `TimedOut` after `timeout` seconds.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().jobs.wait(target, job, timeout, run=run))

    def logs(
        self,
        target: Any = None,
        job: Any = None,
        *,
        run: Any = None,
        attempt: int | None = None,
        rank: int = 0,
        grep: str | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        tail: int | None = None,
    ) -> str:
        """Returns the log of a job's latest attempt, or "" if the job never started.

        For a `foreach` job, returns the logs of its items, with the item's ID before each line.

        - `run`: defaults to the newest run that has the job.
        - `attempt`: selects an earlier attempt; 1 is the first.
        - `rank`: selects a rank of a multi-node job.
        - `grep`: keeps only lines that contain this text.
        - `since`, `until`: a time range, in Unix seconds or as `datetime`.
        - `tail`: keeps only the last so many of these lines.

        Invalid UTF-8 is replaced by U+FFFD. Raises `NotFound`, or `Unavailable` if the log is only on
        a worker that does not reconnect in time.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(
            self._client._there().jobs.logs(
                target,
                job,
                run=run,
                attempt=attempt,
                rank=rank,
                grep=grep,
                since=since,
                until=until,
                tail=tail,
            )
        )

    def follow_logs(
        self,
        target: Any = None,
        job: Any = None,
        *,
        run: Any = None,
        rank: int = 0,
        tail: int | None = None,
    ) -> Iterator[str]:
        """Streams a job's log from the start of its latest attempt until the job finishes.

        Waits for the job to start, and continues across retries and failovers without gaps or
        duplicates. If a log is lost with its worker, continues with the next attempt, or raises
        `NotFound` if there is none. With `tail`, it starts that many lines before the current end.
        A `foreach` job has no log of its own, so follow one of its items.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._iterate(
            self._client._there().jobs.follow_logs(target, job, run=run, rank=rank, tail=tail)
        )

    def log_bytes(
        self,
        target: Any = None,
        job: Any = None,
        *,
        run: Any = None,
        attempt: int | None = None,
        rank: int = 0,
        follow: bool = False,
        grep: str | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        tail: int | None = None,
    ) -> Iterator[bytes]:
        """Yields a job's raw log in chunks, without loading it into memory. See `jobs.logs`.

        With `follow`, it behaves like `jobs.follow_logs`, which supports only `tail`.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._iterate(
            self._client._there().jobs.log_bytes(
                target,
                job,
                run=run,
                attempt=attempt,
                rank=rank,
                follow=follow,
                grep=grep,
                since=since,
                until=until,
                tail=tail,
            )
        )

    def output(self, target: Any = None, job: Any = None, *, run: Any = None) -> Any:
        """Returns a job's output, or None if it has none.

        For a running job, returns the output set so far. Output that is not JSON is returned as text
        or bytes. Large outputs are downloaded. A function's result is decoded, and unpickled as in
        `future`.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().jobs.output(target, job, run=run))

    def result(self, run: object, job: Any, timeout: Duration | None = None) -> Any:
        """Waits for a node or job and returns its result.

        A node's result has its task's return type. For a job id, the result is the job's output,
        which is unpickled as in `future`.
        Raises `NotFound`, `TransientResult`, `CallFailed` if the job finishes without a result, and
        `TimedOut` after `timeout` seconds.
        """
        return self._call(self._client._there().jobs.result(run, job, timeout))

    def why(self, target: Any = None, job: Any = None, *, run: Any = None) -> Why:
        """Returns why a job is not running, and the smallest change that would start it.

        `run` is a run id or a handle.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().jobs.why(target, job, run=run))

    def cancel(
        self,
        target: Any = None,
        job: Any = None,
        *,
        run: Any = None,
        reason: str = "",
        clean_up: bool = False,
    ) -> None:
        """Cancels a job and its descendants. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.

        `target` is the run if a job follows, and otherwise the job.
        """
        self._call(
            self._client._there().jobs.cancel(
                target, job, run=run, reason=reason, clean_up=clean_up
            )
        )

    def retry(
        self, target: Any = None, job: Any = None, *, run: Any = None, reason: str = ""
    ) -> None:
        """Reruns a finished job and the descendants that ended because of it.

        `target` is the run if a job follows, and otherwise the job.
        """
        self._call(self._client._there().jobs.retry(target, job, run=run, reason=reason))

    def rerun(
        self,
        run: object,
        job: str,
        *,
        code: str | os.PathLike[str] | None = None,
        keep_steps: bool = False,
        start_over: bool = False,
        old_code: bool = False,
        reason: str = "",
    ) -> builtins.list[str]:
        """Reruns a finished job and its descendants. Returns their IDs.

        See `runs.rerun` for `code`, `keep_steps`, `start_over` and `old_code`.
        """
        return self._call(
            self._client._there().jobs.rerun(
                run,
                job,
                code=code,
                keep_steps=keep_steps,
                start_over=start_over,
                old_code=old_code,
                reason=reason,
            )
        )

    def skip(self, run: object, job: str, *, if_revision: int = 0, reason: str = "") -> int:
        """Skips a job that has not started or has failed. Returns the run's new revision.

        If it has not started, the trigger rules of its children determine whether they run. After a
        failed job, the run continues without it.
        """
        return self._call(
            self._client._there().jobs.skip(run, job, if_revision=if_revision, reason=reason)
        )

    def reroute(
        self,
        run: object,
        job: str,
        worker_tags: str | Iterable[str] | None = None,
        *,
        affinity: bool | None = None,
        restart: bool = False,
        if_revision: int = 0,
        reason: str = "",
    ) -> int:
        """Moves a job to another worker. Returns the run's new revision.

        A running job requires `restart`, which stops it and starts it again.
        """
        return self._call(
            self._client._there().jobs.reroute(
                run,
                job,
                worker_tags,
                affinity=affinity,
                restart=restart,
                if_revision=if_revision,
                reason=reason,
            )
        )

    def exec(
        self,
        job: object,
        command: str | Sequence[str | bytes],
        run: object | None = None,
        *,
        stdin: str | bytes = b"",
        env: Mapping[str, str] | None = None,
        timeout: Duration | None = None,
        rank: int = 0,
        reconstruct: bool = False,
    ) -> ExecResult:
        """Runs a command in a job, with its files, environment, isolation and user.

        - `command`: a shell command line, or a list of arguments.
        - `run`: defaults to the newest run that has the job.
        - `timeout`: seconds after which the command is killed and `timed_out` is set. It also limits
          the wait for a pending job, which raises `TimedOut`.
        - `rank`: selects a node of a multi-node job.
        - `reconstruct`: if the job has finished, runs the command in a new reconstruction of it
          instead of raising `Conflict`.

        Files and background processes stay until the job ends. The command runs at most once and
        continues through a failover. Raises `LimitExceeded` if it prints more than 64 MiB.
        """
        return self._call(
            self._client._there().jobs.exec(
                job,
                command,
                run,
                stdin=stdin,
                env=env,
                timeout=timeout,
                rank=rank,
                reconstruct=reconstruct,
            )
        )

    def steps(
        self, target: Any = None, job: Any = None, *, run: Any = None
    ) -> builtins.list[StepView]:
        """Returns a job's recorded steps in completion order.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().jobs.steps(target, job, run=run))

    def artifacts(
        self, target: Any = None, job: Any = None, *, run: Any = None
    ) -> builtins.list[JobFile]:
        """Returns a job's artifacts, sorted by path. Raises `NotFound`.

        For a `foreach` job, returns the artifacts of all its instances.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().jobs.artifacts(target, job, run=run))


class Gates(NounBase):
    """The operations of `titan gates`."""

    def list(
        self,
        run: object | None = None,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        pipeline: str = "",
    ) -> builtins.list[GateView]:
        """Returns up to 1,000 gates that are waiting for approval, newest runs first."""
        return self._call(
            self._client._there().gates.list(
                run, limit=limit, since=since, until=until, pipeline=pipeline
            )
        )

    def get(self, target: Any = None, gate: Any = None, *, run: Any = None) -> GateView:
        """Returns a gate with its decisions. Raises `NotFound`.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().gates.get(target, gate, run=run))

    def approve(
        self,
        target: Any = None,
        gate: Any = None,
        *,
        run: Any = None,
        comment: str = "",
        answers: Mapping[str, Scalar] | None = None,
        by: str | None = None,
        approver_role: str = "",
        seen: Mapping[str, Scalar] | None = None,
    ) -> Decided:
        """Approves a gate and returns its new state. Repeating an approval has no effect.

        `gate` is a gate id, the id of the job that the gate follows, or a `GateView`. `run` defaults
        to the only run in which the gate is waiting. `answers` fills in the gate's form. `by`
        defaults to the user of this process.

        Changing a value that others have approved voids their approvals. `seen` holds the form values
        that the approver reviewed, by default those of `gate` if it is a `GateView`.

        Raises:

        - `NotFound` if the gate does not exist.
        - `InvalidSpec` if the answers are invalid.
        - `AccessDenied` if the caller is not an approver.
        - `Conflict` with the reason `gate_decided` if it is already decided, `not_ready` if it is not
          waiting yet, `ambiguous` if it waits in several runs, or `gate_changed` if a value in `seen`
          has changed.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(
            self._client._there().gates.approve(
                target,
                gate,
                run=run,
                comment=comment,
                answers=answers,
                by=by,
                approver_role=approver_role,
                seen=seen,
            )
        )

    def reject(
        self,
        target: Any = None,
        gate: Any = None,
        *,
        run: Any = None,
        comment: str = "",
        by: str | None = None,
        approver_role: str = "",
    ) -> Decided:
        """Rejects a gate, which fails without retries. Raises the same errors as `approve`.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(
            self._client._there().gates.reject(
                target, gate, run=run, comment=comment, by=by, approver_role=approver_role
            )
        )


class Tasks(NounBase):
    """The operations of `titan tasks`."""

    def list(self, *, limit: int | None = None, search: str = "") -> builtins.list[TaskView]:
        """Returns the tasks that have detached calls, by name. Counts include archived calls."""
        return self._call(self._client._there().tasks.list(limit=limit, search=search))

    def get(self, name: str) -> TaskView:
        """Returns a task with its groups of failures and its last hour. Raises `NotFound`."""
        return self._call(self._client._there().tasks.get(name))

    def pause(self, name: str, *, reason: str = "") -> bool:
        """Holds a task's detached calls, also future ones. Running calls continue. Returns True.

        Raises `NotFound` if the task has no detached calls.
        """
        return self._call(self._client._there().tasks.pause(name, reason=reason))

    def resume(self, name: str, *, reason: str = "") -> bool:
        """Removes a task's pause. Returns whether it was paused. Raises `NotFound`."""
        return self._call(self._client._there().tasks.resume(name, reason=reason))


class Notes(NounBase):
    """The operations of `titan notes`."""

    def list(
        self,
        run: object,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[NoteView]:
        """Returns a run's notes, oldest first. Raises `NotFound`."""
        return self._call(
            self._client._there().notes.list(run, limit=limit, since=since, until=until)
        )

    def create(self, run: object, text: str) -> int:
        """Adds a note to an active or finished run and returns the note's number.

        A note has 1 to 2,000 characters, and a run can have 50 notes. Raises `NotFound`.
        """
        return self._call(self._client._there().notes.create(run, text))

    def delete(self, run: object, number: int) -> bool:
        """Deletes a note. Returns whether it existed. Raises `NotFound` if the run does not exist."""
        return self._call(self._client._there().notes.delete(run, number))


class Dlq(NounBase):
    """The operations of `titan dlq`."""

    def list(
        self,
        limit: int = 100,
        *,
        run: object = "",
        pipeline: str = "",
        since: Moment | None = None,
        until: Moment | None = None,
        error: str = "",
        text: str = "",
    ) -> builtins.list[DeadView]:
        """Returns jobs that have exhausted their retries, newest first.

        You can filter by run, run name, time of failure, or a substring of the reason. `text` matches
        the name of the run, pipeline or job.
        """
        return self._call(
            self._client._there().dlq.list(
                limit, run=run, pipeline=pipeline, since=since, until=until, error=error, text=text
            )
        )

    def get(self, target: Any = None, job: Any = None, *, run: Any = None) -> JobView:
        """Returns a job in `run`, by default the newest run that has it. Raises `NotFound`.

        Titan v1's `DAG-` prefix is ignored unless it is part of the job's id.

        `target` is the run if a job follows, and otherwise the job.
        """
        return self._call(self._client._there().dlq.get(target, job, run=run))

    def replay(self, target: Any = None, job: Any = None, *, run: Any = None) -> None:
        """Reruns a dead letter in its run, with the descendants that ended because of it.

        `target` is the run if a job follows, and otherwise the job.
        """
        self._call(self._client._there().dlq.replay(target, job, run=run))

    def replay_all(
        self,
        *,
        run: object = "",
        pipeline: str = "",
        since: Moment | None = None,
        until: Moment | None = None,
        error: str = "",
        text: str = "",
        dry_run: bool = False,
    ) -> int:
        """Reruns all dead letters that match the filters and returns their count.

        Each run's dead letters are replayed together. Jobs that were rerun in the meantime are
        skipped, and so are those with a reason in `left_out`. `dry_run` only counts them.
        If a run refuses, the others are replayed, and `Conflict` (`not_replayed`) is raised.
        """
        return self._call(
            self._client._there().dlq.replay_all(
                run=run,
                pipeline=pipeline,
                since=since,
                until=until,
                error=error,
                text=text,
                dry_run=dry_run,
            )
        )


class Pipelines(NounBase):
    """The operations of `titan pipelines`."""

    def list(
        self,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        search: str = "",
    ) -> builtins.list[PipelineView]:
        """Returns the latest version of every saved pipeline, sorted by name."""
        return self._call(
            self._client._there().pipelines.list(
                limit=limit, since=since, until=until, search=search
            )
        )

    def get(self, name: str, version: int | None = None) -> PipelineView:
        """Returns a version of a saved pipeline with its jobs. Raises `NotFound`."""
        return self._call(self._client._there().pipelines.get(name, version))

    def delete(self, name: str, version: int | None = None) -> int:
        """Deletes a saved pipeline with all its versions, or one version. Its runs continue.

        Returns the number of versions deleted.
        """
        return self._call(self._client._there().pipelines.delete(name, version))

    def run(
        self,
        name: str,
        version: int | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        wait: bool = False,
        timeout: Duration = 300,
        *,
        agent_run_id: str | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> RunHandle:
        """Runs a saved pipeline, by default its latest version, and returns the run's handle.

            client.pipelines.run("etl", parameters={"region": "eu"}, wait=True)

        `wait` blocks until the run finishes. `labels` override the saved labels. `no_cache` runs jobs
        even if their results are cached. `idempotency_key` and `date` are as in `runs.submit`.

        Raises `NotFound`, `InvalidSpec` for invalid parameters, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        made = self._call(
            self._client._there().pipelines.run(
                name,
                version,
                parameters,
                wait,
                timeout,
                agent_run_id=agent_run_id,
                budget=budget,
                labels=labels,
                no_cache=no_cache,
                idempotency_key=idempotency_key,
                date=date,
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    def set(
        self,
        name: str,
        jobs: Iterable[TitanJob] | str | os.PathLike[str] | Callable[..., Any] | Pipeline,
        *,
        parameters: Mapping[str, Any] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        notify: Mapping[str, Any] | None = None,
        description: str = "",
        source: GitSource | None = None,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        base_version: int | None = None,
    ) -> int:
        """Saves a pipeline and its files, given a task, a `pipeline`, jobs or the path of a YAML file.

        A task's signature gives the pipeline's parameters, and its docstring the description. Its
        `setup` runs on a worker first; if that fails, nothing is saved and this raises `Conflict`.

        - `parameters`: maps names to defaults or to `{type, default, required, choices, help}`.
          Merged with those of the file or task.
        - `labels`: labels for its runs, which override those in the file.
        - `notify`: notification rules such as `{"failed": "ops"}`, which replace those in the file.
        - `source`: the file in a Git repository that the pipeline comes from.
        - `description`: what the pipeline does, for people.
        - `concurrency`: limits its concurrent runs.
        - `base_version`: raises `Conflict` unless this is the latest version; 0 means that none may
          exist.

        Returns the new version, or the latest version if nothing changed. Raises `InvalidSpec` with
        all validation errors, `LimitExceeded` or `FileNotFoundError`.
        """
        return self._call(
            self._client._there().pipelines.set(
                name,
                jobs,
                parameters=parameters,
                budget=budget,
                labels=labels,
                notify=notify,
                description=description,
                source=source,
                concurrency=concurrency,
                base_version=base_version,
            )
        )

    def save(
        self,
        file: str | os.PathLike[str],
        *,
        name: str = "",
        labels: Mapping[str, str] | None = None,
        base_version: int | None = None,
    ) -> int:
        """Saves a YAML file, by default under the name in it. Returns the version. See `pipelines.set`."""
        return self._call(
            self._client._there().pipelines.save(
                file, name=name, labels=labels, base_version=base_version
            )
        )

    def pause(self, name: str, *, reason: str = "") -> bool:
        """Pauses all runs of a pipeline, also future ones. Running jobs continue. Returns True.

        Raises `NotFound` unless a saved pipeline or a run has this name.
        """
        return self._call(self._client._there().pipelines.pause(name, reason=reason))

    def resume(self, name: str, *, reason: str = "") -> bool:
        """Removes a pipeline's pause. Returns whether it was paused. Raises `NotFound`."""
        return self._call(self._client._there().pipelines.resume(name, reason=reason))


class Schedules(NounBase):
    """The operations of `titan schedules`."""

    def list(
        self, *, limit: int | None = None, state: str = "", pipeline: str = "", search: str = ""
    ) -> builtins.list[ScheduleView]:
        """Returns all schedules, sorted by name, without their history."""
        return self._call(
            self._client._there().schedules.list(
                limit=limit, state=state, pipeline=pipeline, search=search
            )
        )

    def get(self, name: str) -> ScheduleView:
        """Returns a schedule with its recent history. Raises `NotFound`."""
        return self._call(self._client._there().schedules.get(name))

    def set(
        self,
        name: str,
        cron: str | Mapping[str, Any] | None = None,
        *,
        pipeline: str | None = None,
        version: int | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        **more: Any,
    ) -> ScheduleView:
        """Creates or replaces a cron schedule for a saved pipeline.

        The pipeline defaults to the one with the schedule's name. `cron` is an expression, or a
        mapping as in YAML. `more` accepts `timezone`, `catchup`, `overlap`, `jitter`, `paused`, and
        `every` in place of `cron`. Without `paused`, a schedule stays paused or active as it is.
        `parameters` can use the run's date: `{"day": "${{ add_days(run.date, -1) }}"}`.

        Raises `InvalidSpec` with all validation errors, or `NotFound` if the pipeline does not exist.

        Returns the resulting state, as `schedules.get` does.
        """
        return self._call(
            self._client._there().schedules.set(
                name, cron, pipeline=pipeline, version=version, parameters=parameters, **more
            )
        )

    def delete(self, name: str) -> bool:
        """Deletes a schedule. Returns whether it existed. Runs that it started continue."""
        return self._call(self._client._there().schedules.delete(name))

    def pause(self, name: str, *, reason: str = "") -> bool:
        """Pauses a schedule. Returns False if it was already paused. Raises `NotFound`."""
        return self._call(self._client._there().schedules.pause(name, reason=reason))

    def resume(self, name: str, *, reason: str = "") -> bool:
        """Resumes a schedule. Missed runs follow its `catchup` policy. Raises `NotFound`."""
        return self._call(self._client._there().schedules.resume(name, reason=reason))

    def run(self, name: str, *, date: Day | None = None) -> RunHandle:
        """Runs a schedule's pipeline now, even if runs overlap. Raises `NotFound` or `InvalidSpec`.

        The run is for `date`, by default that of the latest scheduled time.
        """
        made = self._call(self._client._there().schedules.run(name, date=date))
        return RunHandle(self._client, made.id, made._nodes)

    def backfill(
        self,
        name: str,
        since: Moment | None = None,
        until: Moment = "now",
        *,
        dates: Day | Iterable[Day] | None = None,
        missing: bool = False,
        failed: bool = False,
        dry_run: bool = False,
    ) -> BackfillTimes | None:
        """Runs a schedule for some dates or a time range, oldest first, four runs at a time.

        `dates`, such as `"2026-12-01..2026-12-07"` or a list, includes both ends, and returns the
        scheduled times that will run. `missing` and `failed` limit it to those without a run, or whose
        latest run did not succeed. `name` may also be a pipeline that only an `upstream` trigger starts.

        Alternatively, the range is from `since` until before `until`. Times without a zone are in the
        schedule's. `dry_run` returns the times instead of running them, in a list that also has
        their `dependents`. Raises `NotFound`, or `Conflict` if a backfill is in progress.
        """
        return self._call(
            self._client._there().schedules.backfill(
                name, since, until, dates=dates, missing=missing, failed=failed, dry_run=dry_run
            )
        )

    def explain(
        self,
        cron: str = "",
        *,
        every: Duration | None = None,
        timezone: str = "UTC",
        count: int = 10,
    ) -> builtins.list[datetime]:
        """Returns the next times of a cron expression. Raises `InvalidSpec`."""
        return self._call(
            self._client._there().schedules.explain(
                cron, every=every, timezone=timezone, count=count
            )
        )


class Triggers(NounBase):
    """The operations of `titan triggers`."""

    def list(
        self, pipeline: str = "", *, limit: int | None = None, state: str = "", search: str = ""
    ) -> builtins.list[TriggerView]:
        """Returns all triggers, or those of one pipeline, sorted by name, each with its last event."""
        return self._call(
            self._client._there().triggers.list(pipeline, limit=limit, state=state, search=search)
        )

    def get(self, name: str) -> TriggerView:
        """Returns a trigger with its recent events and their outcomes. Raises `NotFound`."""
        return self._call(self._client._there().triggers.get(name))

    def set(self, pipeline: str, triggers: Mapping[str, Any]) -> builtins.list[str]:
        """Replaces all event triggers of a saved pipeline. Returns their full names.

        `triggers` maps names to definitions as in YAML, such as
        `{"push": {"webhook": "github", "secret": "HOOK"}}`. Raises `InvalidSpec` with all validation
        errors, or `NotFound` if the pipeline does not exist.
        """
        return self._call(self._client._there().triggers.set(pipeline, triggers))

    def delete(self, name: str) -> bool:
        """Deletes a trigger. Returns whether it existed. Runs that it started continue."""
        return self._call(self._client._there().triggers.delete(name))

    def pause(self, name: str, *, reason: str = "") -> bool:
        """Pauses a trigger, so that events start no runs.

        Returns False if it was already paused. Raises `NotFound`.
        """
        return self._call(self._client._there().triggers.pause(name, reason=reason))

    def resume(self, name: str, *, reason: str = "") -> bool:
        """Resumes a trigger for new events. Raises `NotFound`."""
        return self._call(self._client._there().triggers.resume(name, reason=reason))

    def test(self, name: str, event: Any, *, event_type: str = "") -> TrialView:
        """Evaluates a sample event and returns the outcome, without starting a run.

        `event` is a value or JSON bytes. `event_type` is the sender's event type, such as "push". Raises
        `NotFound`.
        """
        return self._call(self._client._there().triggers.test(name, event, event_type=event_type))


class Tables(NounBase):
    """The operations of `titan tables`."""

    def list(
        self, *, pipeline: str = "", limit: int | None = None, state: str = "", search: str = ""
    ) -> builtins.list[TableView]:
        """Returns the namespace's tables and those that others share with it, sorted by name."""
        return self._call(
            self._client._there().tables.list(
                pipeline=pipeline, limit=limit, state=state, search=search
            )
        )

    def get(self, name: str, *, date: Day | None = None) -> TableDetail:
        """Returns a table with the state of each date. Raises `NotFound`.

        With `date`, it also has the runs of that date, their code and inputs, and the dependents.
        """
        return self._call(self._client._there().tables.get(name, date=date))

    def share(self, name: str, *, with_: str) -> builtins.list[str]:
        """Lets the pipelines of another namespace wait for a table. They learn only states and dates.

        Returns the namespaces that it is now shared with. Raises `NotFound`.
        """
        return self._call(self._client._there().tables.share(name, with_=with_))

    def unshare(self, name: str, *, with_: str) -> builtins.list[str]:
        """Ends `share`. That namespace's runs wait until the table is shared again."""
        return self._call(self._client._there().tables.unshare(name, with_=with_))


class Services(NounBase):
    """The operations of `titan services`."""

    def list(
        self,
        name: str = "",
        run: object | None = None,
        *,
        unconfirmed: bool = False,
        limit: int | None = None,
    ) -> builtins.list[ServiceView]:
        """Returns the active services with their health and addresses.

        With `unconfirmed`, returns instead the stopped replicas whose processes may still run, because
        their worker is offline.
        """
        return self._call(
            self._client._there().services.list(name, run, unconfirmed=unconfirmed, limit=limit)
        )

    def get(self, name: str) -> ServiceView:
        """Returns the service that this name currently resolves to. Raises `NotFound`."""
        return self._call(self._client._there().services.get(name))

    def status(self, name: str) -> ServiceStatus:
        """Returns a service with all its replicas. Raises `NotFound`."""
        return self._call(self._client._there().services.status(name))

    def deploy(
        self,
        path: str | os.PathLike[str],
        timeout: Duration = 60.0,
        *,
        parameters: dict[str, Parameter] | None = None,
        only: Sequence[str] = (),
        force: bool = False,
        prune: bool = False,
    ) -> RunHandle:
        """Deploys the services in a pipeline file, replacing those with the same names.

        Unchanged services keep running unless `force` is set. `only` selects services by name, and
        `prune` removes those that the file no longer has. Returns the new run when all services are
        healthy and all jobs have completed, or the run of the first service if nothing had to start.
        If a job fails, a new replica exits, or a service is not healthy within `timeout` seconds, all
        services are rolled back and `DeployFailed` is raised.
        """
        made = self._call(
            self._client._there().services.deploy(
                path, timeout, parameters=parameters, only=only, force=force, prune=prune
            )
        )
        return RunHandle(self._client, made.id, made._nodes)

    def plan(
        self,
        path: str | os.PathLike[str],
        *,
        parameters: dict[str, Parameter] | None = None,
        only: Sequence[str] = (),
        force: bool = False,
        prune: bool = False,
    ) -> builtins.list[ServiceChange]:
        """Returns what `services.deploy` would do to each service, and changes nothing."""
        return self._call(
            self._client._there().services.plan(
                path, parameters=parameters, only=only, force=force, prune=prune
            )
        )

    def scale(self, name: str, replicas: int | Mapping[str, int | str]) -> ServiceStatus:
        """Sets the number of replicas, or a range such as `{"min": 2, "max": 10, "cpu": 70}`.

        A range without a target keeps the service's targets. Returns without waiting for the replicas.
        """
        return self._call(self._client._there().services.scale(name, replicas))

    def restart(self, name: str, timeout: Duration = 60.0) -> RunHandle:
        """Replaces every replica with a new one of the same version. Raises as `services.deploy`."""
        made = self._call(self._client._there().services.restart(name, timeout))
        return RunHandle(self._client, made.id, made._nodes)

    def rollback(
        self, name: str, revision: int | None = None, timeout: Duration = 60.0
    ) -> RunHandle:
        """Deploys an earlier revision, by default the last good one that differs from the current.

        Raises `NotFound` if its files have expired, and otherwise as `services.deploy`.
        """
        made = self._call(self._client._there().services.rollback(name, revision, timeout))
        return RunHandle(self._client, made.id, made._nodes)

    def history(
        self,
        name: str,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[ServiceRevision]:
        """Returns the revisions of a service, newest first, as long as their runs are retained.

        Raises `NotFound` if it has none and is not running.
        """
        return self._call(
            self._client._there().services.history(name, limit=limit, since=since, until=until)
        )

    def stop(self, name: str, run: object | None = None) -> JobView:
        """Stops a service and everything it started, and returns its job. It is not restarted.

        Without `run`, stops the deployed service and any pending replacement or, if none is deployed,
        the service in the newest run that has it. Raises `NotFound`, or `Conflict` if the stop is
        recorded but a replica may still run on an offline worker.
        """
        return self._call(self._client._there().services.stop(name, run))

    def stop_all(self, path: str | os.PathLike[str]) -> builtins.list[str]:
        """Stops the deployed services of a pipeline file together. Returns the names of those that ran."""
        return self._call(self._client._there().services.stop_all(path))


class Agents(NounBase):
    """The operations of `titan agents`."""

    def list(
        self,
        limit: int = 100,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        state: str = "",
    ) -> builtins.list[AgentRunView]:
        """Returns agent runs with their totals, newest first."""
        return self._call(
            self._client._there().agents.list(limit, since=since, until=until, state=state)
        )

    def get(self, agent_run_id: str) -> AgentRunView:
        """Returns an agent run with its stages, oldest first. Raises `NotFound`."""
        return self._call(self._client._there().agents.get(agent_run_id))


class Budgets(NounBase):
    """The operations of `titan budgets`."""

    def list(self, *, limit: int | None = None) -> builtins.list[BudgetView]:
        """Returns all budgets, sorted by id."""
        return self._call(self._client._there().budgets.list(limit=limit))

    def get(self, budget: object) -> BudgetView:
        """Returns the budget of a run, or of `"agent:<agent run id>"`. Raises `NotFound`."""
        return self._call(self._client._there().budgets.get(budget))

    def set(
        self,
        budget: object = None,
        *,
        agent_run_id: str | None = None,
        jobs: int | None = None,
        depth: int | None = None,
        wall_time: Duration | None = None,
        cpu_time: Duration | None = None,
        units: Mapping[str, int] | None = None,
        on_limit: str | None = None,
    ) -> BudgetView:
        """Updates a run's budget, or creates or updates an agent run's budget. Returns the budget.

            client.budgets.set(agent_run_id="book-1", jobs=500, units={"tokens": 100_000})

        Pass either `budget`, which is a run or a budget ID, or `agent_run_id`.

        - `jobs`: how many jobs the covered runs may have in total.
        - `depth`: how deeply runs may be nested. 0 allows no nested runs.
        - `wall_time`: the time from submission after which the runs are cancelled.
        - `cpu_time`: the CPU time that their attempts may use.
        - `units`: limits on the units that tasks report with `spend`.
        - `on_limit`: whether new jobs "fail", "queue" or wait at a "gate" once the number of jobs or
          the CPU time is exhausted. A new budget has "fail".

        Omitted limits are unchanged, and -1 removes a limit. Raises `NotFound` if the run has no budget.
        """
        return self._call(
            self._client._there().budgets.set(
                budget,
                agent_run_id=agent_run_id,
                jobs=jobs,
                depth=depth,
                wall_time=wall_time,
                cpu_time=cpu_time,
                units=units,
                on_limit=on_limit,
            )
        )


class Channels(NounBase):
    """The operations of `titan channels`."""

    def list(self, *, limit: int | None = None) -> builtins.list[ChannelView]:
        """Returns the notification channels by name, with their subscriptions and delivery status."""
        return self._call(self._client._there().channels.list(limit=limit))

    def set(
        self,
        name: str,
        address: str = "",
        *,
        on: Mapping[str, Duration] | Sequence[str] | None = None,
        quiet_hours: str | None = None,
        digest: Duration | None = None,
        timezone: str | None = None,
        urgent: Sequence[str] | None = None,
    ) -> ChannelView:
        """Creates or updates a notification channel. Raises `UserError` for invalid settings.

        - `on`: the cluster-wide events and their delays, such as `{"failed": 0, "late": "30m"}`,
          or only their names. None keeps the current setting, or subscribes a new channel to all events.
        - `quiet_hours`: quiet hours in `timezone`, such as `"22:00-07:00"`. Notifications are held until
          they end. `""` disables them.
        - `digest`: batches notifications by interval (`"15m"`) or time of day in `timezone`
          (`"08:00"`). `""` disables batching.
        - `urgent`: the kinds of events that bypass `quiet_hours` and `digest`.

        Returns the resulting state, as `channels.get` does.
        """
        return self._call(
            self._client._there().channels.set(
                name,
                address,
                on=on,
                quiet_hours=quiet_hours,
                digest=digest,
                timezone=timezone,
                urgent=urgent,
            )
        )

    def delete(self, name: str) -> None:
        """Deletes a notification channel and its pending notifications. Raises `NotFound`."""
        self._call(self._client._there().channels.delete(name))

    def test(self, name: str, *, timeout: Duration = 30.0) -> NoticeView:
        """Sends a test notification and returns the delivery result.

        In the result, `answer` is the receiver's response and `problem` is the error, if any. Raises
        `NotFound` or `TimedOut`.
        """
        return self._call(self._client._there().channels.test(name, timeout=timeout))

    def messages(
        self,
        name: str = "",
        *,
        limit: int = 100,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[NoticeView]:
        """Returns sent and pending notifications, newest first."""
        return self._call(
            self._client._there().channels.messages(name, limit=limit, since=since, until=until)
        )

    def get(self, name: str) -> ChannelView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().channels.get(name))


class Secrets(NounBase):
    """The operations of `titan secrets`."""

    def list(
        self, *, limit: int | None = None, since: Moment | None = None, until: Moment | None = None
    ) -> builtins.list[SecretView]:
        """Returns each secret's name, allowed pipelines, last update and last use, but not its value."""
        return self._call(self._client._there().secrets.list(limit=limit, since=since, until=until))

    def set(
        self, name: str, value: str | None, *, pipelines: Iterable[str] | None = None
    ) -> SecretView:
        """Creates or updates a secret. Raises `UserError` for invalid input.

        `pipelines` holds name patterns of the pipelines that may use it, such as `"etl-*"`. `"*"`
        allows all pipelines; None keeps the current setting, as it does for `value`. An empty list is
        refused.

        Returns the resulting state, as `secrets.get` does.
        """
        return self._call(self._client._there().secrets.set(name, value, pipelines=pipelines))

    def delete(self, name: str) -> None:
        """Deletes a secret. Jobs that use it fail before they start. Raises `NotFound`."""
        self._call(self._client._there().secrets.delete(name))

    def rotate(self) -> int:
        """Re-encrypts all secrets with a new key and deletes the old key. Returns their count."""
        return self._call(self._client._there().secrets.rotate())

    def get(self, name: str) -> SecretView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().secrets.get(name))


class Artifacts(NounBase):
    """The operations of `titan artifacts`."""

    def list(
        self,
        prefix: str = "",
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[ArtifactView]:
        """Returns the artifacts whose keys start with `prefix`, sorted by key."""
        return self._call(
            self._client._there().artifacts.list(prefix, limit=limit, since=since, until=until)
        )

    def get(
        self, key: str, output: str | os.PathLike[str] | None = None, run: object | None = None
    ) -> Path:
        """Downloads a file and returns its local path, or a run's files and returns their folder.

        `key` is an artifact key, the name of an uploaded file, a digest, a run, or `job:path` for a
        job's artifact. Only `job:path` takes `run`, which defaults to the newest run that has the job.
        `output` is a file or folder, by default the current one. A local file whose contents exist
        nowhere else is copied before it is replaced, with a warning. Raises `NotFound`.
        """
        return self._call(self._client._there().artifacts.get(key, output, run))

    def delete(self, key: str) -> bool:
        """Deletes an artifact. Returns whether it existed."""
        return self._call(self._client._there().artifacts.delete(key))

    def publish(self, key: str, file: str | os.PathLike[str]) -> str:
        """Stores a file under a key and returns its digest.

        The artifact replaces any previous one, and is kept until it is replaced or deleted. Inside a
        task, raises `Conflict` if the attempt has been superseded.
        """
        return self._call(self._client._there().artifacts.publish(key, file))

    def upload(self, path: str | os.PathLike[str], *, name: str = "") -> str:
        """Uploads a file or project folder and returns its digest.

        It is kept under the key `name`, by default `uploads/<its own name>`.
        """
        return self._call(self._client._there().artifacts.upload(path, name=name))

    def upload_folder(self, folder: str | os.PathLike[str], name: str = "") -> str:
        """Bundles a project folder, uploads it and returns its digest.

        Use it with `TitanJob(..., bundle=digest)` or
        `TitanJob("a", "<name>.zip/main.py", is_archive=True)`. It is kept under the key
        `uploads/<name>`; the name defaults to the folder's. Raises the errors of
        `titan.project.bundle.bundle_project`, such as `LimitExceeded`.
        """
        return self._call(self._client._there().artifacts.upload_folder(folder, name))

    def download(
        self,
        run: object,
        job: str | None = None,
        pattern: str = "**",
        to: str | os.PathLike[str] = ".",
        *,
        together: bool = False,
    ) -> builtins.list[Path]:
        """Downloads the artifacts of a job or a whole run into a folder. Returns the paths written.

        Files keep their relative paths. For a whole run or a `foreach` job, each job gets a subfolder
        named after it, unless `together` is true. A local file whose contents exist nowhere else is
        copied before it is replaced, with a warning.
        """
        return self._call(
            self._client._there().artifacts.download(run, job, pattern, to, together=together)
        )


class Store(NounBase):
    """The operations of `titan store`."""

    def list(
        self, prefix: str = "", *, after: str = "", limit: int | None = None
    ) -> builtins.list[KvView]:
        """Returns the keys that start with `prefix`, sorted, with their values.

        To read them in pages, give a `limit`, and the last key of the previous page as `after`.
        """
        return self._call(self._client._there().store.list(prefix, after=after, limit=limit))

    def get(self, key: str) -> Value | None:
        """Returns a key's value, or None if it does not exist. Raises `Conflict` if it holds a set."""
        return self._call(self._client._there().store.get(key))

    def set(
        self,
        key: str,
        value: Value | float,
        *,
        ttl: Duration | None = None,
        if_lock: Fence | None = None,
    ) -> int:
        """Sets a key and returns its version.

        Values are text or bytes, up to 128 KiB; numbers are stored as text. The key expires after
        `ttl`, by default never. With `if_lock` (a lock, or its name and token), this and
        the other store writes raise `Conflict` (`lock_lost`) if the lock was lost.
        """
        return self._call(self._client._there().store.set(key, value, ttl=ttl, if_lock=if_lock))

    def delete(self, key: str, *, if_lock: Fence | None = None) -> bool:
        """Deletes a key of any type. Returns whether it existed."""
        return self._call(self._client._there().store.delete(key, if_lock=if_lock))

    def watch(self, prefix: str = "") -> Iterator[KeyChange]:
        """Yields the existing keys that start with `prefix`, then every change, indefinitely.

        Changes arrive once and in order, even across failovers. A watcher that falls thousands of
        changes behind receives only the latest state of each key. Sets are reported as they are when
        the change is read.
        """
        return self._iterate(self._client._there().store.watch(prefix))

    def wait(
        self,
        key: str,
        expected: Value | float | Callable[[Value | None], bool] | AnyValue | None = ANY,
        timeout: Duration | None = None,
    ) -> Value | None:
        """Waits until a key matches `expected` and returns its value.

        `expected` is a value, a predicate, `ANY` (the default) for any value, or None to wait until
        the key is absent. The master pushes changes, but a short-lived value may be missed. Raises
        `TimedOut` after `timeout` seconds.
        """
        return self._call(self._client._there().store.wait(key, expected, timeout))

    def cas(
        self,
        key: str,
        expected: Value | float | None,
        value: Value | float,
        *,
        ttl: Duration | None = None,
        if_lock: Fence | None = None,
    ) -> bool:
        """Sets a key only if its value is `expected` (compare-and-swap). Returns whether it was set.

        `expected=None` requires that the key does not exist.
        """
        return self._call(
            self._client._there().store.cas(key, expected, value, ttl=ttl, if_lock=if_lock)
        )

    def incr(self, key: str, by: int = 1, *, if_lock: Fence | None = None) -> int:
        """Increments a counter and returns the new value. A missing key counts as 0."""
        return self._call(self._client._there().store.incr(key, by, if_lock=if_lock))

    def sadd(self, key: str, member: str, *, if_lock: Fence | None = None) -> int:
        """Adds a member to a set. Returns 1 if it is new, otherwise 0."""
        return self._call(self._client._there().store.sadd(key, member, if_lock=if_lock))

    def srem(self, key: str, member: str, *, if_lock: Fence | None = None) -> int:
        """Removes a member from a set. Returns 1 if it was present, otherwise 0."""
        return self._call(self._client._there().store.srem(key, member, if_lock=if_lock))

    def smembers(self, key: str) -> builtins.list[str]:
        """Returns a set's members in insertion order, or `[]` if the key does not exist."""
        return self._call(self._client._there().store.smembers(key))


class Locks(NounBase):
    """The operations of `titan locks`."""

    def list(self, prefix: str = "", *, limit: int | None = None) -> builtins.list[LockView]:
        """Returns the held locks by name, with their holders and number of waiters."""
        return self._call(self._client._there().locks.list(prefix, limit=limit))

    def hold(
        self,
        name: str,
        *,
        ttl: Duration = 30.0,
        timeout: Duration | None = None,
        slots: int = 1,
        data: str = "",
    ) -> Lock:
        """Returns a distributed lock, to use as a context manager or with `acquire`.

        As a context manager, it waits up to `timeout` seconds (by default forever) before raising
        `TimedOut`, and is renewed until the block exits. The lock expires `ttl` after the
        last renewal and, inside a task, when the attempt ends.

        `slots` makes it a semaphore with that many holders. `data` is shown by `locks.list`.
        """
        return Lock(
            self._client,
            self._client._there().locks.hold(
                name, ttl=ttl, timeout=timeout, slots=slots, data=data
            ),
        )

    def get(self, name: str) -> LockView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().locks.get(name))


class Objects(NounBase):
    """The operations of `titan objects`."""

    def list(self, *, limit: int | None = None, search: str = "") -> builtins.list[ObjectView]:
        """Returns the objects by name, each with its worker, its last call and the size of its state."""
        return self._call(self._client._there().objects.list(limit=limit, search=search))

    def close(self, name: str) -> None:
        """Deletes the state of the object `CLASS/KEY` and ends its process. Raises `NotFound`.

        It does not wait for calls, and does not run the class's own `close`. The next call makes a new
        object.
        """
        self._call(self._client._there().objects.close(name))


class Volumes(NounBase):
    """The operations of `titan volumes`."""

    def list(self, *, limit: int | None = None, state: str = "") -> builtins.list[VolumeView]:
        """Returns the persistent volumes by name, each with its worker, its job and its snapshots."""
        return self._call(self._client._there().volumes.list(limit=limit, state=state))

    def delete(self, name: str, *, allow_two_writers: bool = False) -> None:
        """Deletes a volume with its snapshots and replaced folders.

        `allow_two_writers` is as for `volumes.restore`. Raises `NotFound`, or `Conflict` while a job
        uses it.
        """
        self._call(self._client._there().volumes.delete(name, allow_two_writers=allow_two_writers))

    def snapshot(
        self, name: str, *, stop: bool = False, timeout: Duration | None = None
    ) -> VolumeSnapshot:
        """Archives a volume in the blob store once no job uses it, and waits for that.

        `stop` stops the job that uses the volume, which starts again afterwards; a service requires it.
        Raises `NotFound`, `Conflict`, or `TimedOut` after `timeout` seconds while the snapshot continues.
        """
        return self._call(self._client._there().volumes.snapshot(name, stop=stop, timeout=timeout))

    def snapshots(
        self,
        name: str,
        *,
        limit: int | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> builtins.list[VolumeSnapshot]:
        """Returns a volume's snapshots, oldest first. Raises `NotFound`."""
        return self._call(
            self._client._there().volumes.snapshots(name, limit=limit, since=since, until=until)
        )

    def restore(
        self, name: str, *, snapshot: int = 0, stop: bool = False, allow_two_writers: bool = False
    ) -> int:
        """Replaces a volume's content with a snapshot, by default the latest. Returns its number.

        The next job that uses the volume gets that content, on any worker, and the old folder is kept.
        `stop` stops the job that uses it now, which starts again. `allow_two_writers` accepts that the
        last writer may still be running on an offline worker. Raises `NotFound`, `Conflict`.
        """
        return self._call(
            self._client._there().volumes.restore(
                name, snapshot=snapshot, stop=stop, allow_two_writers=allow_two_writers
            )
        )

    def schedule(
        self,
        name: str,
        *,
        every: Duration | None = None,
        cron: str = "",
        timezone: str = "",
        stop: bool = False,
    ) -> None:
        """Takes a snapshot of a volume at the interval `every` or at the times of `cron`.

        `stop` stops a service for each snapshot, which a service requires. Jobs are waited for.
        Raises `NotFound`, `UserError`.
        """
        self._call(
            self._client._there().volumes.schedule(
                name, every=every, cron=cron, timezone=timezone, stop=stop
            )
        )

    def unschedule(self, name: str) -> bool:
        """Ends a volume's scheduled snapshots. Returns whether it had a schedule. Raises `NotFound`."""
        return self._call(self._client._there().volumes.unschedule(name))

    def folders(self, name: str) -> builtins.list[FolderView]:
        """Returns a volume's current folder, then its replaced and unknown ones. Raises `NotFound`."""
        return self._call(self._client._there().volumes.folders(name))

    def adopt(
        self,
        name: str,
        folder: str = "",
        *,
        empty: bool = False,
        stop: bool = False,
        allow_two_writers: bool = False,
    ) -> str:
        """Makes a folder the volume's content, by default its only unknown one. Returns its name.

        With `empty`, the volume starts empty instead. Its other folders are kept. `stop` and
        `allow_two_writers` are as for `volumes.restore`. Raises `NotFound`, `Conflict`, `UserError`.
        """
        return self._call(
            self._client._there().volumes.adopt(
                name, folder, empty=empty, stop=stop, allow_two_writers=allow_two_writers
            )
        )

    def delete_folder(self, name: str, folder: str) -> None:
        """Deletes a replaced or unknown folder of a volume. Raises `NotFound`, `UserError`."""
        self._call(self._client._there().volumes.delete_folder(name, folder))

    def get(self, name: str) -> VolumeView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().volumes.get(name))


class Workers(NounBase):
    """The operations of `titan workers`."""

    def list(
        self, *, limit: int | None = None, state: str = "", tags: Iterable[str] = ()
    ) -> builtins.list[WorkerView]:
        """Returns the cluster's workers."""
        return self._call(self._client._there().workers.list(limit=limit, state=state, tags=tags))

    def launch(self, pool: str, count: int = 1) -> builtins.list[str]:
        """Launches workers in a pool now. Returns the launch ids."""
        return self._call(self._client._there().workers.launch(pool, count))

    def cordon(self, worker: str, *, reason: str = "") -> WorkerView:
        """Stops giving new jobs to a worker, given its ID or name, and returns it. Its jobs continue."""
        return self._call(self._client._there().workers.cordon(worker, reason=reason))

    def uncordon(self, worker: str, *, reason: str = "") -> WorkerView:
        """Lets a cordoned worker accept jobs again, and returns it. One that has exited stays `lost`."""
        return self._call(self._client._there().workers.uncordon(worker, reason=reason))

    def drain(
        self, worker: str, *, timeout: Duration | None = None, reason: str = ""
    ) -> WorkerView:
        """Lets a worker finish its jobs and exit. Jobs that outlast `timeout` run elsewhere."""
        return self._call(
            self._client._there().workers.drain(worker, timeout=timeout, reason=reason)
        )

    def shutdown(
        self,
        worker: str,
        *,
        now: bool = False,
        timeout: Duration = WORKER_SHUTDOWN_TIMEOUT_S,
        reason: str = "",
    ) -> WorkerView:
        """Drains a worker for at most `timeout`, or stops it `now`. Its jobs then run elsewhere."""
        return self._call(
            self._client._there().workers.shutdown(worker, now=now, timeout=timeout, reason=reason)
        )

    def bar(self, worker: str) -> str:
        """Revokes a worker's access immediately, and reschedules its jobs. Returns its ID."""
        return self._call(self._client._there().workers.bar(worker))

    def unbar(self, worker: str) -> str:
        """Restores a barred worker's access; you must then restart it. Returns its ID."""
        return self._call(self._client._there().workers.unbar(worker))

    def confirm_off(self, worker: str) -> str:
        """Confirms that an offline worker, given its ID or name, is not running. Returns its ID.

        Other services can then take the ports that it had routes to, and deploys no longer wait for its
        jobs. If it is only cut off, its jobs may reach the wrong service, and a migration may run twice
        at once.
        """
        return self._call(self._client._there().workers.confirm_off(worker))

    def get(self, worker: str) -> WorkerView:
        """Returns one of `list`, given its ID or name. Raises `NotFound`."""
        return self._call(self._client._there().workers.get(worker))


class Pools(NounBase):
    """The operations of `titan pools`."""

    def list(
        self, *, limit: int | None = None, tags: Iterable[str] = ()
    ) -> builtins.list[PoolView]:
        """Returns the autoscaling worker pools."""
        return self._call(self._client._there().pools.list(limit=limit, tags=tags))

    def set(
        self,
        name: str,
        *,
        provider: str = "local",
        tags: Iterable[str] = (),
        slots: int = 1,
        resources: Mapping[str, float | str] | None = None,
        min: int = 0,
        max: int = 1,
        idle_timeout: Duration = 300,
        cooldown: Duration = 5,
        register_timeout: Duration = 60,
        url: str = "",
        secret_value: str = "",
        permanent: bool = False,
        secret_name: str = "",
        options: Mapping[str, str | float | Sequence[str]] | None = None,
        worker_namespaces: Iterable[str] = (),
        require_isolation: bool = False,
        time_limit: Duration = 0,
    ) -> PoolView:
        """Creates or updates an autoscaling pool.

        Omitted options are reset to their defaults.

        - `provider`: local, webhook, ssh, slurm, kubernetes or a plug-in, which checks `options`.
        - `min`, `max`: the smallest and largest number of workers.
        - `tags`, `slots`, `resources`: what each worker offers.
        - `idle_timeout`: how long a worker may be idle before it exits. With `permanent`, it stays.
        - `cooldown`: the shortest time between launches.
        - `register_timeout`: how long a new worker may take to register before its launch fails.
        - `time_limit`: each worker leaves after this time, and gets only jobs that fit.
        - `worker_namespaces`, `require_isolation`: restrict the jobs that the workers accept.
        - `url`: the address of a webhook provider. Requests are signed with `secret_value`, or with the
          cluster's secret `secret_name`.

        Returns the resulting state, as `pools.get` does.
        """
        return self._call(
            self._client._there().pools.set(
                name,
                provider=provider,
                tags=tags,
                slots=slots,
                resources=resources,
                min=min,
                max=max,
                idle_timeout=idle_timeout,
                cooldown=cooldown,
                register_timeout=register_timeout,
                url=url,
                secret_value=secret_value,
                permanent=permanent,
                secret_name=secret_name,
                options=options,
                worker_namespaces=worker_namespaces,
                require_isolation=require_isolation,
                time_limit=time_limit,
            )
        )

    def delete(self, name: str) -> None:
        """Deletes a pool. Its ephemeral workers finish their jobs and exit."""
        self._call(self._client._there().pools.delete(name))

    def get(self, name: str) -> PoolView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().pools.get(name))


class Environments(NounBase):
    """The operations of `titan environments`."""

    def list(self, *, worker: str = "", limit: int | None = None) -> EnvironmentList:
        """Returns the environments cached on all connected workers, or on one by its id or name."""
        return self._call(self._client._there().environments.list(worker=worker, limit=limit))

    def delete(self, ids: str | Iterable[str] | None, *, worker: str = "") -> EnvironmentList:
        """Removes environments by id or id prefix, or all with None. Returns those removed.

        Running jobs keep theirs until they finish. The next job that needs one rebuilds it. Raises
        `NotFound`, after removing the others, for an id that no worker has.
        """
        return self._call(self._client._there().environments.delete(ids, worker=worker))


class Namespaces(NounBase):
    """The operations of `titan namespaces`."""

    def list(self, *, limit: int | None = None) -> builtins.list[NamespaceView]:
        """Returns the namespaces that the caller can access, with a summary of their contents."""
        return self._call(self._client._there().namespaces.list(limit=limit))

    def set(
        self,
        name: str,
        *,
        share: int | None = None,
        quotas: Mapping[str, float | str] | str | None = None,
    ) -> NamespaceView | None:
        """Sets the fair-share weight and quotas of the namespace `name`.

        Quotas such as `{"gpus": 8, "memory": "4GiB"}` replace the existing ones. None leaves a
        setting unchanged. Raises `UserError` for invalid values.

        Returns the resulting state, as `namespaces.get` does.
        It is None if you have no permissions in it.
        """
        return self._call(self._client._there().namespaces.set(name, share=share, quotas=quotas))

    def delete(self, name: str) -> None:
        """Deletes an empty namespace with its share, quotas and audit log.

        Raises `NotFound`, or `Conflict` if it is in use or users, tokens, pools or workers name it.
        """
        self._call(self._client._there().namespaces.delete(name))

    def reset(self, name: str) -> bool:
        """Resets a namespace to a share of 1 and no quotas. Returns whether it had custom settings."""
        return self._call(self._client._there().namespaces.reset(name))

    def usage(self) -> builtins.list[TeamView]:
        """Returns each namespace's share, quotas, usage and queued work, at most one second old."""
        return self._call(self._client._there().namespaces.usage())

    def limits(self) -> LimitsView:
        """Returns this namespace's concurrency keys and rate limits in use, with holders and waiters."""
        return self._call(self._client._there().namespaces.limits())

    def set_retention(
        self,
        name: str,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        for_: Duration | None = None,
        records_for: Duration | None = None,
        size: int | str | None = None,
        reset: bool = False,
    ) -> None:
        """Limits the finished runs of a namespace. None leaves a limit unchanged, and 0 removes it.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `for_`: how long to keep a run, which may be longer than the cluster keeps others.
        - `records_for`: how long to keep a run's record; `for_` then limits only its files.
        - `size`: the total size of their files, in bytes or as a size such as `"50GB"`.
        - `reset`: remove all other limits.
        """
        self._call(
            self._client._there().namespaces.set_retention(
                name,
                runs=runs,
                jobs=jobs,
                for_=for_,
                records_for=records_for,
                size=size,
                reset=reset,
            )
        )

    def get(self, name: str) -> NamespaceView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().namespaces.get(name))


class Users(NounBase):
    """The operations of `titan users`."""

    def list(
        self, *, limit: int | None = None, since: Moment | None = None, until: Moment | None = None
    ) -> builtins.list[UserView]:
        """Returns the users."""
        return self._call(self._client._there().users.list(limit=limit, since=since, until=until))

    def set(
        self,
        name: str,
        *,
        role: str | None = None,
        password: str | None = None,
        approver_roles: Sequence[str] | None = None,
        may: Iterable[str] | None = None,
        sso: bool | None = None,
        in_namespaces: Iterable[str] | None = None,
    ) -> UserView:
        """Creates a user, or updates the given fields of an existing one.

        - `role`: viewer, submitter, operator or admin.
        - `may`: restricts a submitter, as in `tokens.create`. `()` removes the restriction.
        - `sso`: whether the identity provider's account of this name may sign in as this user.
        - `in_namespaces`: where the user has permissions, such as `"research"`, `"prod=viewer"` or
          `"*=viewer"`. `()` means only the default namespace.

        Returns the resulting state, as `users.get` does.
        """
        return self._call(
            self._client._there().users.set(
                name,
                role=role,
                password=password,
                approver_roles=approver_roles,
                may=may,
                sso=sso,
                in_namespaces=in_namespaces,
            )
        )

    def delete(
        self,
        name: str,
        *,
        new_owner: str = "",
        pause: bool = False,
        keep_tokens: Sequence[str] = (),
    ) -> None:
        """Deletes a user and revokes the tokens they hold or issued, except the ids in `keep_tokens`.

        `new_owner` and `pause` work as in `users.hand_over`. Without them, schedules and triggers keep
        firing. Raises `NotFound`.
        """
        self._call(
            self._client._there().users.delete(
                name, new_owner=new_owner, pause=pause, keep_tokens=keep_tokens
            )
        )

    def invite(
        self,
        name: str,
        *,
        role: str | None = None,
        in_namespaces: Iterable[str] | None = None,
        ttl: Duration = 604800,
    ) -> str:
        """Creates or updates a user, and returns a single-use login token valid for `ttl`.

        `role` and `in_namespaces` work as in `users.set`. The token replaces the user's previous
        invitation.
        """
        return self._call(
            self._client._there().users.invite(
                name, role=role, in_namespaces=in_namespaces, ttl=ttl
            )
        )

    def revoke(self, name: str) -> None:
        """Revokes a user's certificates and sessions. The role, password and access tokens are kept."""
        self._call(self._client._there().users.revoke(name))

    def logout(self, name: str) -> None:
        """Ends a user's dashboard sessions and password logins. Raises `NotFound`."""
        self._call(self._client._there().users.logout(name))

    def owned(self, name: str) -> builtins.list[OwnedView]:
        """Returns a user's schedules, triggers and active runs, and the tokens they hold or issued.

        The list has at most 1,000 items besides the tokens.
        Raises `NotFound` for a name that is no user's and owns nothing.
        """
        return self._call(self._client._there().users.owned(name))

    def hand_over(self, name: str, *, new_owner: str = "", pause: bool = False) -> None:
        """Transfers the schedules, triggers and active runs of a current or removed user to another.

        `pause` pauses the schedules and triggers. Raises `NotFound` as `users.owned` does.
        """
        self._call(self._client._there().users.hand_over(name, new_owner=new_owner, pause=pause))

    def get(self, name: str) -> UserView:
        """Returns one of `list`, given its name. Raises `NotFound`."""
        return self._call(self._client._there().users.get(name))


class Tokens(NounBase):
    """The operations of `titan tokens`."""

    def list(self, *, limit: int | None = None) -> builtins.list[JoinTokenView | AccessTokenView]:
        """Returns the join tokens and then the access tokens, without their secrets."""
        return self._call(self._client._there().tokens.list(limit=limit))

    def create(
        self,
        user: str = "",
        *,
        name: str = "",
        role: str = "",
        ttl: Duration | None = None,
        uses: int | None = None,
        may: Sequence[str] = (),
        in_namespaces: Sequence[str] = (),
        require_isolation: bool = False,
    ) -> str:
        """Creates and returns a token, which cannot be retrieved later.

        For `"master"`, `"worker"` or `"admin"`, it is a join token. It works `uses` times, by default
        once; 0 means unlimited. `in_namespaces` and `require_isolation` restrict a worker's jobs.

        Otherwise it is an access token for `user`, by default you, with that user's role or a lower
        one. `may` restricts it to pipelines and keys, such as `"submit:etl-*"` or `"keys:etl/*"`, and
        `in_namespaces` to some of the user's. With either, a missing user is created as a submitter.

        `ttl` defaults to one day for a join token, and to 90 days otherwise.
        """
        return self._call(
            self._client._there().tokens.create(
                user,
                name=name,
                role=role,
                ttl=ttl,
                uses=uses,
                may=may,
                in_namespaces=in_namespaces,
                require_isolation=require_isolation,
            )
        )

    def delete(self, token: str) -> None:
        """Revokes a token, given its ID or name. Raises `NotFound`."""
        self._call(self._client._there().tokens.delete(token))

    def get(self, token: str) -> JoinTokenView | AccessTokenView:
        """Returns one of `list`, given its ID or name. Raises `NotFound`."""
        return self._call(self._client._there().tokens.get(token))


class Cluster(NounBase):
    """The operations of `titan cluster`."""

    @property
    def backups(self) -> ClusterBackups:
        """The operations of `titan cluster backups`."""
        return ClusterBackups(self._client)

    @property
    def ca(self) -> ClusterCa:
        """The operations of `titan cluster ca`."""
        return ClusterCa(self._client)

    @property
    def recovery_key(self) -> ClusterRecoveryKey:
        """The operations of `titan cluster recovery-key`."""
        return ClusterRecoveryKey(self._client)

    @property
    def retention(self) -> ClusterRetention:
        """The operations of `titan cluster retention`."""
        return ClusterRetention(self._client)

    @property
    def sso(self) -> ClusterSso:
        """The operations of `titan cluster sso`."""
        return ClusterSso(self._client)

    @property
    def storage(self) -> ClusterStorage:
        """The operations of `titan cluster storage`."""
        return ClusterStorage(self._client)

    def status(self) -> ClusterInfo:
        """Returns the masters and the current leader."""
        return self._call(self._client._there().cluster.status())

    def add(self, address: str) -> None:
        """Adds a master that was started with `--join`. It counts once it has caught up."""
        self._call(self._client._there().cluster.add(address))

    def remove(self, address: str) -> None:
        """Removes a master permanently. Its process exits."""
        self._call(self._client._there().cluster.remove(address))

    def transfer(self, address: str = "") -> str:
        """Transfers leadership, by default to the most up-to-date master. Returns its address."""
        return self._call(self._client._there().cluster.transfer(address))


class ClusterBackups(NounBase):
    """The operations of `titan cluster backups`."""

    def get(self) -> list[BackupPlanView]:
        """Returns the backup plans by destination, with the next backup time and recent results."""
        return self._call(self._client._there().cluster.backups.get())

    def set(
        self,
        to: str,
        *,
        every: Duration = 0,
        cron: str = "",
        timezone: str = "",
        keep: int = 0,
        options: Mapping[str, str] | None = None,
        adopt: bool = False,
    ) -> Path | None:
        """Schedules backups to the folder or URL `to`, every `every` or on a `cron`
        schedule.

        The first backup starts immediately. `keep` is the number of backups to retain; by default all
        are kept. `options` are fsspec storage options, such as `{"key": "${{ secrets.S3_KEY }}"}`.
        A cluster that was restored while its original served needs `adopt` to write to the destination
        of that one, whose backups it never deletes. Raises `UserError` for an invalid plan, and `Conflict`.

        If the cluster has no recovery key, this creates one in `~/.local/state/titan/recovery-keys`.
        Returns the key's file if it is in that folder. Keep a copy, because a restore needs it.
        """
        return self._call(
            self._client._there().cluster.backups.set(
                to,
                every=every,
                cron=cron,
                timezone=timezone,
                keep=keep,
                options=options,
                adopt=adopt,
            )
        )

    def disable(self, to: str) -> None:
        """Deletes a backup plan. Existing backups are kept. Raises `NotFound`."""
        self._call(self._client._there().cluster.backups.disable(to))


class ClusterCa(NounBase):
    """The operations of `titan cluster ca`."""

    def get(self) -> list[AuthorityView]:
        """Returns the cluster's CAs with their certificate counts, the signing CA first."""
        return self._call(self._client._there().cluster.ca.get())

    def rotate(self, *, keep_old_for: Duration = 86400, drop_old: bool = False) -> None:
        """Rotates the certificate authority. Machines and users renew their certificates
        automatically.

        The old CA stays trusted while it is in use, and for at least `keep_old_for` for programs
        that read it from a file. With `drop_old`, it is trusted only until every connected peer has a
        new certificate. `drop_old` also applies to a rotation in progress, without starting another.
        """
        self._call(
            self._client._there().cluster.ca.rotate(keep_old_for=keep_old_for, drop_old=drop_old)
        )


class ClusterRecoveryKey(NounBase):
    """The operations of `titan cluster recovery-key`."""

    def get(self) -> KeyringStatus:
        """Returns whether the masters can decrypt every secret, and whether backups include the keys."""
        return self._call(self._client._there().cluster.recovery_key.get())

    def create(self, output: str | os.PathLike[str], *, replace: bool = False) -> str:
        """Generates a recovery key into the new file `output`, and returns its public half.

        New backups include the key ring, encrypted for it. Raises `Conflict` if the cluster has a
        key, unless you `replace` it; older backups still need that one. A key that `backups.set` has
        created on this machine is copied to `output` instead.
        """
        return self._call(
            self._client._there().cluster.recovery_key.create(output, replace=replace)
        )

    def delete(self) -> None:
        """Stops including the key ring in backups."""
        self._call(self._client._there().cluster.recovery_key.delete())


class ClusterRetention(NounBase):
    """The operations of `titan cluster retention`."""

    def get(self, *, pipeline: str = "") -> Retention | PipelineRetention:
        """Returns the cluster's retention policy, or a `pipeline`'s own limits, where 0 is none."""
        return self._call(self._client._there().cluster.retention.get(pipeline=pipeline))

    def set(
        self,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        for_: Duration | None = None,
        files_for: Duration | None = None,
        size: int | str | None = None,
        pipeline: str = "",
        records_for: Duration | None = None,
        reset: bool = False,
        completed_for: Duration | None = None,
    ) -> Retention | PipelineRetention:
        """Updates and returns the retention policy. Omitted settings are unchanged; 0 removes a limit.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `for_`: how long to keep a run after it finishes.
        - `files_for`: how long to keep an unreferenced file after its upload.
        - `size`: the total size of the finished runs' files, in bytes or as `"500GB"`.
        - `pipeline`: sets `runs`, `for_` and `size` for this pipeline alone.
        - `records_for`: how long to keep a run's record; `for_` and `size` then limit only its files.
        - `reset`: start from the default policy, in which no count deletes a run.
        - `completed_for`: with `pipeline`, how long to keep its completed runs at most.
        """
        return self._call(
            self._client._there().cluster.retention.set(
                runs=runs,
                jobs=jobs,
                for_=for_,
                files_for=files_for,
                size=size,
                pipeline=pipeline,
                records_for=records_for,
                reset=reset,
                completed_for=completed_for,
            )
        )


class ClusterSso(NounBase):
    """The operations of `titan cluster sso`."""

    def get(self) -> SignInView:
        """Returns the single sign-on (SSO) configuration, without the client secret."""
        return self._call(self._client._there().cluster.sso.get())

    def set(
        self,
        issuer: str,
        client_id: str,
        *,
        client_secret: str | None = None,
        name_claim: str = "email",
        scopes: Sequence[str] = (),
        grants: Sequence[Grant] = (),
    ) -> None:
        """Configures single sign-on with an OIDC provider, replacing any previous provider.

        For `client_secret`, None keeps the current secret and "" means no secret. `name_claim` is the
        claim that becomes the user's name. `scopes` are requested in addition to openid, profile and
        email. `grants` give roles to all users, or to those with a matching claim.
        """
        self._call(
            self._client._there().cluster.sso.set(
                issuer,
                client_id,
                client_secret=client_secret,
                name_claim=name_claim,
                scopes=scopes,
                grants=grants,
            )
        )

    def delete(self) -> None:
        """Disables single sign-on and signs out the users who used it."""
        self._call(self._client._there().cluster.sso.delete())


class ClusterStorage(NounBase):
    """The operations of `titan cluster storage`."""

    def get(self) -> list[StorageView]:
        """Returns the usage and budgets of the cluster, named `*`, and of the client's namespace. In the
        default namespace it returns every namespace.
        """
        return self._call(self._client._there().cluster.storage.get())

    def set(
        self, name: str = "*", *, memory: int | str | None = None, disk: int | str | None = None
    ) -> None:
        """Sets the budgets of the namespace `name`, or of the cluster. Each is a number of bytes, a size
        such as `"2GiB"`, or `"default"`; None leaves it unchanged. Raises `UserError`.
        """
        self._call(self._client._there().cluster.storage.set(name, memory=memory, disk=disk))

    def locations(self) -> list[StorageLocation]:
        """Returns where blobs are stored: the masters, then each bucket."""
        return self._call(self._client._there().cluster.storage.locations())

    def use(
        self,
        location: str,
        *,
        endpoint: str = "",
        region: str = "",
        access_key: str = "",
        secret_name: str = "",
        ca: str = "",
        min_size: int | str = 0,
        migrate: bool = False,
        adopt: bool = False,
    ) -> None:
        """Stores new blobs in `s3://bucket/prefix`, or on the `"masters"`. Existing blobs stay readable.

        - `endpoint`, `ca`: the URL of an S3-compatible server, and PEM certificates to trust for it.
        - `access_key`, `secret_name`: the key's ID, and the *name* of the secret that holds the key.
          Without them, the masters use the AWS credential chain.
        - `min_size`: smaller blobs stay on the masters.
        - `migrate`: also move existing blobs, in the background.
        - `adopt`: after a restore, take over the original cluster's objects.

        Raises `UserError` if a master cannot write, read, list and delete in the bucket.
        """
        self._call(
            self._client._there().cluster.storage.use(
                location,
                endpoint=endpoint,
                region=region,
                access_key=access_key,
                secret_name=secret_name,
                ca=ca,
                min_size=min_size,
                migrate=migrate,
                adopt=adopt,
            )
        )

    def prune(self, *, older_than: Duration) -> int:
        """Deletes the namespace's runs that finished at least `older_than` ago, with their logs
        and artifacts. Returns how many.
        """
        return self._call(self._client._there().cluster.storage.prune(older_than=older_than))
