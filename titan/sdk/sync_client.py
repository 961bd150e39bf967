"""`TitanClient` and what it gives out, for code without asyncio.

Generated from the asyncio classes by `python -m tools.generate_sync`: change those, not this file.
"""

# ruff: noqa: A002, ARG004
from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, ParamSpec, TypeVar, overload

from titan.ids import RunId
from titan.sdk.edits import RunEdits
from titan.sdk.store_arguments import ANY
from titan.sdk.sync_base import CallHandle, ClientBase, LockBase, TaskBase

if TYPE_CHECKING:
    import os
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
    from contextlib import AbstractContextManager
    from datetime import datetime, timedelta
    from pathlib import Path
    from types import TracebackType
    from typing import Any, Literal, Self

    from titan.api.attention import Attention
    from titan.api.authorities import AuthorityView
    from titan.api.backups import BackupPlanView
    from titan.api.blockers import DeadlockView
    from titan.api.budgets import AgentRunView, BudgetView
    from titan.api.channels import ChannelView, NoticeView
    from titan.api.cluster import OrderView, Retention
    from titan.api.coordination import KvView, LockView
    from titan.api.environments import EnvironmentList
    from titan.api.files import ArtifactView
    from titan.api.fleet import FleetStatus
    from titan.api.gates import GateView
    from titan.api.jobs import JobView
    from titan.api.mutations import AnyEdit, DeadView, RevisionView
    from titan.api.namespaces import NamespaceView
    from titan.api.notes import NoteView
    from titan.api.objects import StorageLocation
    from titan.api.pauses import PauseView
    from titan.api.pipelines import PipelineView
    from titan.api.retention import PipelineRetention
    from titan.api.runs import RunView
    from titan.api.schedules import ScheduleView
    from titan.api.secrets import SecretView
    from titan.api.security import OwnedView, TrustView
    from titan.api.services import ServiceChange, ServiceRevision, ServiceStatus, ServiceView
    from titan.api.sign_in import Grant, Me, SignInView
    from titan.api.steps import StepView
    from titan.api.storage import StorageView
    from titan.api.teams import LimitsView, TeamView
    from titan.api.triggers import TrialView, TriggerView
    from titan.api.usage import UsageReport
    from titan.api.volumes import VolumeSnapshot, VolumeView
    from titan.api.workers import PoolView, WorkerView
    from titan.common.moments import Moment
    from titan.sched.explain_types import Why
    from titan.sdk.artifacts import JobFile
    from titan.sdk.budgets import Budget
    from titan.sdk.commit import Commit
    from titan.sdk.exec import ExecResult
    from titan.sdk.gates import Decided
    from titan.sdk.graph.node import Node
    from titan.sdk.graph.pipeline import Pipeline
    from titan.sdk.graph.task import Task
    from titan.sdk.graph.values import ValueRef
    from titan.sdk.jobs.job import TitanJob
    from titan.sdk.logs import LogLine
    from titan.sdk.mutations import Graph
    from titan.sdk.signals import Signal
    from titan.sdk.store import Value
    from titan.sdk.store_arguments import AnyValue, Fence
    from titan.sdk.transport.key_watch import KeyChange
    from titan.sdk.views import RunChange
    from titan.spec.dates import Day, Parameter
    from titan.spec.durations import Duration
    from titan.spec.model import GitSource, Scalar
    from titan.wire.messages import ClusterInfo, KeyringStatus

H = TypeVar("H")
P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")


class RunHandle(str):
    """A handle to a submitted run. It is a `str` equal to the run id, and usable wherever an id is."""

    def __new__(cls, client: TitanClient, run_id: str, nodes: Iterable[Node[Any]] = ()) -> Self:
        """Creates a handle whose string value is the run id."""
        return super().__new__(cls, run_id)

    def __init__(self, client: TitanClient, run_id: str, nodes: Iterable[Node[Any]] = ()) -> None:
        self.id = RunId(run_id)
        self._client = client
        self._nodes = list(nodes)

    def __str__(self) -> str:
        return self.id

    def __repr__(self) -> str:
        return f"<run {self.id}>"

    def wait(self, timeout: Duration | None = None) -> str:
        """Waits for the run to finish and returns its state.

        Raises `TimedOut` after `timeout` seconds; the run continues.
        """
        return self._client.wait(self.id, timeout)

    def status(self) -> str:
        """Returns the run's current state."""
        return self._client.get_run(self.id).state

    def jobs(self) -> list[JobView]:
        """Returns the run's jobs in submission order."""
        return self._client.list_jobs(self.id)

    def logs(self, job: str | None = None) -> str | dict[str, str]:
        """Returns one job's log or, if no job is given, all logs by job id."""
        if job is not None:
            return self._client.fetch_logs(job, self.id)
        return {one.id: self._client.fetch_logs(one.id, self.id) for one in self.jobs()}

    def artifacts(self, job: str | None = None) -> list[JobFile]:
        """Returns the artifacts of one job or, if no job is given, of all jobs."""
        if job is not None:
            return self._client.job_artifacts(job, self.id)
        return self._client.run_artifacts(self.id)

    def cancel(self) -> None:
        """Cancels every unfinished job."""
        self._client.cancel(self.id)

    def add(self, jobs: Iterable[TitanJob]) -> None:
        """Atomically adds jobs to the run, which must be active."""
        self._client.add_jobs(self.id, jobs)

    def signal(self, name: str, payload: Any = None, *, job: str | None = None) -> int:
        """Sends a signal to the run or one of its jobs. See `TitanClient.signal`."""
        return self._client.signal(self.id, name, payload, job=job)

    def mutate(
        self, *, if_revision: int = 0, reason: str = "", note: str = ""
    ) -> AbstractContextManager[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises.

        `reason` is recorded in the run's history; `note` is its older name.
        """
        from titan.errors import UserError
        from titan.spec.spellings import also_set

        if reason and note:
            raise UserError(f"note {also_set('reason')}")
        return self._client.changing(self.id, if_revision=if_revision, note=reason or note)

    def watch(self) -> Iterator[RunChange]:
        """Yields the run and its jobs, then every change until the run finishes. Survives failovers."""
        return self._client.watch_run(self.id)

    def approve(self, gate: object, **how: Any) -> Decided:
        """Approves a gate in this run. See `TitanClient.approve`."""
        return self._client.approve(gate, self.id, **how)

    def reject(self, gate: object, **how: Any) -> Decided:
        """Rejects a gate in this run. See `TitanClient.reject`."""
        return self._client.reject(gate, self.id, **how)

    def pending_gates(self) -> list[GateView]:
        """Returns the run's gates that are waiting for approval."""
        return self._client.pending_gates(self.id)

    @overload
    def result(self, node: Node[T], timeout: Duration | None = None) -> T: ...

    @overload
    def result(self, node: T, timeout: Duration | None = None) -> T: ...

    def result(self, node: Any, timeout: Duration | None = None) -> Any:
        """Waits for a node and returns its result. For a job id, returns the job's output.

        Raises `CallFailed` if the job finishes without a result, and `TimedOut` after `timeout`
        seconds.
        """
        return self._client.get_result(self.id, node, timeout)

    def results(self, timeout: Duration | None = None) -> dict[str, Any]:
        """Waits for all nodes of the submitted pipeline and returns their results by job id.

        For a saved pipeline or a file, the nodes are its functions, without the calls that they make.
        Transient results that stayed on the workers are left out.
        """
        return self._client.get_results(self.id, self._nodes, timeout, skip_transient=True)

    def get_output(self, job: str) -> Any:
        """Returns a job's output. See `TitanClient.get_output`."""
        return self._client.get_output(job, self.id)


class Lock(LockBase):
    """A distributed lock, created by `TitanClient.lock`.

    Do not share an instance between tasks or threads.
    """

    @property
    def name(self) -> str:
        """The lock's name."""
        return self._there().name

    @property
    def token(self) -> int:
        """The fencing token, which increases with every grant. 0 if the lock is not held."""
        return self._there().token

    @property
    def is_held(self) -> bool:
        """Whether the lock is held right now. It can expire at any time: guard writes with `if_lock`."""
        return self._there().is_held

    def acquire(self, *, wait: bool = True, timeout: Duration | None = None) -> bool:
        """Acquires the lock and returns whether it succeeded. Blocks unless `wait` is false.

        The lock expires after `ttl_s` seconds unless you call `renew`.
        """
        return self._call(self._there().acquire(wait=wait, timeout=timeout))

    def renew(self) -> None:
        """Extends the lock to `ttl_s` seconds from now. Raises `Conflict` (`lock_lost`) if it was
        lost.
        """
        self._call(self._there().renew())

    def release(self) -> bool:
        """Releases the lock. Returns whether it was still held."""
        return self._call(self._there().release())

    def __enter__(self) -> Lock:
        self._call(self._there().__aenter__())
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._call(self._there().__aexit__(kind, error, at))


class TaskContext(TaskBase):
    """The context of the running task.

    Once the attempt has been superseded, its writes raise `Conflict` (`attempt_not_live`), even if
    its worker was only paused.
    """

    def checkpoint(self) -> None:
        """Atomically publishes the files in `checkpoint_dir` now.

        The worker also does this every few seconds and when it stops the task. Raises `Conflict` if
        the attempt has been superseded.
        """
        self._call(self._there().checkpoint())

    def publish_artifact(self, key: str, file: str | os.PathLike[str]) -> str:
        """Stores a file under a key and returns its digest. Raises `Conflict` if superseded."""
        return self._call(self._there().publish_artifact(key, file))

    def set_output(self, value: Any) -> None:
        """Sets the job's output, which becomes final if this attempt succeeds.

        The output is any JSON-serializable value up to 1 GiB. The last call wins, and takes
        precedence over the `TITAN_OUTPUT` file. A value over 64 KiB is written to that file and
        stored when the task finishes.
        """
        self._call(self._there().set_output(value))

    def progress(self, fraction: float, note: str = "") -> None:
        """Reports progress from 0 to 1.

        Frequent calls are cheap: only the latest value is sent, at most once per second.
        """
        self._call(self._there().progress(fraction, note))

    def spend(self, unit: str, amount: int) -> int | None:
        """Charges units to the run's budgets. A negative amount refunds them.

        Returns the remaining amount, or None if there is no limit. Raises `Conflict`
        (`budget_exhausted`) without charging anything if too little remains.
        """
        return self._call(self._there().spend(unit, amount))

    def submit(self, jobs: TitanJob | Iterable[TitanJob], *, detached: bool = False) -> None:
        """Atomically adds jobs to this task's run.

        They may depend on any job in the run, including this one; jobs without parents can start
        immediately. Jobs added by an earlier attempt are not added again. With `detached`, they keep
        running if this task is cancelled or times out.
        """
        self._call(self._there().submit(jobs, detached=detached))

    @contextlib.contextmanager
    def commit(self, *, if_lock: Fence | None = None) -> Iterator[Commit]:
        """Collects writes in a block and commits them atomically on exit, unless the block raises."""
        from titan.sdk.commit import Commit

        collected = Commit(self.run)
        yield collected
        self.send(collected, if_lock=if_lock)

    def send(self, collected: Commit, *, if_lock: Fence | None = None) -> None:
        """Commits the collected writes."""
        self._call(self._there().send(collected, if_lock=if_lock))

    def submit_saved_dag(self, name: str, **how: Any) -> RunHandle:
        """Runs a saved pipeline. See `TitanClient.submit_saved_dag`.

        The new run is independent and outlives this task. For a sub-run, use a job of type
        `pipeline`.
        """
        made = self._call(self._there().submit_saved_dag(name, **how))
        return RunHandle(self.client, made.id, made._nodes)

    def wait_signal(
        self, name: str, timeout: Duration | None = None, *, ack: bool = True
    ) -> Signal:
        """Waits for a signal of this name to the job or its run, and returns the oldest one.

        The signal is consumed, and a retry of a job with steps or futures gets it again. With
        `ack=False`, it stays queued until `ack(signal)`, or `c.ack(signal)` in a commit, and no retry
        gets it after that. Raises `TimedOut` after `timeout` seconds.
        """
        return self._call(self._there().wait_signal(name, timeout, ack=ack))

    def sleep(self, seconds: Duration) -> None:
        """Sleeps for `seconds` without occupying a worker slot."""
        self._call(self._there().sleep(seconds))

    def ack(self, signal: Signal) -> bool:
        """Acknowledges a signal. Returns False if it was already consumed."""
        return self._call(self._there().ack(signal))


class TitanClient(ClientBase):
    """A thread-safe client for a Titan cluster.

        with TitanClient() as client:
            run = client.runs.submit("hello", [TitanJob("greet", command="echo hello")])
            run.wait()
            print(client.jobs.logs(run, "greet"))

    Its methods are grouped like the commands: `client.runs.list()` is `titan runs list`.

    - `masters`: `"host:port,host:port"` or a list. Defaults to `TITAN_MASTERS`, then `TITAN_HOST` and
      `TITAN_PORT`, then 127.0.0.1:9090. One master is enough to discover the others.
    - `namespace`: defaults to `TITAN_NAMESPACE` (in a job, the run's namespace), then "default".
    - `deadline`: how long each call is retried across failovers, by default 30 seconds. A retried
      call takes effect once.
    - `deadline_s`: the older name of `deadline`, in seconds.
    - `who`: the client's name in the audit log. Defaults to the program, user and host.

    The client connects on first use. Closing it is optional; a `with` block does so on exit. After a
    fork, the child process gets its own connection and identity. Arguments named `run` accept a run
    id or a handle.
    """

    # --- storage.py -------------------------------------------------------------------------------

    def storage_usage(self) -> list[StorageView]:
        """Returns the usage and budgets of the cluster, named `*`, and of the client's namespace. In the
        default namespace it returns every namespace."""
        return self._call(self._there().storage_usage())

    def set_storage_budget(
        self, name: str = "*", *, memory: int | str | None = None, disk: int | str | None = None
    ) -> None:
        """Sets the budgets of the namespace `name`, or of the cluster. Each is a number of bytes, a size
        such as `"2GiB"`, or `"default"`; None leaves it unchanged. Raises `UserError`."""
        self._call(self._there().set_storage_budget(name, memory=memory, disk=disk))

    def prune_runs(self, *, older_than_s: float) -> int:
        """Deletes the namespace's runs that finished at least `older_than_s` seconds ago, with their logs
        and artifacts. Returns how many."""
        return self._call(self._there().prune_runs(older_than_s=older_than_s))

    def list_pipeline_retention(self) -> list[PipelineRetention]:
        """Returns the pipelines of the namespace that have their own retention limits."""
        return self._call(self._there().list_pipeline_retention())

    def set_pipeline_retention(
        self,
        name: str,
        *,
        runs: int | None = None,
        keep_s: float | None = None,
        size: int | str | None = None,
        completed_s: float | None = None,
    ) -> None:
        """Limits the finished runs of a pipeline. None leaves a limit unchanged, and 0 removes it.

        - `runs`: how many of the newest runs to keep.
        - `keep_s`: seconds to keep a run, which may be longer than the cluster keeps others.
        - `size`: the total size of their files, in bytes or as a size such as `"50GB"`.
        - `completed_s`: seconds after which completed runs are deleted, while the others stay.
        """
        self._call(
            self._there().set_pipeline_retention(
                name, runs=runs, keep_s=keep_s, size=size, completed_s=completed_s
            )
        )

    def storage_locations(self) -> list[StorageLocation]:
        """Returns where blobs are stored: the masters, then each bucket."""
        return self._call(self._there().storage_locations())

    def use_storage(
        self,
        location: str,
        *,
        endpoint: str = "",
        region: str = "",
        access_key: str = "",
        secret: str = "",
        ca: str = "",
        min_size: int | str = 0,
        migrate: bool = False,
        adopt: bool = False,
    ) -> None:
        """Stores new blobs in `s3://bucket/prefix`, or on the `"masters"`. Existing blobs stay readable.

        - `endpoint`, `ca`: the URL of an S3-compatible server, and PEM certificates to trust for it.
        - `access_key`, `secret`: the key's ID, and the *name* of the secret that holds the key. Without
          them, the masters use the AWS credential chain.
        - `min_size`: smaller blobs stay on the masters.
        - `migrate`: also move existing blobs, in the background.
        - `adopt`: after a restore, take over the original cluster's objects.

        Raises `UserError` if a master cannot write, read, list and delete in the bucket.
        """
        self._call(
            self._there().use_storage(
                location,
                endpoint=endpoint,
                region=region,
                access_key=access_key,
                secret=secret,
                ca=ca,
                min_size=min_size,
                migrate=migrate,
                adopt=adopt,
            )
        )

    # --- exec.py ----------------------------------------------------------------------------------

    def exec(
        self,
        job_id: object,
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
            self._there().exec(
                job_id,
                command,
                run,
                stdin=stdin,
                env=env,
                timeout=timeout,
                rank=rank,
                reconstruct=reconstruct,
            )
        )

    # --- triggers.py ------------------------------------------------------------------------------

    def set_triggers(self, pipeline: str, triggers: Mapping[str, Any]) -> list[str]:
        """Replaces all event triggers of a saved pipeline. Returns their full names.

        `triggers` maps names to definitions as in YAML, such as
        `{"push": {"webhook": "github", "secret": "HOOK"}}`. Raises `InvalidSpec` with all validation
        errors, or `NotFound` if the pipeline does not exist.
        """
        return self._call(self._there().set_triggers(pipeline, triggers))

    def list_triggers(self, pipeline: str = "") -> list[TriggerView]:
        """Returns all triggers, or those of one pipeline, sorted by name, each with its last event."""
        return self._call(self._there().list_triggers(pipeline))

    def get_trigger(self, name: str) -> TriggerView:
        """Returns a trigger with its recent events and their outcomes. Raises `NotFound`."""
        return self._call(self._there().get_trigger(name))

    def test_trigger(self, name: str, event: Any, *, kind: str = "") -> TrialView:
        """Evaluates a sample event and returns the outcome, without starting a run.

        `event` is a value or JSON bytes. `kind` is the sender's event type, such as "push". Raises
        `NotFound`.
        """
        return self._call(self._there().test_trigger(name, event, kind=kind))

    def pause_trigger(self, name: str, *, reason: str = "") -> bool:
        """Pauses a trigger, so that events start no runs.

        Returns False if it was already paused. Raises `NotFound`.
        """
        return self._call(self._there().pause_trigger(name, reason=reason))

    def resume_trigger(self, name: str, *, reason: str = "") -> bool:
        """Resumes a trigger for new events. Raises `NotFound`."""
        return self._call(self._there().resume_trigger(name, reason=reason))

    def delete_trigger(self, name: str) -> bool:
        """Deletes a trigger. Returns whether it existed. Runs that it started continue."""
        return self._call(self._there().delete_trigger(name))

    # --- schedules.py -----------------------------------------------------------------------------

    def set_schedule(
        self,
        name: str,
        cron: str | Mapping[str, Any] | None = None,
        *,
        pipeline: str | None = None,
        version: int | None = None,
        parameters: Mapping[str, Parameter] | None = None,
        **more: Any,
    ) -> int:
        """Creates or replaces a cron schedule for a saved pipeline. Returns the schedule's revision.

        The pipeline defaults to the one with the schedule's name. `cron` is an expression, or a
        mapping as in YAML. `more` accepts `timezone`, `catchup`, `overlap`, `jitter`, `paused`, and
        `every` in place of `cron`. Without `paused`, a schedule stays paused or active as it is.
        `parameters` can use the run's date: `{"day": "${{ add_days(run.date, -1) }}"}`.

        Raises `InvalidSpec` with all validation errors, or `NotFound` if the pipeline does not exist.
        """
        return self._call(
            self._there().set_schedule(
                name, cron, pipeline=pipeline, version=version, parameters=parameters, **more
            )
        )

    def list_schedules(self) -> list[ScheduleView]:
        """Returns all schedules, sorted by name, without their history."""
        return self._call(self._there().list_schedules())

    def get_schedule(self, name: str) -> ScheduleView:
        """Returns a schedule with its recent history. Raises `NotFound`."""
        return self._call(self._there().get_schedule(name))

    def pause_schedule(self, name: str, *, reason: str = "") -> bool:
        """Pauses a schedule. Returns False if it was already paused. Raises `NotFound`."""
        return self._call(self._there().pause_schedule(name, reason=reason))

    def resume_schedule(self, name: str, *, reason: str = "") -> bool:
        """Resumes a schedule. Missed runs follow its `catchup` policy. Raises `NotFound`."""
        return self._call(self._there().resume_schedule(name, reason=reason))

    def run_schedule(self, name: str, *, date: Day | None = None) -> RunHandle:
        """Runs a schedule's pipeline now, even if runs overlap. Raises `NotFound` or `InvalidSpec`.

        The run is for `date`, by default that of the latest scheduled time.
        """
        made = self._call(self._there().run_schedule(name, date=date))
        return RunHandle(self, made.id, made._nodes)

    def backfill_schedule(self, name: str, start: datetime, end: datetime) -> None:
        """Backfills the scheduled times in `[start, end)`, oldest first, four runs at a time.

        Times without a time zone are UTC. Raises `NotFound`, or `Conflict` if a backfill is in
        progress.
        """
        self._call(self._there().backfill_schedule(name, start, end))

    def delete_schedule(self, name: str) -> bool:
        """Deletes a schedule. Returns whether it existed. Runs that it started continue."""
        return self._call(self._there().delete_schedule(name))

    # --- pipelines.py -----------------------------------------------------------------------------

    def save_dag(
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

        A task's signature gives the pipeline's parameters, and its docstring the description.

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
            self._there().save_dag(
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

    def submit_saved_dag(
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
        even if their results are cached. `idempotency_key` and `date` are as in `submit_dag`.

        Raises `NotFound`, `InvalidSpec` for invalid parameters, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        made = self._call(
            self._there().submit_saved_dag(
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
        return RunHandle(self, made.id, made._nodes)

    def list_saved_dags(self) -> list[PipelineView]:
        """Returns the latest version of every saved pipeline, sorted by name."""
        return self._call(self._there().list_saved_dags())

    def get_saved_dag(self, name: str, version: int | None = None) -> PipelineView:
        """Returns a version of a saved pipeline with its jobs. Raises `NotFound`."""
        return self._call(self._there().get_saved_dag(name, version))

    def delete_saved_dag(self, name: str, version: int | None = None) -> int:
        """Deletes a saved pipeline or one version of it. Its runs continue.

        Returns the number of versions deleted.
        """
        return self._call(self._there().delete_saved_dag(name, version))

    # --- calls.py ---------------------------------------------------------------------------------

    def submit(self, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs) -> CallHandle[R]:
        """Submits one call of a task as a new run and returns its handle.

        Inside a task, the call joins that task's run. Raises `TypeError` if an argument does not
        match the signature or cannot be serialized.
        """
        made = self._call(self._there().submit(task, *args, **kwargs))
        return CallHandle(RunHandle(self, made.id), made.node)

    def map(
        self,
        task: Task[..., R],
        *iterables: Iterable[Any],
        timeout: Duration | None = None,
        return_exceptions: bool = False,
        progress: bool = True,
        idempotency_key: str | None = None,
    ) -> list[R]:
        """Calls a task in parallel over the iterables, like the built-in `map`, as one run.

        Returns the results in input order. Raises `CallFailed` for the first call without a result;
        the other calls in its `run` continue. Raises `TimedOut` after `timeout` seconds.

        With `return_exceptions`, waits for all calls and returns a `CallFailed` in place of each
        missing result. `progress` shows a bar if standard error is a terminal. `idempotency_key` is
        as in `submit_dag`.
        """
        return self._call(
            self._there().map(
                task,
                *iterables,
                timeout=timeout,
                return_exceptions=return_exceptions,
                progress=progress,
                idempotency_key=idempotency_key,
            )
        )

    def as_completed(self, calls: Iterable[H], timeout: Duration | None = None) -> Iterator[H]:
        """Yields the handles from `submit` as their calls finish, successfully or not.

        Watches the first 1,000 unfinished calls at a time. Raises `TimedOut` if calls are unfinished
        `timeout` seconds after the iteration began; they continue.
        """
        return self._iterate(self._there().as_completed(calls, timeout))

    def stream(self, run: object, node: Any, timeout: Duration | None = None) -> Iterator[Any]:
        """Yields the items of a generator task's node as it produces them, each once and in order.

        With a job id in place of the node, items are plain data, or unpickled as in `future`.

        A retry starts the generator again. Items already delivered are skipped if it repeats them;
        otherwise this raises `Conflict` (`stream_changed`). Raises `CallFailed` after the items that
        came before a failure, and `TimedOut` after `timeout` seconds without an item.
        """
        return self._iterate(self._there().stream(run, node, timeout))

    def submit_pipeline(
        self,
        graph: Pipeline,
        *,
        labels: Mapping[str, str] | None = None,
        budget: Budget | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> RunHandle:
        """Submits a `Pipeline` and returns the run's handle.

        Inside a task, the jobs join that task's run, and none of the options is allowed. See
        `submit_dag` for them.
        """
        made = self._call(
            self._there().submit_pipeline(
                graph,
                labels=labels,
                budget=budget,
                no_cache=no_cache,
                idempotency_key=idempotency_key,
                date=date,
            )
        )
        return RunHandle(self, made.id, made._nodes)

    def wait_job(
        self, job_id: object, run: object | None = None, timeout: Duration | None = None
    ) -> str:
        """Waits for a job or gate to finish and returns its state.

        `run` defaults to the current task's run, or outside a task to the newest run that has the
        job. Raises `NotFound`, or `TimedOut` after `timeout` seconds.
        """
        return self._call(self._there().wait_job(job_id, run, timeout))

    def get_result(self, run: object, job: Any, timeout: Duration | None = None) -> Any:
        """Waits for a node or job and returns its result.

        A node's result has its task's return type. For a job id, the result is the job's output,
        which is unpickled as in `future`.
        Raises `NotFound`, `TransientResult`, `CallFailed` if the job finishes without a result, and
        `TimedOut` after `timeout` seconds.
        """
        return self._call(self._there().get_result(run, job, timeout))

    def get_results(
        self,
        run: object,
        nodes: Sequence[Any],
        timeout: Duration | None = None,
        *,
        skip_transient: bool = False,
    ) -> dict[str, Any]:
        """Waits for several nodes or jobs and returns their results by job id. See `get_result`.

        `skip_transient` leaves out transient results instead of raising `TransientResult`.
        """
        return self._call(
            self._there().get_results(run, nodes, timeout, skip_transient=skip_transient)
        )

    # --- services.py ------------------------------------------------------------------------------

    def list_services(
        self, name: str = "", run: object | None = None, *, unconfirmed: bool = False
    ) -> list[ServiceView]:
        """Returns the active services with their health and addresses.

        With `unconfirmed`, returns instead the stopped replicas whose processes may still run, because
        their worker is offline.
        """
        return self._call(self._there().list_services(name, run, unconfirmed=unconfirmed))

    def get_service(self, name: str) -> ServiceView:
        """Returns the service that this name currently resolves to. Raises `NotFound`."""
        return self._call(self._there().get_service(name))

    def stop_service(self, job_id: str, run: object | None = None) -> str:
        """Stops a service and everything it started, and waits for their exit. It is not restarted.

        Without `run`, stops the deployed service and any pending replacement or, if none is deployed,
        the service in the newest run that has it. Returns `"STOPPED: DAG-<id>"`, even if it had
        already stopped. Raises `NotFound`.
        """
        return self._call(self._there().stop_service(job_id, run))

    def stop_services(self, path: str | os.PathLike[str]) -> list[str]:
        """Stops the deployed services of a pipeline file together. Returns the names of those that ran."""
        return self._call(self._there().stop_services(path))

    def service_status(self, name: str) -> ServiceStatus:
        """Returns a service with all its replicas. Raises `NotFound`."""
        return self._call(self._there().service_status(name))

    def service_history(self, name: str) -> list[ServiceRevision]:
        """Returns the revisions of a service, newest first, as long as their runs are retained."""
        return self._call(self._there().service_history(name))

    def scale_service(self, name: str, replicas: int | Mapping[str, int | str]) -> ServiceStatus:
        """Sets the number of replicas, or a range such as `{"min": 2, "max": 10, "cpu": 70}`.

        A range without a target keeps the service's targets. Returns without waiting for the replicas.
        """
        return self._call(self._there().scale_service(name, replicas))

    def restart_service(self, name: str, timeout: Duration = 60.0) -> RunHandle:
        """Replaces every replica with a new one of the same version. Raises as `deploy_services`."""
        made = self._call(self._there().restart_service(name, timeout))
        return RunHandle(self, made.id, made._nodes)

    def rollback_service(
        self, name: str, revision: int | None = None, timeout: Duration = 60.0
    ) -> RunHandle:
        """Deploys an earlier revision, by default the last good one that differs from the current.

        Raises `NotFound` if its files have expired, and otherwise as `deploy_services`.
        """
        made = self._call(self._there().rollback_service(name, revision, timeout))
        return RunHandle(self, made.id, made._nodes)

    def plan_services(
        self,
        path: str | os.PathLike[str],
        *,
        parameters: dict[str, Parameter] | None = None,
        only: Sequence[str] = (),
        force: bool = False,
        prune: bool = False,
    ) -> list[ServiceChange]:
        """Returns what `deploy_services` would do to each service, and changes nothing."""
        return self._call(
            self._there().plan_services(
                path, parameters=parameters, only=only, force=force, prune=prune
            )
        )

    def deploy_services(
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
        services are rolled back and `DeployFailed` is raised. In edition 1, a job that is unrelated to the
        services raises it without a rollback.
        """
        made = self._call(
            self._there().deploy_services(
                path, timeout, parameters=parameters, only=only, force=force, prune=prune
            )
        )
        return RunHandle(self, made.id, made._nodes)

    # --- mutations.py -----------------------------------------------------------------------------

    def mutate(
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
        return self._call(self._there().mutate(run, edits, if_revision=if_revision, note=note))

    def add_yaml(
        self, run: object, path: str | os.PathLike[str], *, if_revision: int = 0, note: str = ""
    ) -> int:
        """Adds the jobs in a pipeline YAML file to a run. Returns the new revision.

        They may depend on existing jobs, and get the run's parameters. Pipeline-level settings are
        ignored, with a warning if the file's parameters are not the run's.
        """
        return self._call(self._there().add_yaml(run, path, if_revision=if_revision, note=note))

    @contextlib.contextmanager
    def changing(self, run: object, *, if_revision: int = 0, note: str = "") -> Iterator[RunEdits]:
        """Collects edits in a block and applies them atomically on exit, unless the block raises."""
        edits = RunEdits()
        yield edits
        if edits.edits or edits.jobs:
            self.mutate(run, edits, if_revision=if_revision, note=note)

    def set_job(
        self, run: object, job: str, *, if_revision: int = 0, reason: str = "", **fields: Any
    ) -> int:
        """Updates a job that has not started. Returns the run's new revision.

        Accepts `worker_tags`, `resources`, `priority`, `depends_on`, `affinity`, `retries`,
        `timeout`, `args` and `env`.
        """
        return self._call(
            self._there().set_job(run, job, if_revision=if_revision, reason=reason, **fields)
        )

    def set_priority(self, run: object, job: str, priority: int) -> int:
        """Sets the priority of a job that has not started; higher runs first. See `set_job`."""
        return self._call(self._there().set_priority(run, job, priority))

    def set_requirement(self, run: object, job: str, requirement: str | Iterable[str]) -> int:
        """Sets the worker tags of a job that has not started. See `set_job`."""
        return self._call(self._there().set_requirement(run, job, requirement))

    def set_resources(self, run: object, job: str, resources: Mapping[str, float]) -> int:
        """Sets the resource request of a job that has not started. See `set_job`."""
        return self._call(self._there().set_resources(run, job, resources))

    def set_parents(self, run: object, job: str, parents: Iterable[str]) -> int:
        """Sets the dependencies of a job that has not started. See `set_job`."""
        return self._call(self._there().set_parents(run, job, parents))

    def skip(self, run: object, job: str, *, if_revision: int = 0, note: str = "") -> int:
        """Skips a job that has not started or has failed. Returns the run's new revision.

        If it has not started, the trigger rules of its children determine whether they run. After a
        failed job, the run continues without it.
        """
        return self._call(self._there().skip(run, job, if_revision=if_revision, note=note))

    def reroute(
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
        return self._call(
            self._there().reroute(
                run,
                job,
                requirement,
                affinity=affinity,
                restart=restart,
                if_revision=if_revision,
                reason=reason,
            )
        )

    def rerun(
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
        return self._call(self._there().rerun(run, from_=from_, code=code, reason=reason))

    def rerun_from(
        self, run: object, job: str, *, code: str | os.PathLike[str] | None = None, reason: str = ""
    ) -> int:
        """Reruns a finished job and the descendants that ended because of it. Returns the new
        revision. See `rerun` for `code`.
        """
        return self._call(self._there().rerun_from(run, job, code=code, reason=reason))

    def undo(self, run: object, revision: int = 0) -> int:
        """Undoes a revision, by default the latest. Raises `Conflict` if it cannot be undone."""
        return self._call(self._there().undo(run, revision))

    def graph(self, run: object, at: int = 0) -> Graph:
        """Returns a run's DAG, now or at an earlier revision. Raises `NotFound`."""
        return self._call(self._there().graph(run, at))

    def revisions(self, run: object) -> list[RevisionView]:
        """Returns a run's edit history, newest first."""
        return self._call(self._there().revisions(run))

    def dead_letters(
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
        return self._call(
            self._there().dead_letters(
                limit,
                run=run,
                name=name,
                since_ms=since_ms,
                until_ms=until_ms,
                reason=reason,
                text=text,
            )
        )

    def replay(self, job_id: str, run: object | None = None) -> None:
        """Reruns a dead letter in its run, with the descendants that ended because of it."""
        self._call(self._there().replay(job_id, run))

    def replay_all(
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
        return self._call(
            self._there().replay_all(
                run=run,
                name=name,
                since_ms=since_ms,
                until_ms=until_ms,
                reason=reason,
                text=text,
                dry_run=dry_run,
            )
        )

    # --- code.py ----------------------------------------------------------------------------------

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
            self._there().submit_only(
                path, jobs, inputs_from=inputs_from, parameters=parameters, labels=labels
            )
        )
        return RunHandle(self, made.id, made._nodes)

    # --- runs.py ----------------------------------------------------------------------------------

    def submit_dag(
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
        - `labels`: key-value strings that `list_runs` can filter by.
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
            self._there().submit_dag(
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
        return RunHandle(self, made.id, made._nodes)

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
            self._there().submit_job(job, labels=labels, idempotency_key=idempotency_key, date=date)
        )
        return RunHandle(self, made.id, made._nodes)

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
            self._there().submit_each(job, items, labels=labels, project=project, date=date)
        )
        return RunHandle(self, made.id, made._nodes)

    def submit_yaml(
        self,
        path: str | os.PathLike[str],
        agent_run_id: str | None = None,
        wait: bool = False,
        poll_interval: float = 2,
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
        jobs even if their results are cached. `idempotency_key` and `date` are as in `submit_dag`.

        Raises `InvalidSpec` with all validation errors, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        made = self._call(
            self._there().submit_yaml(
                path,
                agent_run_id,
                wait,
                poll_interval,
                timeout,
                parameters=parameters,
                budget=budget,
                labels=labels,
                no_cache=no_cache,
                idempotency_key=idempotency_key,
                date=date,
            )
        )
        return RunHandle(self, made.id, made._nodes)

    def deploy_script(
        self, path: str | os.PathLike[str], args: str | list[object] | None = None
    ) -> RunHandle:
        """Runs a script as a job named after the file and returns the run's handle."""
        made = self._call(self._there().deploy_script(path, args))
        return RunHandle(self, made.id, made._nodes)

    def add_jobs(self, run: object, jobs: Iterable[TitanJob]) -> None:
        """Atomically adds jobs to an active run. Their parents may be new, running or finished."""
        self._call(self._there().add_jobs(run, jobs))

    def get_output(self, job_id: object, run: object | None = None) -> Any:
        """Returns a job's output, or None if it has none.

        For a running job, returns the output set so far. Output that is not JSON is returned as text
        or bytes. Large outputs are downloaded. A function's result is decoded, and unpickled as in
        `future`.
        """
        return self._call(self._there().get_output(job_id, run))

    def cancel(
        self, target: object, run: object | None = None, *, reason: str = "", clean_up: bool = False
    ) -> None:
        """Cancels a run (by id or handle), or a job and its descendants. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.
        """
        self._call(self._there().cancel(target, run, reason=reason, clean_up=clean_up))

    def retry(self, job_id: str, run: object | None = None, *, reason: str = "") -> None:
        """Reruns a finished job and the descendants that ended because of it."""
        self._call(self._there().retry(job_id, run, reason=reason))

    # --- store.py ---------------------------------------------------------------------------------

    def store_put(
        self,
        key: str,
        value: Value | float,
        *,
        ttl_s: float | None = None,
        if_lock: Fence | None = None,
    ) -> int:
        """Sets a key and returns its version.

        Values are text or bytes, up to 128 KiB; numbers are stored as text. The key expires after
        `ttl_s` seconds, by default never. With `if_lock` (a lock, or its name and token), this and
        the other store writes raise `Conflict` (`lock_lost`) if the lock was lost.
        """
        return self._call(self._there().store_put(key, value, ttl_s=ttl_s, if_lock=if_lock))

    def store_get(self, key: str) -> Value | None:
        """Returns a key's value, or None if it does not exist. Raises `Conflict` if it holds a set."""
        return self._call(self._there().store_get(key))

    def store_delete(self, key: str, *, if_lock: Fence | None = None) -> bool:
        """Deletes a key of any type. Returns whether it existed."""
        return self._call(self._there().store_delete(key, if_lock=if_lock))

    def store_cas(
        self,
        key: str,
        expected: Value | float | None,
        value: Value | float,
        *,
        ttl_s: float | None = None,
        if_lock: Fence | None = None,
    ) -> bool:
        """Sets a key only if its value is `expected` (compare-and-swap). Returns whether it was set.

        `expected=None` requires that the key does not exist.
        """
        return self._call(
            self._there().store_cas(key, expected, value, ttl_s=ttl_s, if_lock=if_lock)
        )

    def store_incr(self, key: str, by: int = 1, *, if_lock: Fence | None = None) -> int:
        """Increments a counter and returns the new value. A missing key counts as 0."""
        return self._call(self._there().store_incr(key, by, if_lock=if_lock))

    def store_sadd(self, key: str, member: str, *, if_lock: Fence | None = None) -> int:
        """Adds a member to a set. Returns 1 if it is new, otherwise 0."""
        return self._call(self._there().store_sadd(key, member, if_lock=if_lock))

    def store_srem(self, key: str, member: str, *, if_lock: Fence | None = None) -> int:
        """Removes a member from a set. Returns 1 if it was present, otherwise 0."""
        return self._call(self._there().store_srem(key, member, if_lock=if_lock))

    def store_smembers(self, key: str) -> list[str]:
        """Returns a set's members in insertion order, or `[]` if the key does not exist."""
        return self._call(self._there().store_smembers(key))

    def store_list(
        self, prefix: str = "", *, after: str = "", limit: int | None = None
    ) -> list[KvView]:
        """Returns the keys that start with `prefix`, sorted, with their values.

        To read them in pages, give a `limit`, and the last key of the previous page as `after`.
        """
        return self._call(self._there().store_list(prefix, after=after, limit=limit))

    def watch(self, prefix: str = "") -> Iterator[KeyChange]:
        """Yields the existing keys that start with `prefix`, then every change, indefinitely.

        Changes arrive once and in order, even across failovers. A watcher that falls thousands of
        changes behind receives only the latest state of each key. Sets are reported as they are when
        the change is read.
        """
        return self._iterate(self._there().watch(prefix))

    def wait_for(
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
        return self._call(self._there().wait_for(key, expected, timeout))

    # --- locks.py ---------------------------------------------------------------------------------

    def lock(
        self,
        name: str,
        *,
        ttl_s: float = 30.0,
        timeout: Duration | None = None,
        slots: int = 1,
        data: str = "",
    ) -> Lock:
        """Returns a distributed lock, to use as a context manager or with `acquire`.

        As a context manager, it waits up to `timeout` seconds (by default forever) before raising
        `TimedOut`, and is renewed until the block exits. The lock expires `ttl_s` seconds after the
        last renewal and, inside a task, when the attempt ends.

        `slots` makes it a semaphore with that many holders. `data` is shown by `list_locks`.
        """
        return Lock(
            self, self._there().lock(name, ttl_s=ttl_s, timeout=timeout, slots=slots, data=data)
        )

    def list_locks(self, prefix: str = "") -> list[LockView]:
        """Returns the held locks by name, with their holders and number of waiters."""
        return self._call(self._there().list_locks(prefix))

    # --- reading.py -------------------------------------------------------------------------------

    def cluster_info(self) -> ClusterInfo:
        """Returns the masters and the current leader."""
        return self._call(self._there().cluster_info())

    # --- logs.py ----------------------------------------------------------------------------------

    def fetch_logs(
        self,
        job_id: object,
        run: object | None = None,
        *,
        attempt: int | None = None,
        rank: int = 0,
        grep: str | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        tail: int | None = None,
    ) -> str:
        """Returns the log of a job's latest attempt, or "" if the job never started.

        - `run`: defaults to the newest run that has the job.
        - `attempt`: selects an earlier attempt; 1 is the first.
        - `rank`: selects a rank of a multi-node job.
        - `grep`: keeps only lines that contain this text.
        - `since`, `until`: a time range, in Unix seconds or as `datetime`.
        - `tail`: keeps only the last so many of these lines.

        Invalid UTF-8 is replaced by U+FFFD. Raises `NotFound`, or `Unavailable` if the log is only on
        a worker that does not reconnect in time.
        """
        return self._call(
            self._there().fetch_logs(
                job_id,
                run,
                attempt=attempt,
                rank=rank,
                grep=grep,
                since=since,
                until=until,
                tail=tail,
            )
        )

    def log_bytes(
        self,
        job_id: object,
        run: object | None = None,
        *,
        attempt: int | None = None,
        rank: int = 0,
        follow: bool = False,
        grep: str | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
        tail: int | None = None,
    ) -> Iterator[bytes]:
        """Yields a job's raw log in chunks, without loading it into memory. See `fetch_logs`.

        With `follow`, it behaves like `follow_logs`, which supports only `tail`.
        """
        return self._iterate(
            self._there().log_bytes(
                job_id,
                run,
                attempt=attempt,
                rank=rank,
                follow=follow,
                grep=grep,
                since=since,
                until=until,
                tail=tail,
            )
        )

    def log_streams(
        self, job_id: object, run: object | None = None, *, follow: bool = False
    ) -> Iterator[tuple[str, bytes]]:
        """Like `log_bytes`, but labels each chunk "stdout" or "stderr".

        The streams are separate only for jobs started by `titan run` with one of them redirected. For
        other jobs, everything is "stdout".
        """
        return self._iterate(self._there().log_streams(job_id, run, follow=follow))

    def search_logs(
        self,
        target: object,
        text: str = "",
        *,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> list[LogLine]:
        """Finds lines that contain `text` in the latest logs of a run or of one job, in job order.

        Logs that were lost with their workers are skipped. Raises `NotFound` if they have expired.
        """
        return self._call(self._there().search_logs(target, text, since=since, until=until))

    def follow_logs(
        self, job_id: object, run: object | None = None, *, rank: int = 0, tail: int | None = None
    ) -> Iterator[str]:
        """Streams a job's log from the start of its latest attempt until the job finishes.

        Waits for the job to start, and continues across retries and failovers without gaps or
        duplicates. If a log is lost with its worker, continues with the next attempt, or raises
        `NotFound` if there is none. With `tail`, it starts that many lines before the current end.
        """
        return self._iterate(self._there().follow_logs(job_id, run, rank=rank, tail=tail))

    # --- artifacts.py -----------------------------------------------------------------------------

    def upload_file(self, path: str | os.PathLike[str]) -> str:
        """Uploads a file and returns its digest. Content that the cluster already has is not sent.

        The file is kept under the key `uploads/<name>` until another file of that name replaces it.
        Files that a run uses are kept as long as the run.
        """
        return self._call(self._there().upload_file(path))

    def upload_project_folder(self, folder: str | os.PathLike[str], name: str = "") -> str:
        """Bundles a project folder, uploads it and returns its digest.

        Use it with `TitanJob(..., bundle=digest)` or
        `TitanJob("a", "<name>.zip/main.py", is_archive=True)`. It is kept under the key
        `uploads/<name>`; the name defaults to the folder's. Raises the errors of
        `titan.project.bundle.bundle_project`, such as `LimitExceeded`.
        """
        return self._call(self._there().upload_project_folder(folder, name))

    def publish_artifact(self, key: str, file: str | os.PathLike[str]) -> str:
        """Stores a file under a key and returns its digest.

        The artifact replaces any previous one, and is kept until it is replaced or deleted. Inside a
        task, raises `Conflict` if the attempt has been superseded.
        """
        return self._call(self._there().publish_artifact(key, file))

    def get_artifact(
        self, key: str, save_path: str | os.PathLike[str] | None = None
    ) -> Path | None:
        """Downloads an artifact by key. Returns its local path, or None if the key does not exist.

        `save_path` is the destination file or directory. It defaults to the temporary directory.
        """
        return self._call(self._there().get_artifact(key, save_path))

    def delete_artifact(self, key: str) -> bool:
        """Deletes an artifact. Returns whether it existed."""
        return self._call(self._there().delete_artifact(key))

    def list_artifacts(self, prefix: str = "") -> list[ArtifactView]:
        """Returns the artifacts whose keys start with `prefix`, sorted by key."""
        return self._call(self._there().list_artifacts(prefix))

    def fetch_artifact(
        self, name: str, save_path: str | os.PathLike[str] | None = None, run: object | None = None
    ) -> Path | None:
        """Downloads a file. Returns its local path, or None if it does not exist.

        `name` is an artifact key, the name of an uploaded file, a digest, or `job:path` for a job's
        artifact. `run` applies only to `job:path`, and defaults to the newest run that has the job.
        """
        return self._call(self._there().fetch_artifact(name, save_path, run))

    def publish_checkpoint(self, folder: str | os.PathLike[str]) -> None:
        """Atomically publishes a folder as the current task's checkpoint.

        Hidden folders and temporary hidden files are excluded, as in the worker's checkpoints.
        Raises `UserError` outside a task, and `Conflict` if
        the attempt has been superseded or files change during the upload.
        """
        self._call(self._there().publish_checkpoint(folder))

    def job_artifacts(self, job: object, run: object | None = None) -> list[JobFile]:
        """Returns a job's artifacts, sorted by path. Raises `NotFound`.

        For a `foreach` job, returns the artifacts of all its instances.
        """
        return self._call(self._there().job_artifacts(job, run))

    def run_artifacts(self, run: object) -> list[JobFile]:
        """Returns the artifacts of all jobs in a run. Raises `NotFound`."""
        return self._call(self._there().run_artifacts(run))

    def download_artifacts(
        self,
        run: object,
        job: str | None = None,
        pattern: str = "**",
        to: str | os.PathLike[str] = ".",
        *,
        together: bool = False,
    ) -> list[Path]:
        """Downloads the artifacts of a job or a whole run into a folder. Returns the paths written.

        Files keep their relative paths. For a whole run or a `foreach` job, each job gets a subfolder
        named after it, unless `together` is true.
        """
        return self._call(
            self._there().download_artifacts(run, job, pattern, to, together=together)
        )

    # --- values.py --------------------------------------------------------------------------------

    def put(self, value: T, *, serializer: str = "") -> ValueRef[T]:
        """Stores a value once and returns a reference that any number of calls can take in its place.

        Later changes to the object do not affect the stored value. It is kept while a retained run uses
        it, and by default for at least half an hour after it was stored or submitted. `serializer` is
        as in `task`. By default, only a value that has no other form is pickled, which `task.submit`
        and tasks with a serializer can take. Raises `TypeError` if the value cannot be serialized, and
        `LimitExceeded` if it is too large.
        """
        return self._call(self._there().put(value, serializer=serializer))

    # --- views.py ---------------------------------------------------------------------------------

    def get_run(self, run: object) -> RunView:
        """Returns a run. Raises `NotFound`."""
        return self._call(self._there().get_run(run))

    def get_job(self, job_id: str, run: object | None = None) -> JobView:
        """Returns a job in `run`, by default the newest run that has it. Raises `NotFound`.

        Titan v1's `DAG-` prefix is ignored unless it is part of the job's id.
        """
        return self._call(self._there().get_job(job_id, run))

    def get_job_status(self, job_id: object, run: object | None = None) -> str:
        """Returns the state of a job, such as "COMPLETED", or of a run if given a run id."""
        return self._call(self._there().get_job_status(job_id, run))

    def list_runs(
        self,
        limit: int = 100,
        *,
        name: str = "",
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
    ) -> list[RunView]:
        """Returns runs, newest first.

        Runs must match all `labels`: `{"team": "data"}`, where None matches any value, or
        `["team=data", "nightly"]`. `parameters` works the same way. `origin` is "manual", "schedule",
        "backfill", "trigger", "parent", "task", "rerun", "detached" or "not-detached", optionally with
        a name, as in "schedule:nightly".
        `owner` matches by substring, and `version` is that of the saved pipeline.
        `since` and `until` bound the time of submission. `state="paused"` selects the unfinished
        runs that a pause holds, whatever their state. `dates` are those that the runs are for, such as
        `"2026-12-01..2026-12-07"`.

        Long parameter values are shortened; `get_run` returns them in full. It logs a warning if runs
        of the period have been deleted. Raises `UserError` for an invalid filter, and `Unavailable` if
        the master is too old to apply one.
        """
        return self._call(
            self._there().list_runs(
                limit,
                name=name,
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

    def list_jobs(self, run: object, *, state: str = "") -> list[JobView]:
        """Returns the run's jobs in submission order."""
        return self._call(self._there().list_jobs(run, state=state))

    def job_steps(self, job_id: object, run: object | None = None) -> list[StepView]:
        """Returns a job's recorded steps in completion order."""
        return self._call(self._there().job_steps(job_id, run))

    def watch_run(self, run: object, *, jobs: bool = True) -> Iterator[RunChange]:
        """Yields the run and its jobs, then every change until the run finishes. Survives failovers."""
        return self._iterate(self._there().watch_run(run, jobs=jobs))

    def wait(self, run: object, timeout: Duration | None = None) -> str:
        """Waits for the run to finish and returns its state.

        Raises `TimedOut` after `timeout` seconds; the run continues.
        """
        return self._call(self._there().wait(run, timeout))

    # --- signals.py -------------------------------------------------------------------------------

    def signal(self, run: object, name: str, payload: Any = None, *, job: str | None = None) -> int:
        """Sends a signal to an active run or one of its jobs. Returns the signal's number.

        The signal is queued until the job consumes it or, if sent to the run, until any of its tasks
        does. `payload` is any JSON-serializable value up to 64 KiB. Raises `Conflict` if the run or
        job has finished or its mailbox is full.
        """
        return self._call(self._there().signal(run, name, payload, job=job))

    # --- gates.py ---------------------------------------------------------------------------------

    def approve(
        self,
        gate: object,
        run: object | None = None,
        *,
        comment: str = "",
        answers: Mapping[str, Scalar] | None = None,
        by: str | None = None,
        role: str = "",
        seen: Mapping[str, Scalar] | None = None,
    ) -> Decided:
        """Approves a gate and returns its new state. Repeating an approval has no effect.

        `gate` is a gate id, the id of the job that the gate follows, or a `GateView`. `run` defaults
        to the newest run in which the gate is waiting. `answers` fills in the gate's form. `by`
        defaults to the user of this process.

        Changing a value that others have approved voids their approvals. `seen` holds the form values
        that the approver reviewed, by default those of `gate` if it is a `GateView`.

        Raises:

        - `NotFound` if the gate does not exist.
        - `InvalidSpec` if the answers are invalid.
        - `AccessDenied` if the caller is not an approver.
        - `Conflict` with the reason `gate_decided` if it is already decided, `not_ready` if it is not
          waiting yet, or `gate_changed` if a value in `seen` has changed.
        """
        return self._call(
            self._there().approve(
                gate, run, comment=comment, answers=answers, by=by, role=role, seen=seen
            )
        )

    def reject(
        self,
        gate: object,
        run: object | None = None,
        *,
        comment: str = "",
        by: str | None = None,
        role: str = "",
    ) -> Decided:
        """Rejects a gate, which fails without retries. Raises the same errors as `approve`."""
        return self._call(self._there().reject(gate, run, comment=comment, by=by, role=role))

    def pending_gates(self, run: object | None = None) -> list[GateView]:
        """Returns up to 1,000 gates that are waiting for approval, newest runs first."""
        return self._call(self._there().pending_gates(run))

    def get_gate(self, gate: str, run: object | None = None) -> GateView:
        """Returns a gate with its decisions. Raises `NotFound`."""
        return self._call(self._there().get_gate(gate, run))

    # --- attention.py -----------------------------------------------------------------------------

    def get_attention(self, namespaces: str | Iterable[str] = ()) -> Attention:
        """Returns what needs attention, by default in all namespaces that you may view.

        Raises `AccessDenied` for a namespace that you may not view, and `UserError` if a master is
        older than Titan 0.3.
        """
        return self._call(self._there().get_attention(namespaces))

    def why_run(self, run: object) -> list[Why]:
        """Explains the jobs that failed a run or hold it up, without those that only follow them.

        Returns a few at most, one for each state and reason.
        """
        return self._call(self._there().why_run(run))

    # --- fleet.py ---------------------------------------------------------------------------------

    def list_workers(self) -> list[WorkerView]:
        """Returns the cluster's workers."""
        return self._call(self._there().list_workers())

    def get_fleet(self, run_id: object | None = None) -> FleetStatus:
        """Returns the leader's view of queues, active and recent runs, and worker heartbeats.

        The request is cheap enough to poll. With `run_id`, the result includes that run's jobs.
        """
        return self._call(self._there().get_fleet(run_id))

    def list_deadlocks(self) -> list[DeadlockView]:
        """Returns the cycles of jobs and runs that wait for each other.

        The leader breaks a deadlock after a few seconds, unless a timeout may end it.
        """
        return self._call(self._there().list_deadlocks())

    def set_worker_mode(
        self, worker: str, mode: str, *, timeout_s: float | None = None, reason: str = ""
    ) -> None:
        """Sets a worker's mode.

        An `open` worker accepts jobs, a `cordoned` worker accepts no new jobs, and a `draining`
        worker finishes its jobs and exits. When draining, jobs still running after `timeout_s`
        seconds are killed and rescheduled; 0 kills them immediately.
        """
        self._call(self._there().set_worker_mode(worker, mode, timeout_s=timeout_s, reason=reason))

    def list_environments(self, *, worker: str = "", limit: int | None = None) -> EnvironmentList:
        """Returns the environments cached on all connected workers, or on one by its id or name."""
        return self._call(self._there().list_environments(worker=worker, limit=limit))

    def remove_environments(
        self, ids: str | Iterable[str] | None, *, worker: str = ""
    ) -> EnvironmentList:
        """Removes environments by id or id prefix, or all with None. Returns those removed.

        Running jobs keep theirs until they finish. The next job that needs one rebuilds it.
        """
        return self._call(self._there().remove_environments(ids, worker=worker))

    def list_pools(self) -> list[PoolView]:
        """Returns the autoscaling worker pools."""
        return self._call(self._there().list_pools())

    def set_pool(
        self,
        name: str,
        *,
        provider: str = "local",
        capabilities: Iterable[str] = (),
        slots: int = 1,
        resources: Mapping[str, float | str] | None = None,
        min: int = 0,
        max: int = 1,
        idle_s: float = 300,
        cooldown_s: float = 5,
        register_s: float = 60,
        url: str = "",
        secret: str = "",
        permanent: bool = False,
        secret_name: str = "",
        options: Mapping[str, str | float | Sequence[str]] | None = None,
        namespaces: Iterable[str] = (),
        require_isolation: bool = False,
        time_limit_s: float = 0,
    ) -> str:
        """Creates or updates an autoscaling pool. Returns "made" or "changed".

        Omitted options are reset to their defaults.

        - `provider`: local, webhook, ssh, slurm, kubernetes or a plug-in, which checks `options`.
        - `min`, `max`: the smallest and largest number of workers.
        - `capabilities`, `slots`, `resources`: what each worker offers.
        - `idle_s`: how long a worker may be idle before it exits. With `permanent`, it stays.
        - `cooldown_s`: the shortest time between launches.
        - `register_s`: how long a new worker may take to register before its launch fails.
        - `time_limit_s`: each worker leaves after this time, and gets only jobs that fit.
        - `namespaces`, `require_isolation`: restrict the jobs that the workers accept.
        - `url`: the address of a webhook provider. Requests are signed with `secret`, or with the
          cluster's secret `secret_name`.
        """
        return self._call(
            self._there().set_pool(
                name,
                provider=provider,
                capabilities=capabilities,
                slots=slots,
                resources=resources,
                min=min,
                max=max,
                idle_s=idle_s,
                cooldown_s=cooldown_s,
                register_s=register_s,
                url=url,
                secret=secret,
                permanent=permanent,
                secret_name=secret_name,
                options=options,
                namespaces=namespaces,
                require_isolation=require_isolation,
                time_limit_s=time_limit_s,
            )
        )

    def remove_pool(self, name: str) -> None:
        """Deletes a pool. Its ephemeral workers finish their jobs and exit."""
        self._call(self._there().remove_pool(name))

    def launch_workers(self, pool: str, count: int = 1) -> list[str]:
        """Launches workers in a pool now. Returns the launch ids."""
        return self._call(self._there().launch_workers(pool, count))

    def get_retention(self) -> Retention:
        """Returns the retention policy for finished runs and unused files."""
        return self._call(self._there().get_retention())

    def set_retention(
        self,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        keep_s: float | None = None,
        files_s: float | None = None,
        size: int | str | None = None,
        history_s: float | None = None,
        reset: bool = False,
    ) -> Retention:
        """Updates and returns the retention policy. Omitted settings are unchanged.

        - `runs`, `jobs`: how many of the newest finished runs, and of their jobs, to keep.
        - `keep_s`: how long to keep a run after it finishes.
        - `history_s`: how long to keep its record, if longer than `keep_s`, which then limits its files.
        - `files_s`: how long to keep an unreferenced file after its upload.
        - `size`: the total size of the finished runs' files, in bytes or as `"500GB"`; 0 for no limit.
        - `reset`: start from the default policy, in which no count deletes a run.

        Expired data is deleted in the background.
        """
        return self._call(
            self._there().set_retention(
                runs=runs,
                jobs=jobs,
                keep_s=keep_s,
                files_s=files_s,
                size=size,
                history_s=history_s,
                reset=reset,
            )
        )

    def why(self, job: object, run_id: object | None = None) -> Why:
        """Returns why a job is not running, and the smallest change that would start it.

        `run_id` is a run id or a handle.
        """
        return self._call(self._there().why(job, run_id))

    # --- budgets.py -------------------------------------------------------------------------------

    def set_budget(
        self,
        budget: object = None,
        *,
        agent_run_id: str | None = None,
        jobs: int | None = None,
        depth: int | None = None,
        wall_s: float | None = None,
        cpu_s: float | None = None,
        units: Mapping[str, int] | None = None,
        on_limit: str | None = None,
    ) -> BudgetView:
        """Updates a run's budget, or creates or updates an agent run's budget. Returns the budget.

            client.budgets.set(agent_run_id="book-1", jobs=500, units={"tokens": 100_000})

        Pass either `budget`, which is a run or a budget ID, or `agent_run_id`.

        - `jobs`: how many jobs the covered runs may have in total.
        - `depth`: how deeply runs may be nested. 0 allows no nested runs.
        - `wall_s`: the time from submission after which the runs are cancelled.
        - `cpu_s`: the CPU time that their attempts may use.
        - `units`: limits on the units that tasks report with `spend`.
        - `on_limit`: whether new jobs "fail", "queue" or wait at a "gate" once the number of jobs or
          the CPU time is exhausted. A new budget has "fail".

        Omitted limits are unchanged, and -1 removes a limit. Raises `NotFound` if the run has no budget.
        """
        return self._call(
            self._there().set_budget(
                budget,
                agent_run_id=agent_run_id,
                jobs=jobs,
                depth=depth,
                wall_s=wall_s,
                cpu_s=cpu_s,
                units=units,
                on_limit=on_limit,
            )
        )

    def get_budget(self, budget: object) -> BudgetView:
        """Returns the budget of a run, or of `"agent:<agent run id>"`. Raises `NotFound`."""
        return self._call(self._there().get_budget(budget))

    def list_budgets(self) -> list[BudgetView]:
        """Returns all budgets, sorted by id."""
        return self._call(self._there().list_budgets())

    def agent_runs(self, limit: int = 100) -> list[AgentRunView]:
        """Returns agent runs with their totals, newest first."""
        return self._call(self._there().agent_runs(limit))

    def agent_run(self, agent_run_id: str) -> AgentRunView:
        """Returns an agent run with its stages, oldest first. Raises `NotFound`."""
        return self._call(self._there().agent_run(agent_run_id))

    # --- audit.py ---------------------------------------------------------------------------------

    def audit(
        self,
        limit: int = 100,
        *,
        who: str = "",
        about: str = "",
        kind: str = "",
        action: str = "",
        since: Moment | None = None,
        until: Moment | None = None,
        since_ms: int = 0,
        until_ms: int = 0,
    ) -> list[OrderView]:
        """Returns audit log entries, newest first.

        `who` and `about` (the object) match case-insensitive substrings. `kind` (`run`, `job`,
        `worker`, …) and `action` (`run.cancel`, `worker.mode`, …) must be known ones. The log is as
        long as the history of runs, but has only the newest 2,000 entries about store keys. It logs a
        warning if entries of the period have been deleted.
        """
        return self._call(
            self._there().audit(
                limit,
                who=who,
                about=about,
                kind=kind,
                action=action,
                since=since,
                until=until,
                since_ms=since_ms,
                until_ms=until_ms,
            )
        )

    # --- access.py --------------------------------------------------------------------------------

    def trust(self) -> TrustView:
        """Returns the CAs, users, tokens (without their secrets) and revoked machines."""
        return self._call(self._there().trust())

    def list_authorities(self) -> list[AuthorityView]:
        """Returns the cluster's CAs with their certificate counts, the signing CA first."""
        return self._call(self._there().list_authorities())

    def rotate_authority(self, *, keep_s: float = 86400, drop_old: bool = False) -> None:
        """Rotates the certificate authority. Machines and users renew their certificates
        automatically.

        The old CA stays trusted while it is in use, and for at least `keep_s` seconds for programs
        that read it from a file. With `drop_old`, it is trusted only until every connected peer has a
        new certificate. `drop_old` also applies to a rotation in progress, without starting another.
        """
        self._call(self._there().rotate_authority(keep_s=keep_s, drop_old=drop_old))

    def create_join_token(
        self,
        role: str,
        *,
        uses: int = 1,
        valid_s: float = 86400,
        namespaces: Iterable[str] = (),
        require_isolation: bool = False,
        about: str = "",
    ) -> str:
        """Creates and returns a join token for a `master`, `worker` or `admin`.

        The token works `uses` times; 0 means unlimited. `namespaces` and `require_isolation` restrict
        the jobs of the workers that join with it. It expires after `valid_s` seconds.
        """
        return self._call(
            self._there().create_join_token(
                role,
                uses=uses,
                valid_s=valid_s,
                namespaces=namespaces,
                require_isolation=require_isolation,
                about=about,
            )
        )

    def invite_user(
        self,
        name: str,
        *,
        role: str | None = None,
        namespaces: Iterable[str] | None = None,
        valid_s: float = 604800,
    ) -> str:
        """Creates or updates a user, and returns a single-use login token valid for `valid_s` seconds.

        `role` and `namespaces` work as in `set_user`. The token replaces the user's previous
        invitation.
        """
        return self._call(
            self._there().invite_user(name, role=role, namespaces=namespaces, valid_s=valid_s)
        )

    def create_access_token(
        self,
        owner: str,
        *,
        role: str = "",
        valid_s: float = 7776000,
        about: str = "",
        may: Iterable[str] = (),
        namespaces: Iterable[str] = (),
    ) -> str:
        """Creates and returns an API access token for `owner`. It expires after `valid_s` seconds
        and cannot be retrieved later.

        The token has the owner's role or a lower one. `may` restricts it to pipelines and keys, such
        as `"submit:etl-*"`, `"submit:team=data"` or `"keys:etl/*"`. `namespaces` restricts it to some
        of the owner's namespaces, such as `"research"` or `"prod=viewer"`.
        """
        return self._call(
            self._there().create_access_token(
                owner, role=role, valid_s=valid_s, about=about, may=may, namespaces=namespaces
            )
        )

    def revoke_token(self, token_id: str) -> None:
        """Revokes a join token or an access token."""
        self._call(self._there().revoke_token(token_id))

    def set_user(
        self,
        name: str,
        *,
        role: str | None = None,
        password: str | None = None,
        groups: Sequence[str] | None = None,
        may: Iterable[str] | None = None,
        sso: bool | None = None,
        namespaces: Iterable[str] | None = None,
    ) -> None:
        """Creates a user, or updates the given fields of an existing one.

        - `role`: viewer, submitter, operator or admin.
        - `may`: restricts a submitter, as in `create_access_token`. `()` removes the restriction.
        - `sso`: whether the identity provider's account of this name may sign in as this user.
        - `namespaces`: where the user has permissions, such as `"research"`, `"prod=viewer"` or
          `"*=viewer"`. `()` means only the default namespace.
        """
        self._call(
            self._there().set_user(
                name,
                role=role,
                password=password,
                groups=groups,
                may=may,
                sso=sso,
                namespaces=namespaces,
            )
        )

    def end_sessions(self, name: str) -> None:
        """Ends a user's dashboard sessions and password logins."""
        self._call(self._there().end_sessions(name))

    def revoke_logins(self, name: str) -> None:
        """Revokes a user's certificates and sessions. The role, password and access tokens are kept."""
        self._call(self._there().revoke_logins(name))

    def list_owned(self, name: str) -> list[OwnedView]:
        """Returns a user's schedules, triggers and active runs, and the tokens they hold or issued."""
        return self._call(self._there().list_owned(name))

    def hand_over(self, name: str, *, to: str = "", pause: bool = False) -> None:
        """Transfers the schedules, triggers and active runs of a current or removed user to another.

        `pause` pauses the schedules and triggers.
        """
        self._call(self._there().hand_over(name, to=to, pause=pause))

    def remove_user(
        self, name: str, *, to: str = "", pause: bool = False, keep_tokens: Sequence[str] = ()
    ) -> None:
        """Removes a user and revokes the tokens they hold or issued, except the ids in `keep_tokens`.

        `to` and `pause` work as in `hand_over`. Without them, schedules and triggers keep firing.
        """
        self._call(self._there().remove_user(name, to=to, pause=pause, keep_tokens=keep_tokens))

    def bar(self, holder: str, *, lift: bool = False) -> None:
        """Revokes a machine's access immediately, or restores it.

        `holder` is `worker/w-…` or `master/m-…`.
        """
        self._call(self._there().bar(holder, lift=lift))

    # --- sign_in.py -------------------------------------------------------------------------------

    def who_am_i(self) -> Me:
        """Returns this client's authenticated identity and permissions."""
        return self._call(self._there().who_am_i())

    def sign_in(self) -> SignInView:
        """Returns the single sign-on (SSO) configuration, without the client secret."""
        return self._call(self._there().sign_in())

    def set_sign_in(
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
            self._there().set_sign_in(
                issuer,
                client_id,
                client_secret=client_secret,
                name_claim=name_claim,
                scopes=scopes,
                grants=grants,
            )
        )

    def remove_sign_in(self) -> None:
        """Disables single sign-on and signs out the users who used it."""
        self._call(self._there().remove_sign_in())

    # --- secrets.py -------------------------------------------------------------------------------

    def list_secrets(self) -> list[SecretView]:
        """Returns each secret's name, allowed pipelines, last update and last use, but not its value."""
        return self._call(self._there().list_secrets())

    def set_secret(self, name: str, value: str, *, pipelines: Iterable[str] | None = None) -> None:
        """Creates or updates a secret. Raises `UserError` for invalid input.

        `pipelines` holds name patterns of the pipelines that may use it, such as `"etl-*"`. An empty
        list allows all pipelines; None keeps the current setting.
        """
        self._call(self._there().set_secret(name, value, pipelines=pipelines))

    def delete_secret(self, name: str) -> None:
        """Deletes a secret. Jobs that use it fail before they start. Raises `NotFound`."""
        self._call(self._there().delete_secret(name))

    def rotate_secrets(self) -> int:
        """Re-encrypts all secrets with a new key and deletes the old key. Returns their count."""
        return self._call(self._there().rotate_secrets())

    # --- channels.py ------------------------------------------------------------------------------

    def list_channels(self) -> list[ChannelView]:
        """Returns the notification channels by name, with their subscriptions and delivery status."""
        return self._call(self._there().list_channels())

    def set_channel(
        self,
        name: str,
        address: str = "",
        *,
        on: Mapping[str, Duration] | None = None,
        quiet: str | None = None,
        digest: str | timedelta | None = None,
        timezone: str | None = None,
        urgent: Sequence[str] | None = None,
    ) -> None:
        """Like `channels.set`, except that a number in `on` is in milliseconds."""
        self._call(
            self._there().set_channel(
                name, address, on=on, quiet=quiet, digest=digest, timezone=timezone, urgent=urgent
            )
        )

    def delete_channel(self, name: str) -> None:
        """Deletes a notification channel and its pending notifications. Raises `NotFound`."""
        self._call(self._there().delete_channel(name))

    def test_channel(self, name: str, *, timeout_s: float = 30.0) -> NoticeView:
        """Sends a test notification and returns the delivery result.

        In the result, `answer` is the receiver's response and `problem` is the error, if any. Raises
        `NotFound` or `TimedOut`.
        """
        return self._call(self._there().test_channel(name, timeout_s=timeout_s))

    def list_notices(self, channel: str = "", *, limit: int = 100) -> list[NoticeView]:
        """Returns sent and pending notifications, newest first."""
        return self._call(self._there().list_notices(channel, limit=limit))

    # --- backups.py -------------------------------------------------------------------------------

    def list_backup_plans(self) -> list[BackupPlanView]:
        """Returns the backup plans by destination, with the next backup time and recent results."""
        return self._call(self._there().list_backup_plans())

    def plan_backups(
        self,
        to: str,
        *,
        every_s: float = 0,
        cron: str = "",
        timezone: str = "",
        keep: int = 0,
        options: Mapping[str, str] | None = None,
        adopt: bool = False,
    ) -> None:
        """Schedules backups to the folder or URL `to`, every `every_s` seconds or on a `cron`
        schedule.

        The first backup starts immediately. `keep` is the number of backups to retain; by default all
        are kept. `options` are fsspec storage options, such as `{"key": "${{ secrets.S3_KEY }}"}`.
        A cluster that was restored while its original served needs `adopt` to write to the destination
        of that one, whose backups it never deletes. Raises `UserError` for an invalid plan, and `Conflict`.
        """
        self._call(
            self._there().plan_backups(
                to,
                every_s=every_s,
                cron=cron,
                timezone=timezone,
                keep=keep,
                options=options,
                adopt=adopt,
            )
        )

    def drop_backups(self, to: str) -> None:
        """Deletes a backup plan. Existing backups are kept. Raises `NotFound`."""
        self._call(self._there().drop_backups(to))

    def check_keyring(self) -> KeyringStatus:
        """Returns whether the masters can decrypt every secret, and whether backups include the keys."""
        return self._call(self._there().check_keyring())

    def set_recovery_key(self, public_key: str) -> None:
        """Includes the key ring in backups, encrypted for this X25519 key (hex). "" disables that.

        `titan.security.recovery` generates keys. Returns once new backups include the key ring.
        """
        self._call(self._there().set_recovery_key(public_key))

    # --- pauses.py --------------------------------------------------------------------------------

    def pause(
        self,
        run: object | None = None,
        *,
        pipeline: str = "",
        everything: bool = False,
        reason: str = "",
    ) -> bool:
        """Pauses a run and its sub-runs, all runs of a pipeline, or everything. Returns True.

        Running jobs continue, but no new jobs start. Pausing again replaces the reason. Raises
        `NotFound`, or `UserError` unless exactly one target is given.
        """
        return self._call(
            self._there().pause(run, pipeline=pipeline, everything=everything, reason=reason)
        )

    def resume(
        self,
        run: object | None = None,
        *,
        pipeline: str = "",
        everything: bool = False,
        reason: str = "",
    ) -> bool:
        """Removes a pause. Returns whether the target was paused.

        Other pauses still apply. Raises `NotFound`, or `UserError` unless exactly one target is
        given.
        """
        return self._call(
            self._there().resume(run, pipeline=pipeline, everything=everything, reason=reason)
        )

    def list_pauses(self) -> list[PauseView]:
        """Returns the active pauses, oldest first."""
        return self._call(self._there().list_pauses())

    # --- notes.py ---------------------------------------------------------------------------------

    def add_note(self, run: object, text: str) -> int:
        """Adds a note to an active or finished run and returns the note's number.

        A note has 1 to 2,000 characters, and a run can have 50 notes. Raises `NotFound`.
        """
        return self._call(self._there().add_note(run, text))

    def list_notes(self, run: object) -> list[NoteView]:
        """Returns a run's notes, oldest first. Raises `NotFound`."""
        return self._call(self._there().list_notes(run))

    def remove_note(self, run: object, number: int) -> bool:
        """Deletes a note. Returns whether it existed. Raises `NotFound` if the run does not exist."""
        return self._call(self._there().remove_note(run, number))

    # --- teams.py ---------------------------------------------------------------------------------

    def set_team(
        self,
        name: str,
        *,
        share: int | None = None,
        quota: Mapping[str, float | str] | str | None = None,
    ) -> None:
        """Sets the fair-share weight and quotas of the namespace `name`.

        Quotas such as `{"gpus": 8, "slots": 64}` replace the existing ones. None leaves a setting
        unchanged. Raises `UserError` for invalid values.
        """
        self._call(self._there().set_team(name, share=share, quota=quota))

    def remove_team(self, name: str) -> bool:
        """Resets a namespace to a share of 1 and no quotas. Returns whether it had custom settings."""
        return self._call(self._there().remove_team(name))

    def list_teams(self) -> list[TeamView]:
        """Returns each namespace's share, quotas, usage and queued work, at most one second old."""
        return self._call(self._there().list_teams())

    def list_limits(self) -> LimitsView:
        """Returns this namespace's concurrency keys and rate limits in use, with holders and waiters."""
        return self._call(self._there().list_limits())

    # --- namespaces.py ----------------------------------------------------------------------------

    def list_namespaces(self) -> list[NamespaceView]:
        """Returns the namespaces that the caller can access, with a summary of their contents."""
        return self._call(self._there().list_namespaces())

    def remove_namespace(self, name: str) -> None:
        """Deletes an empty namespace with its share, quotas and audit log.

        Raises `NotFound`, or `Conflict` if it is in use or users, tokens, pools or workers name it.
        """
        self._call(self._there().remove_namespace(name))

    # --- usage.py ---------------------------------------------------------------------------------

    def usage(
        self,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        by: Iterable[str] = ("namespace", "user", "pipeline"),
        namespaces: Iterable[str] = (),
    ) -> UsageReport:
        """Returns runs, failures, queue time, and CPU and GPU time from `since` up to `until`.

        The default period is the whole history. `by` has any of "namespace", "user" and "pipeline".
        Without `namespaces`, it covers all that you may view. The report's `incomplete` says if runs of
        the period have been deleted. Raises `Unavailable` while a part of the archive cannot be read.
        """
        return self._call(
            self._there().usage(since=since, until=until, by=by, namespaces=namespaces)
        )

    # --- volumes.py -------------------------------------------------------------------------------

    def list_volumes(self) -> list[VolumeView]:
        """Returns the persistent volumes by name, each with its worker, its job and its snapshots."""
        return self._call(self._there().list_volumes())

    def snapshot_volume(
        self, name: str, *, stop: bool = False, timeout: Duration | None = None
    ) -> VolumeSnapshot:
        """Archives a volume in the blob store once no job uses it, and waits for that.

        `stop` stops the job that uses the volume, which starts again afterwards; a service requires it.
        Raises `NotFound`, `Conflict`, or `TimedOut` after `timeout` seconds while the snapshot continues.
        """
        return self._call(self._there().snapshot_volume(name, stop=stop, timeout=timeout))

    def restore_volume(
        self, name: str, *, snapshot: int = 0, stop: bool = False, allow_two_writers: bool = False
    ) -> int:
        """Replaces a volume's content with a snapshot, by default the latest. Returns its number.

        The next job that uses the volume gets that content, on any worker, and the old folder is kept.
        `stop` stops the job that uses it now, which starts again. `allow_two_writers` accepts that the
        last writer may still be running on an offline worker. Raises `NotFound`, `Conflict`.
        """
        return self._call(
            self._there().restore_volume(
                name, snapshot=snapshot, stop=stop, allow_two_writers=allow_two_writers
            )
        )

    def delete_volume(self, name: str, *, allow_two_writers: bool = False) -> None:
        """Deletes a volume with its snapshots and replaced folders.

        `allow_two_writers` is as for `restore_volume`. Raises `NotFound`, or `Conflict` while a job
        uses it.
        """
        self._call(self._there().delete_volume(name, allow_two_writers=allow_two_writers))

    # --- session.py -------------------------------------------------------------------------------

    @property
    def namespace(self) -> str:
        """The client's namespace."""
        return self._there().namespace

    @property
    def is_safe(self) -> bool:
        """Whether the cluster is secure. An insecure cluster does not verify callers' names."""
        return self._there().is_safe
