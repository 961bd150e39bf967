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
    from datetime import datetime
    from pathlib import Path
    from types import TracebackType
    from typing import Any, Self

    from titan.api.authorities import AuthorityView
    from titan.api.backups import BackupPlanView
    from titan.api.budgets import AgentRunView, BudgetView
    from titan.api.channels import ChannelView, NoticeView
    from titan.api.cluster import OrderView, Retention
    from titan.api.coordination import KvView, LockView
    from titan.api.files import ArtifactView
    from titan.api.fleet import FleetStatus
    from titan.api.gates import GateView
    from titan.api.jobs import JobView
    from titan.api.mutations import AnyEdit, DeadView, RevisionView
    from titan.api.namespaces import NamespaceView
    from titan.api.notes import NoteView
    from titan.api.pauses import PauseView
    from titan.api.pipelines import PipelineView
    from titan.api.runs import RunView
    from titan.api.schedules import ScheduleView
    from titan.api.secrets import SecretView
    from titan.api.security import OwnedView, TrustView
    from titan.api.services import ServiceView
    from titan.api.sign_in import Grant, Me, SignInView
    from titan.api.steps import StepView
    from titan.api.storage import StorageView
    from titan.api.teams import LimitsView, TeamView
    from titan.api.triggers import TrialView, TriggerView
    from titan.api.workers import PoolView, WorkerView
    from titan.sched.explain_types import Why
    from titan.sdk.artifacts import JobFile
    from titan.sdk.budgets import Budget
    from titan.sdk.gates import Decided
    from titan.sdk.graph.node import Node
    from titan.sdk.graph.pipeline import Pipeline
    from titan.sdk.graph.task import Task
    from titan.sdk.jobs.job import TitanJob
    from titan.sdk.logs import LogLine, Moment
    from titan.sdk.mutations import Graph
    from titan.sdk.runs import Parameter
    from titan.sdk.signals import Signal
    from titan.sdk.store import Value
    from titan.sdk.store_arguments import AnyValue, Fence
    from titan.sdk.task.commit import Commit
    from titan.sdk.transport.key_watch import KeyChange
    from titan.sdk.views import RunChange
    from titan.spec.model import GitSource, Scalar
    from titan.wire.messages import ClusterInfo, KeyringStatus

P = ParamSpec("P")
R = TypeVar("R")
T = TypeVar("T")


class RunHandle(str):
    """A run that was submitted. It is the text of its run id, so it fits wherever that does, as in JSON."""

    def __new__(cls, client: TitanClient, run_id: str, nodes: Iterable[Node[Any]] = ()) -> Self:
        """The text of it."""
        return super().__new__(cls, run_id)

    def __init__(self, client: TitanClient, run_id: str, nodes: Iterable[Node[Any]] = ()) -> None:
        self.id = RunId(run_id)
        self._client = client
        self._nodes = list(nodes)

    def __str__(self) -> str:
        return self.id

    def __repr__(self) -> str:
        return f"<run {self.id}>"

    def wait(self, timeout: float | None = None) -> str:
        """Wait until every job has ended; answers the run's state. Raises `TimedOut`."""
        return self._client.wait(self.id, timeout)

    def status(self) -> str:
        """The run's state now."""
        return self._client.get_run(self.id).state

    def jobs(self) -> list[JobView]:
        """All its jobs, in the order of submission."""
        return self._client.list_jobs(self.id)

    def logs(self, job: str | None = None) -> str | dict[str, str]:
        """The output of one job; without a name, of every job: id to text."""
        if job is not None:
            return self._client.fetch_logs(job, self.id)
        return {one.id: self._client.fetch_logs(one.id, self.id) for one in self.jobs()}

    def artifacts(self, job: str | None = None) -> list[JobFile]:
        """The files that one job has left; without a name, all jobs."""
        if job is not None:
            return self._client.job_artifacts(job, self.id)
        return self._client.run_artifacts(self.id)

    def cancel(self) -> None:
        """Cancel every job that has not ended."""
        self._client.cancel(self.id)

    def add(self, jobs: Iterable[TitanJob]) -> None:
        """Add jobs while it is live, all or none."""
        self._client.add_jobs(self.id, jobs)

    def signal(self, name: str, payload: Any = None, *, job: str | None = None) -> int:
        """Tell it, or one of its jobs, something; see `TitanClient.signal`."""
        return self._client.signal(self.id, name, payload, job=job)

    def mutate(self, *, if_revision: int = 0, note: str = "") -> AbstractContextManager[RunEdits]:
        """Change it: what is collected in the block is committed when it ends, all or nothing."""
        return self._client.changing(self.id, if_revision=if_revision, note=note)

    def watch(self) -> Iterator[RunChange]:
        """The run and its jobs now, then every change until it has ended."""
        return self._client.watch_run(self.id)

    def approve(self, gate: object, **how: Any) -> Decided:
        """Approve a gate of it; takes what `TitanClient.approve` takes."""
        return self._client.approve(gate, self.id, **how)

    def reject(self, gate: object, **how: Any) -> Decided:
        """Reject a gate of it; takes what `TitanClient.reject` takes."""
        return self._client.reject(gate, self.id, **how)

    def pending_gates(self) -> list[GateView]:
        """Its gates that wait for people."""
        return self._client.pending_gates(self.id)

    @overload
    def result(self, node: Node[T], timeout: float | None = None) -> T: ...

    @overload
    def result(self, node: T, timeout: float | None = None) -> T: ...

    def result(self, node: Any, timeout: float | None = None) -> Any:
        """The result of a node of its graph once it is there, or by a job's id what the job put out.

        Raises `CallFailed` when there will be none, `TimedOut` after `timeout` seconds.
        """
        return self._client.get_result(self.id, node, timeout)

    def results(self, timeout: float | None = None) -> dict[str, Any]:
        """The results of all nodes of the graph that it was made of, by job id, once all are there."""
        return self._client.get_results(self.id, self._nodes, timeout)

    def get_output(self, job: str) -> Any:
        """What one of its jobs put out; see `TitanClient.get_output`."""
        return self._client.get_output(job, self.id)


class Lock(LockBase):
    """A lock of the cluster. Made by `TitanClient.lock`; one hand holds it: do not share it between tasks
    or threads."""

    @property
    def name(self) -> str:
        """Of the lock."""
        return self._there().name

    @property
    def token(self) -> int:
        """The fencing token of the hold; grows with every grant. 0 when it is not held."""
        return self._there().token

    @property
    def is_held(self) -> bool:
        """Whether it is certainly held at this moment. A pause may follow: use `if_lock` to be safe."""
        return self._there().is_held

    def acquire(self, *, wait: bool = True, timeout: float | None = None) -> bool:
        """Take the lock; answers whether it was got. Waits its turn unless `wait` is false.

        It is held for `ttl_s`, until `renew` or `release`.
        """
        return self._call(self._there().acquire(wait=wait, timeout=timeout))

    def renew(self) -> None:
        """Hold it for `ttl_s` from now. Raises `Conflict` (`lock_lost`) when it was lost."""
        self._call(self._there().renew())

    def release(self) -> bool:
        """Give it up; answers whether it was still held."""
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
    """The task that this code runs in. Every effect of it is refused with `attempt_not_live` once its
    attempt has been superseded, also when its worker was only paused."""

    def checkpoint(self) -> None:
        """Publish the files in the checkpoint folder now, all of them or nothing.

        The worker does the same every few seconds, and when the task is told to end. Raises `Conflict`
        once the attempt is superseded.
        """
        self._call(self._there().checkpoint())

    def publish_artifact(self, key: str, file: str | os.PathLike[str]) -> str:
        """Store a file under a key for everybody; answers its digest. Refused once superseded."""
        return self._call(self._there().publish_artifact(key, file))

    def set_output(self, value: Any) -> None:
        """What the job puts out once this attempt ends well: anything JSON knows, at most 1 GiB. The
        last one counts, and goes before what the task writes into the file `TITAN_OUTPUT`; one of more
        than 64 KiB is written into it, and stored when the task has ended."""
        self._call(self._there().set_output(value))

    def progress(self, fraction: float, note: str = "") -> None:
        """Show how far the task is, from 0 to 1. Call it as often as you like: at most one report a
        second is sent, the newest, and the calls between cost next to nothing."""
        self._call(self._there().progress(fraction, note))

    def spend(self, unit: str, amount: int) -> int | None:
        """Use some units of the budgets that this run is under; a negative amount gives them back.
        Answers what is left, None when nothing limits them. Raises `Conflict` with the reason
        `budget_exhausted`; then nothing was spent."""
        return self._call(self._there().spend(unit, amount))

    def submit(self, jobs: TitanJob | Iterable[TitanJob], *, detached: bool = False) -> None:
        """Add jobs to the task's own run, all or none. They may depend on jobs of the run, on this one
        too; without parents they start at once. Those that an earlier attempt has added are there.

        `detached`: they go on when this task is cancelled or times out.
        """
        self._call(self._there().submit(jobs, detached=detached))

    @contextlib.contextmanager
    def commit(self, *, if_lock: Fence | None = None) -> Iterator[Commit]:
        """Effects that happen together, when the block ends, or not at all. When the block raises,
        nothing is sent."""
        from titan.sdk.task.commit import Commit

        collected = Commit(self.run)
        yield collected
        self.send(collected, if_lock=if_lock)

    def send(self, collected: Commit, *, if_lock: Fence | None = None) -> None:
        """Commit what was collected."""
        self._call(self._there().send(collected, if_lock=if_lock))

    def submit_saved_dag(self, name: str, **how: Any) -> RunHandle:
        """Start a run of a saved pipeline; takes what `TitanClient.submit_saved_dag` takes. It is a run of
        its own, which outlives this task; a job of type `pipeline` runs one as a part of its run."""
        made = self._call(self._there().submit_saved_dag(name, **how))
        return RunHandle(self.client, made.id, made._nodes)

    def wait_signal(self, name: str, timeout: float | None = None, *, ack: bool = True) -> Signal:
        """The oldest signal of this name to the job or its run that nobody has taken; waits for one.

        It is taken with that. With `ack=False` it stays until `ack(signal)`, or `c.ack(signal)` in a
        commit, and a job that runs again gets it again. Raises `TimedOut` after `timeout` seconds.
        """
        return self._call(self._there().wait_signal(name, timeout, ack=ack))

    def sleep(self, seconds: float) -> None:
        """Let time pass without holding the task's slot. See `docs/waiting.md`."""
        self._call(self._there().sleep(seconds))

    def ack(self, signal: Signal) -> bool:
        """Take a signal; answers False when somebody else did before."""
        return self._call(self._there().ack(signal))


class TitanClient(ClientBase):
    """A client of a Titan cluster. Safe to use from several threads.

    `masters`: "host:port,host:port" or a list; else `TITAN_MASTERS`, else `TITAN_HOST` and
    `TITAN_PORT`, else 127.0.0.1:9090. Any one master is enough; it learns the others.
    `namespace`: where it works; else `TITAN_NAMESPACE`, in a job that of its run, else "default".
    Every call is repeated through failovers until `deadline_s` has passed, and takes effect once.
    `who`: what the audit calls it; by default the program, the user and the machine. It connects with
    the first call. Closing is optional; a `with` block does it. After a fork the child gets a
    connection and an identity of its own.
    """

    # --- calls.py ---------------------------------------------------------------------------------

    def submit(self, task: Task[P, R], /, *args: P.args, **kwargs: P.kwargs) -> CallHandle[R]:
        """Start a run of one call of a task; inside of a task, a child of its own run.

        Raises `TypeError` for arguments that do not fit or cannot travel, naming the argument.
        """
        made = self._call(self._there().submit(task, *args, **kwargs))
        return CallHandle(RunHandle(self, made.id), made.node)

    def map(
        self,
        task: Task[..., R],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        return_exceptions: bool = False,
    ) -> list[R]:
        """Call a task with the first of each iterable, with the second, and so on, as one run; the
        results in that order. Raises `CallFailed` for the first that has none, with the `run`, whose
        other calls go on; `TimedOut`.

        `return_exceptions`: wait for all, with the `CallFailed` of a call in the place of its result.
        """
        return self._call(
            self._there().map(
                task, *iterables, timeout=timeout, return_exceptions=return_exceptions
            )
        )

    def submit_pipeline(
        self,
        graph: Pipeline,
        *,
        labels: Mapping[str, str] | None = None,
        budget: Budget | None = None,
        no_cache: bool = False,
    ) -> RunHandle:
        """Start a run of a `titan.sdk.pipeline`; inside of a task, add its jobs to the task's own run,
        which takes no labels and no budget. `budget` is as in `submit_dag`.
        `no_cache`: run jobs even if their results are cached.
        """
        made = self._call(
            self._there().submit_pipeline(graph, labels=labels, budget=budget, no_cache=no_cache)
        )
        return RunHandle(self, made.id, made._nodes)

    def wait_job(
        self, job_id: object, run: object | None = None, timeout: float | None = None
    ) -> str:
        """Wait until a job or a gate has ended; answers its state. Without `run`: of the task's own run,
        and outside of tasks of the newest that has it. Raises `NotFound`, `TimedOut`."""
        return self._call(self._there().wait_job(job_id, run, timeout))

    def get_result(self, run: object, job: Any, timeout: float | None = None) -> Any:
        """The result of a node as its task is annotated, or by a job's id what the job put out, once it
        is there. Raises `CallFailed` when there will be none, `TimedOut`, `NotFound`."""
        return self._call(self._there().get_result(run, job, timeout))

    def get_results(
        self, run: object, nodes: Sequence[Any], timeout: float | None = None
    ) -> dict[str, Any]:
        """The results of several nodes or jobs by job id, once all are there; as `get_result`."""
        return self._call(self._there().get_results(run, nodes, timeout))

    # --- triggers.py ------------------------------------------------------------------------------

    def set_triggers(self, pipeline: str, triggers: Mapping[str, Any]) -> list[str]:
        """Say which events start a saved pipeline: these, and no others that it had.

        `triggers`: by name, as in YAML: `{"push": {"webhook": "github", "secret": "HOOK"}}`. Answers their
        names in the cluster. Raises `InvalidSpec` with everything that is wrong, `NotFound` without such a
        pipeline.
        """
        return self._call(self._there().set_triggers(pipeline, triggers))

    def list_triggers(self, pipeline: str = "") -> list[TriggerView]:
        """All triggers by name, or those of a pipeline, each with its last event."""
        return self._call(self._there().list_triggers(pipeline))

    def get_trigger(self, name: str) -> TriggerView:
        """One trigger with its newest events, and what each has started or why not. Raises `NotFound`."""
        return self._call(self._there().get_trigger(name))

    def test_trigger(self, name: str, event: Any, *, kind: str = "") -> TrialView:
        """What an event would lead to; nothing happens. `event`: data, or its JSON as bytes; `kind`: as its
        sender calls it, such as push. Raises `NotFound`."""
        return self._call(self._there().test_trigger(name, event, kind=kind))

    def pause_trigger(self, name: str) -> bool:
        """Let it rest: what happens meanwhile starts nothing. Answers whether that is new. Raises
        `NotFound`."""
        return self._call(self._there().pause_trigger(name))

    def resume_trigger(self, name: str) -> bool:
        """Let it go on with what happens from now on. Raises `NotFound`."""
        return self._call(self._there().resume_trigger(name))

    def delete_trigger(self, name: str) -> bool:
        """Forget it; whether it was there. Runs that it started go on."""
        return self._call(self._there().delete_trigger(name))

    # --- schedules.py -----------------------------------------------------------------------------

    def set_schedule(
        self,
        name: str,
        cron: str | Mapping[str, Any],
        *,
        pipeline: str | None = None,
        version: int | None = None,
        parameters: Mapping[str, Scalar] | None = None,
        **more: Any,
    ) -> int:
        """Start a saved pipeline, by default the one of that name, whenever `cron` says.

        `cron`: an expression, or a mapping as in YAML; `more`: timezone, catchup, overlap, jitter
        (seconds), paused. Replaces a schedule of the same name. Answers its revision. Raises
        `InvalidSpec` with everything that is wrong, `NotFound` without such a pipeline.
        """
        return self._call(
            self._there().set_schedule(
                name, cron, pipeline=pipeline, version=version, parameters=parameters, **more
            )
        )

    def list_schedules(self) -> list[ScheduleView]:
        """All schedules by name, without what they have fired."""
        return self._call(self._there().list_schedules())

    def get_schedule(self, name: str) -> ScheduleView:
        """One schedule, with what became of its newest firings. Raises `NotFound`."""
        return self._call(self._there().get_schedule(name))

    def pause_schedule(self, name: str) -> bool:
        """Let it rest; whether it did not before. Raises `NotFound`."""
        return self._call(self._there().pause_schedule(name))

    def resume_schedule(self, name: str) -> bool:
        """Let it go on; what it missed is treated as its `catchup` says. Raises `NotFound`."""
        return self._call(self._there().resume_schedule(name))

    def run_schedule(self, name: str) -> RunHandle:
        """Start its pipeline now, whatever is running. Raises `NotFound`, `InvalidSpec`."""
        made = self._call(self._there().run_schedule(name))
        return RunHandle(self, made.id, made._nodes)

    def backfill_schedule(self, name: str, start: datetime, end: datetime) -> None:
        """Make up for the nominal times in [start, end), oldest first, four runs at a time.

        Times without a zone are UTC. Raises `NotFound`, and `Conflict` while another range is on.
        """
        self._call(self._there().backfill_schedule(name, start, end))

    def delete_schedule(self, name: str) -> bool:
        """Forget it; whether it was there. Runs that it started go on."""
        return self._call(self._there().delete_schedule(name))

    # --- pipelines.py -----------------------------------------------------------------------------

    def save_dag(
        self,
        name: str,
        jobs: Iterable[TitanJob] | str | os.PathLike[str],
        *,
        parameters: Mapping[str, Any] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        notify: Mapping[str, Any] | None = None,
        source: GitSource | None = None,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        base_version: int | None = None,
    ) -> int:
        """Keep a pipeline: jobs, or the path of a YAML file. Their files are stored along with it.

        `parameters`: names with default values, or with `{type, default, required, choices, help}`; those
        of the file are the rest. `labels` of its runs go over those of the file, `notify` is instead of
        its rules, as `{"failed": "ops"}`. `source`: the file of a git repository that it comes from.
        `concurrency`: how many of its runs go on at once, see `docs/sharing.md`.
        `base_version`: raise `Conflict` unless this is the latest version; 0 means that none may exist.
        Answers the version: a new one, or the latest one's number when nothing has changed. Raises
        `InvalidSpec` with every problem, `LimitExceeded`, `FileNotFoundError`.
        """
        return self._call(
            self._there().save_dag(
                name,
                jobs,
                parameters=parameters,
                budget=budget,
                labels=labels,
                notify=notify,
                source=source,
                concurrency=concurrency,
                base_version=base_version,
            )
        )

    def submit_saved_dag(
        self,
        name: str,
        version: int | None = None,
        parameters: Mapping[str, Scalar] | None = None,
        wait: bool = False,
        timeout: float = 300,
        *,
        agent_run_id: str | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
    ) -> RunHandle:
        """Start a run of a saved pipeline, the latest version by default; with `wait`, come back when it
        has ended. `labels` go over the saved ones.

        Raises `NotFound`; `InvalidSpec` with everything that is wrong with the parameters; `TimedOut` when
        the run has not ended after `timeout` seconds; it goes on.
        `no_cache`: run jobs even if their results are cached.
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
            )
        )
        return RunHandle(self, made.id, made._nodes)

    def list_saved_dags(self) -> list[PipelineView]:
        """The latest version of every saved pipeline, by name."""
        return self._call(self._there().list_saved_dags())

    def get_saved_dag(self, name: str, version: int | None = None) -> PipelineView:
        """A version of a saved pipeline with its jobs. Raises `NotFound`."""
        return self._call(self._there().get_saved_dag(name, version))

    def delete_saved_dag(self, name: str, version: int | None = None) -> int:
        """Forget a saved pipeline, or one version; answers how many versions. Its runs go on."""
        return self._call(self._there().delete_saved_dag(name, version))

    # --- services.py ------------------------------------------------------------------------------

    def list_services(self, name: str = "", run: object | None = None) -> list[ServiceView]:
        """Services that have not ended, with health and address."""
        return self._call(self._there().list_services(name, run))

    def get_service(self, name: str) -> ServiceView:
        """The service that others are to use under this name. Raises `NotFound`."""
        return self._call(self._there().get_service(name))

    def stop_service(self, job_id: str, run: object | None = None) -> str:
        """End a service and everything it has started; it is not started again.

        Without `run`: the deployed one, with a version that is to replace it, else that of the newest
        run that has it. Answers "STOPPED: DAG-<id>", also when it had ended before. Raises `NotFound`.
        """
        return self._call(self._there().stop_service(job_id, run))

    def deploy_services(
        self,
        path: str | os.PathLike[str],
        timeout: float = 60.0,
        *,
        parameters: dict[str, Parameter] | None = None,
    ) -> RunHandle:
        """Start the services of a pipeline's file in place of those of the same names.

        Comes back when all of them are healthy. A service that is not within `timeout` seconds is
        ended, and the version before it stays: then `DeployFailed` is raised with the reasons.
        """
        made = self._call(self._there().deploy_services(path, timeout, parameters=parameters))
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
        """Change a live run: all of the edits or none. Answers its new revision.

        With `if_revision` only while that is the run's revision, else `Conflict` (`revision_changed`).
        `Conflict` and `InvalidSpec` tell why the run cannot be as asked.
        """
        return self._call(self._there().mutate(run, edits, if_revision=if_revision, note=note))

    def add_yaml(
        self, run: object, path: str | os.PathLike[str], *, if_revision: int = 0, note: str = ""
    ) -> int:
        """Add the jobs of a pipeline's YAML file; they may depend on jobs that the run has. What the
        file says about the pipeline itself, such as parameters, does not count."""
        return self._call(self._there().add_yaml(run, path, if_revision=if_revision, note=note))

    @contextlib.contextmanager
    def changing(self, run: object, *, if_revision: int = 0, note: str = "") -> Iterator[RunEdits]:
        """Collect edits in a block; they are committed together when it ends, unless it raises."""
        edits = RunEdits()
        yield edits
        if edits.edits or edits.jobs:
            self.mutate(run, edits, if_revision=if_revision, note=note)

    def set_job(self, run: object, job: str, **fields: Any) -> int:
        """Change fields of a job that has not started: any of requirement, resources, priority, parents,
        affinity, retries, timeout (seconds), args and env."""
        return self._call(self._there().set_job(run, job, **fields))

    def set_priority(self, run: object, job: str, priority: int) -> int:
        """Let a job that has not started go earlier (higher) or later."""
        return self._call(self._there().set_priority(run, job, priority))

    def set_requirement(self, run: object, job: str, requirement: str | Iterable[str]) -> int:
        """Let a job that has not started ask for other capabilities."""
        return self._call(self._there().set_requirement(run, job, requirement))

    def set_resources(self, run: object, job: str, resources: Mapping[str, float]) -> int:
        """Let a job that has not started ask for other resources."""
        return self._call(self._there().set_resources(run, job, resources))

    def set_parents(self, run: object, job: str, parents: Iterable[str]) -> int:
        """Let a job that has not started wait for other parents."""
        return self._call(self._there().set_parents(run, job, parents))

    def skip(self, run: object, job: str, *, note: str = "") -> int:
        """Do not run a job that has not started; its children decide by their triggers."""
        return self._call(self._there().skip(run, job, note=note))

    def reroute(
        self,
        run: object,
        job: str,
        requirement: str | Iterable[str] | None = None,
        *,
        affinity: bool | None = None,
        restart: bool = False,
    ) -> int:
        """Run a job elsewhere; a running one is stopped and started again, with `restart` only."""
        return self._call(
            self._there().reroute(run, job, requirement, affinity=affinity, restart=restart)
        )

    def rerun(self, run: object) -> int:
        """Run every failed job of a run again, and what ended because of it; in a run where none
        failed, what was cancelled. The run keeps its history."""
        return self._call(self._there().rerun(run))

    def rerun_from(self, run: object, job: str) -> int:
        """Run an ended job again, and the descendants that ended because of it."""
        return self._call(self._there().rerun_from(run, job))

    def undo(self, run: object, revision: int = 0) -> int:
        """Undo a revision, the newest by default. Raises `Conflict` when that cannot be."""
        return self._call(self._there().undo(run, revision))

    def graph(self, run: object, at: int = 0) -> Graph:
        """A run's graph, now or at an earlier revision. Raises `NotFound` when that is not known."""
        return self._call(self._there().graph(run, at))

    def revisions(self, run: object) -> list[RevisionView]:
        """How a run's graph has changed, newest first."""
        return self._call(self._there().revisions(run))

    def dead_letters(
        self,
        limit: int = 100,
        *,
        run: object = "",
        name: str = "",
        since_ms: int = 0,
        reason: str = "",
        text: str = "",
    ) -> list[DeadView]:
        """Jobs whose retries are used up, the latest first: of one run, of runs of that name, dead
        since then, with a reason that contains a text, with `text` in the name of the run, its
        pipeline or the job."""
        return self._call(
            self._there().dead_letters(
                limit, run=run, name=name, since_ms=since_ms, reason=reason, text=text
            )
        )

    def replay(self, job_id: str, run: object | None = None) -> None:
        """Run a dead job again in its run, with the descendants that ended because of it."""
        self._call(self._there().replay(job_id, run))

    def replay_all(
        self,
        *,
        run: object = "",
        name: str = "",
        since_ms: int = 0,
        reason: str = "",
        text: str = "",
    ) -> int:
        """Run every dead letter again that the filters let through; answers how many there were.

        Each run's letters go together. What has run again meanwhile is left alone.
        """
        return self._call(
            self._there().replay_all(
                run=run, name=name, since_ms=since_ms, reason=reason, text=text
            )
        )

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
        project: str | os.PathLike[str] | None = None,
        concurrency: int | str | Mapping[str, Any] | Sequence[Any] | None = None,
        no_cache: bool = False,
    ) -> RunHandle:
        """Start a run of `jobs`, whose files travel along, or all of the folder `project` that they lie in.

        `budget`: what the run and all below it may use, `{jobs, depth, wall_s, cpu_s, units, on_limit}`,
        see `docs/agents.md`. `labels`: texts by key, which `list_runs` filters by. `notify`: which channels
        are told what of it, `{"failed": "ops"}`, see `docs/notifications.md`. `concurrency`:
        `{"key": "acme", "limit": 1}`, see `docs/sharing.md`. Repeated inside through
        failovers, it takes effect once. Raises `InvalidSpec` with every problem of the graph,
        `LimitExceeded`, `FileNotFoundError`; `Conflict` with the reason `budget_exhausted`.
        `no_cache`: run jobs even if their results are cached.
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
                project=project,
                concurrency=concurrency,
                no_cache=no_cache,
            )
        )
        return RunHandle(self, made.id, made._nodes)

    def submit_job(self, job: TitanJob, *, labels: Mapping[str, str] | None = None) -> RunHandle:
        """Start a run of one job, named after it."""
        made = self._call(self._there().submit_job(job, labels=labels))
        return RunHandle(self, made.id, made._nodes)

    def submit_each(
        self,
        job: TitanJob,
        items: Iterable[object] | Mapping[object, object],
        *,
        labels: Mapping[str, str] | None = None,
        project: str | os.PathLike[str] | None = None,
    ) -> RunHandle:
        """Start a run with a copy of `job` for each item: `{}` in its command, arguments or environment is
        the item, which comes last where there is no `{}`.

        The copies are called `ID.1`, `ID.2`, …, or `ID.KEY` with a mapping. Within a line for bash `{}` is
        one quoted argument. A hundred thousand items are fine.
        """
        made = self._call(self._there().submit_each(job, items, labels=labels, project=project))
        return RunHandle(self, made.id, made._nodes)

    def submit_yaml(
        self,
        path: str | os.PathLike[str],
        agent_run_id: str | None = None,
        wait: bool = False,
        poll_interval: float = 2,
        timeout: float = 300,
        *,
        parameters: Mapping[str, Parameter] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
    ) -> RunHandle:
        """Start a run of a pipeline's YAML file; with `wait`, come back when the run has ended.

        `labels` go over those of the file.
        `poll_interval` has no effect: the end is pushed. Raises `InvalidSpec` with every problem of the
        file, and `TimedOut` when the run has not ended after `timeout` seconds; it goes on.
        `no_cache`: run jobs even if their results are cached.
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
            )
        )
        return RunHandle(self, made.id, made._nodes)

    def deploy_script(
        self, path: str | os.PathLike[str], args: str | list[object] | None = None
    ) -> RunHandle:
        """Start a run of one script; the job is named after the file."""
        made = self._call(self._there().deploy_script(path, args))
        return RunHandle(self, made.id, made._nodes)

    def add_jobs(self, run: object, jobs: Iterable[TitanJob]) -> None:
        """Add jobs to a live run, all or none; parents may be new, running or finished."""
        self._call(self._there().add_jobs(run, jobs))

    def get_output(self, job_id: object, run: object | None = None) -> Any:
        """What a job has put out, as it was set; None when nothing was. While it runs, what it has
        set so far. What is no JSON comes as text or bytes. Large ones are fetched."""
        return self._call(self._there().get_output(job_id, run))

    def cancel(self, target: object, run: object | None = None) -> None:
        """Cancel a run (by its id or handle), or a job and its descendants. Raises `NotFound`."""
        self._call(self._there().cancel(target, run))

    def retry(self, job_id: str, run: object | None = None) -> None:
        """Run a job that has ended again, with the descendants that ended because of it."""
        self._call(self._there().retry(job_id, run))

    # --- store.py ---------------------------------------------------------------------------------

    def store_put(
        self,
        key: str,
        value: Value | float,
        *,
        ttl_s: float | None = None,
        if_lock: Fence | None = None,
    ) -> int:
        """Set a key, for `ttl_s` seconds or for ever; answers its version. Numbers become text.

        With `if_lock` (a lock, or its name and token) this and every other write is refused with
        `lock_lost` once the lock has passed to somebody else.
        """
        return self._call(self._there().store_put(key, value, ttl_s=ttl_s, if_lock=if_lock))

    def store_get(self, key: str) -> Value | None:
        """The value, or None for a missing key. Raises `Conflict` when the key holds a set."""
        return self._call(self._there().store_get(key))

    def store_delete(self, key: str, *, if_lock: Fence | None = None) -> bool:
        """Remove a key of any kind; answers whether it was there."""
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
        """Set a key only if it holds `expected` (None: only if it is missing); answers whether it was."""
        return self._call(
            self._there().store_cas(key, expected, value, ttl_s=ttl_s, if_lock=if_lock)
        )

    def store_incr(self, key: str, by: int = 1, *, if_lock: Fence | None = None) -> int:
        """Add to a counter; a missing key counts as 0. Answers the new value."""
        return self._call(self._there().store_incr(key, by, if_lock=if_lock))

    def store_sadd(self, key: str, member: str, *, if_lock: Fence | None = None) -> int:
        """Add a member to a set; answers 1 if it is new, else 0."""
        return self._call(self._there().store_sadd(key, member, if_lock=if_lock))

    def store_srem(self, key: str, member: str, *, if_lock: Fence | None = None) -> int:
        """Remove a member from a set; answers 1 if it was there, else 0."""
        return self._call(self._there().store_srem(key, member, if_lock=if_lock))

    def store_smembers(self, key: str) -> list[str]:
        """The members in the order in which they came; [] for a missing key."""
        return self._call(self._there().store_smembers(key))

    def store_list(self, prefix: str = "") -> list[KvView]:
        """Every key with the prefix, sorted, with values."""
        return self._call(self._there().store_list(prefix))

    def watch(self, prefix: str = "") -> Iterator[KeyChange]:
        """Keys with the prefix: what is there first, then each change, through failovers, without end.

        Every change is told once and in order; the client resumes where it stopped. Only a watcher
        that is thousands of changes behind gets the newest state of each key instead of the steps to
        it, and sets are told as they are when the change is read.
        """
        return self._iterate(self._there().watch(prefix))

    def wait_for(
        self,
        key: str,
        expected: Value | float | Callable[[Value | None], bool] | AnyValue | None = ANY,
        timeout: float | None = None,
    ) -> Value | None:
        """Wait until a key has the value `expected`, or one for which `expected(value)` is true, or, by
        default, any; None waits until it is missing. Pushed, not polled. Answers the value.

        A value that lasts only a moment may be missed. Raises `TimedOut` after `timeout` seconds.
        """
        return self._call(self._there().wait_for(key, expected, timeout))

    # --- locks.py ---------------------------------------------------------------------------------

    def lock(
        self,
        name: str,
        *,
        ttl_s: float = 30.0,
        timeout: float | None = None,
        slots: int = 1,
        data: str = "",
    ) -> Lock:
        """A lock that nobody else can hold, for a `with` block or to acquire by hand.

        In the block it is kept for as long as the block runs. `timeout` is how long to wait for it
        there; `TimedOut` is raised after it. It ends `ttl_s` after the holder was last heard of, and
        inside a task with the attempt. `slots` makes a semaphore that so many may hold; `data` is
        shown to others by `list_locks`.
        """
        return Lock(
            self, self._there().lock(name, ttl_s=ttl_s, timeout=timeout, slots=slots, data=data)
        )

    def list_locks(self, prefix: str = "") -> list[LockView]:
        """The locks that are held, by name, with their holders and how many wait."""
        return self._call(self._there().list_locks(prefix))

    # --- reading.py -------------------------------------------------------------------------------

    def cluster_info(self) -> ClusterInfo:
        """The masters, and who leads."""
        return self._call(self._there().cluster_info())

    # --- logs.py ----------------------------------------------------------------------------------

    def fetch_logs(
        self,
        job_id: object,
        run: object | None = None,
        *,
        attempt: int | None = None,
        grep: str | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> str:
        """All that the newest attempt of a job has written; "" when it has not started yet, or was
        cancelled before that.

        Without `run`: of the newest run that has the job. `attempt`: an earlier one, 1 is the first.
        `grep`: only lines that hold this text. `since`, `until`: only what was written in between, as
        seconds since 1970 or `datetime`; short outputs have one time, that of their end. Raises
        `NotFound`, and `Unavailable` when only a worker has the output and does not come back in time.
        """
        return self._call(
            self._there().fetch_logs(
                job_id, run, attempt=attempt, grep=grep, since=since, until=until
            )
        )

    def log_bytes(
        self,
        job_id: object,
        run: object | None = None,
        *,
        attempt: int | None = None,
        follow: bool = False,
        grep: str | None = None,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> Iterator[bytes]:
        """The same, byte by byte as the job wrote it and in pieces, so that a large log takes no memory.

        With `follow` as `follow_logs`, which takes none of the others.
        """
        return self._iterate(
            self._there().log_bytes(
                job_id, run, attempt=attempt, follow=follow, grep=grep, since=since, until=until
            )
        )

    def log_streams(
        self, job_id: object, run: object | None = None, *, follow: bool = False
    ) -> Iterator[tuple[str, bytes]]:
        """The same as `log_bytes`, each piece with "stdout" or "stderr".

        Only jobs that `titan run` starts with one of the two redirected tell them apart; of others
        everything is stdout.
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
        """Lines with `text` in the newest output of every job of a run, or of one job, in order of jobs.

        Outputs that nobody has any more are passed over.
        """
        return self._call(self._there().search_logs(target, text, since=since, until=until))

    def follow_logs(self, job_id: object, run: object | None = None) -> Iterator[str]:
        """What a job writes, from the beginning of its newest attempt until the job has ended.

        Waits for a job that has not started; goes on with the next attempt when there is a retry, and
        through failovers without a gap or a repeat.
        """
        return self._iterate(self._there().follow_logs(job_id, run))

    # --- artifacts.py -----------------------------------------------------------------------------

    def upload_file(self, path: str | os.PathLike[str]) -> str:
        """Store one file in the cluster; answers its digest. What is there already is not sent.

        It stays under the key `uploads/<name>` until another file of that name is uploaded; what
        runs use stays as long as they are remembered.
        """
        return self._call(self._there().upload_file(path))

    def upload_project_folder(self, folder: str | os.PathLike[str], name: str = "") -> str:
        """Pack a folder as a pipeline's project is packed and store it; answers its digest.

        Jobs use it by `TitanJob(..., bundle=digest)`, or by `TitanJob("a", "<name>.zip/main.py",
        is_archive=True)`. It stays under the key `uploads/<name>`, by default the folder's own name.
        Raises as `titan.spec.bundle.bundle_project`.
        """
        return self._call(self._there().upload_project_folder(folder, name))

    def publish_artifact(self, key: str, file: str | os.PathLike[str]) -> str:
        """Store a file under a key, replacing what was there; answers its digest.

        Everybody finds it from then on, until it is replaced or deleted. Inside a task it is refused
        once the attempt is superseded.
        """
        return self._call(self._there().publish_artifact(key, file))

    def get_artifact(
        self, key: str, save_path: str | os.PathLike[str] | None = None
    ) -> Path | None:
        """Bring the file of a key here; its path, or None when there is no such key.

        `save_path`: the file to write, or a folder to put it into under its own name; by default
        the folder for temporary files.
        """
        return self._call(self._there().get_artifact(key, save_path))

    def delete_artifact(self, key: str) -> bool:
        """Remove a key; answers whether it was there."""
        return self._call(self._there().delete_artifact(key))

    def list_artifacts(self, prefix: str = "") -> list[ArtifactView]:
        """Every key with the prefix, sorted."""
        return self._call(self._there().list_artifacts(prefix))

    def fetch_artifact(
        self, name: str, save_path: str | os.PathLike[str] | None = None, run: object | None = None
    ) -> Path | None:
        """Bring a file here by whatever name it has; its path, or None when there is none.

        `name`: a key, the name of a file that was uploaded, a digest, or `job:path` of a file that a
        job has left (of `run`, else of the newest run that has the job).
        """
        return self._call(self._there().fetch_artifact(name, save_path, run))

    def publish_checkpoint(self, folder: str | os.PathLike[str]) -> None:
        """Publish a folder as the checkpoint of the task that this code runs in, as a whole.

        Names that begin with a dot are left out. Raises `UserError` outside of a task, `Conflict` when the
        attempt is superseded or when files change meanwhile.
        """
        self._call(self._there().publish_checkpoint(folder))

    def job_artifacts(self, job: object, run: object | None = None) -> list[JobFile]:
        """The files that a job has left, by path; [] when it leaves none. Raises `NotFound`.

        Of a `foreach` job, those of all its instances.
        """
        return self._call(self._there().job_artifacts(job, run))

    def run_artifacts(self, run: object) -> list[JobFile]:
        """The files that all jobs of a run have left. Raises `NotFound`."""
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
        """Bring what a job has left, or all jobs of a run, into a folder; the files written.

        Files of one job keep their paths; without `job`, and of a `foreach` job, each job's are in a folder
        of its name, unless they are to be `together`.
        """
        return self._call(
            self._there().download_artifacts(run, job, pattern, to, together=together)
        )

    # --- views.py ---------------------------------------------------------------------------------

    def get_run(self, run: object) -> RunView:
        """A run. Raises `NotFound`."""
        return self._call(self._there().get_run(run))

    def get_job(self, job_id: str, run: object | None = None) -> JobView:
        """A job of `run`, else of the newest run that has it. Raises `NotFound`.

        Titan v1's prefix `DAG-` is ignored, unless a job is called so.
        """
        return self._call(self._there().get_job(job_id, run))

    def get_job_status(self, job_id: object, run: object | None = None) -> str:
        """The state of a job, e.g. "COMPLETED"; of a run when given a run's id."""
        return self._call(self._there().get_job_status(job_id, run))

    def list_runs(
        self,
        limit: int = 100,
        *,
        name: str = "",
        state: str = "",
        agent_run_id: str = "",
        labels: Mapping[str, str | None] | Iterable[str] = (),
    ) -> list[RunView]:
        """Runs, newest first. `labels` that they all have: `{"team": "data"}`, None for any value; or
        `["team=data", "nightly"]`. Raises `UserError` for what cannot be one, and `Unavailable` when a
        master that is older than labels has answered."""
        return self._call(
            self._there().list_runs(
                limit, name=name, state=state, agent_run_id=agent_run_id, labels=labels
            )
        )

    def list_jobs(self, run: object, *, state: str = "") -> list[JobView]:
        """All jobs of a run, in the order of submission."""
        return self._call(self._there().list_jobs(run, state=state))

    def job_steps(self, job_id: object, run: object | None = None) -> list[StepView]:
        """What a job has worked out so far, in the order in which it was done; see `docs/steps.md`."""
        return self._call(self._there().job_steps(job_id, run))

    def watch_run(self, run: object, *, jobs: bool = True) -> Iterator[RunChange]:
        """The run and its jobs now, then every change until the run has ended; through failovers."""
        return self._iterate(self._there().watch_run(run, jobs=jobs))

    def wait(self, run: object, timeout: float | None = None) -> str:
        """Wait until every job of the run has ended; answers the run's state.

        Raises `TimedOut` after `timeout` seconds; the run goes on.
        """
        return self._call(self._there().wait(run, timeout))

    # --- signals.py -------------------------------------------------------------------------------

    def signal(self, run: object, name: str, payload: Any = None, *, job: str | None = None) -> int:
        """Tell a live run, or one of its jobs, something; answers the number of the signal.

        It waits in a mailbox until a task takes it: one of the job, or the first of the run that asks.
        `payload` is anything JSON knows, at most 64 KiB. Raises `Conflict` when the run or job has
        ended or its mailbox is full.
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
        """Approve a gate, named by its id or by the job it comes after, in the newest run where it waits.

        `answers` fill in its form; `by` is the user of this process by default. Saying the same again has
        no effect. Raises `NotFound`; `InvalidSpec` with everything that is wrong with the answers;
        `AccessDenied` for one who may not decide; `Conflict` with the reason `gate_decided`, naming who
        decided and when, or `not_ready` before it waits.

        Changing a value that others have approved voids their approvals. `seen` holds the form values that
        the approver reviewed, by default those of `gate` if it is a `GateView`. If one has changed since,
        this raises `Conflict` with the reason `gate_changed`.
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
        """Reject a gate: it fails and is not tried again. Raises as `approve` does."""
        return self._call(self._there().reject(gate, run, comment=comment, by=by, role=role))

    def pending_gates(self, run: object | None = None) -> list[GateView]:
        """The gates that wait for people, those of the newest runs first; at most 1000."""
        return self._call(self._there().pending_gates(run))

    def get_gate(self, gate: str, run: object | None = None) -> GateView:
        """One gate, with everything that was decided. Raises `NotFound`."""
        return self._call(self._there().get_gate(gate, run))

    # --- fleet.py ---------------------------------------------------------------------------------

    def list_workers(self) -> list[WorkerView]:
        """The workers that the cluster knows."""
        return self._call(self._there().list_workers())

    def get_fleet(self, run_id: object | None = None) -> FleetStatus:
        """How the cluster fares just now, as its leader sees it: queues, the runs that go on and the latest
        others, the workers with their last heartbeats. One cheap request, made for asking again and again.
        `run_id`: tell the jobs of this run, too."""
        return self._call(self._there().get_fleet(run_id))

    def set_worker_mode(self, worker: str, mode: str, *, timeout_s: float | None = None) -> None:
        """Let a worker take work (`open`), take none (`cordoned`), or finish and leave (`draining`).

        `timeout_s`, for draining: what still runs then is killed and runs elsewhere; 0 kills at once.
        """
        self._call(self._there().set_worker_mode(worker, mode, timeout_s=timeout_s))

    def list_pools(self) -> list[PoolView]:
        """The pools that the autoscaler grows and shrinks."""
        return self._call(self._there().list_pools())

    def set_pool(
        self,
        name: str,
        *,
        provider: str = "local",
        capabilities: Iterable[str] = (),
        slots: int = 1,
        resources: Mapping[str, float] | None = None,
        min: int = 0,
        max: int = 1,
        idle_s: float = 300,
        cooldown_s: float = 5,
        register_s: float = 60,
        url: str = "",
        secret: str = "",
        permanent: bool = False,
        secret_name: str = "",
    ) -> str:
        """Make a pool, or change one; answers "made" or "changed". See `docs/workers.md`."""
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
            )
        )

    def remove_pool(self, name: str) -> None:
        """Start nothing more for a pool; its ephemeral workers finish and leave."""
        self._call(self._there().remove_pool(name))

    def launch_workers(self, pool: str, count: int = 1) -> list[str]:
        """Start workers of a pool now; answers the ids of the launches."""
        return self._call(self._there().launch_workers(pool, count))

    def get_retention(self) -> Retention:
        """How long what has ended is kept."""
        return self._call(self._there().get_retention())

    def set_retention(
        self,
        *,
        runs: int | None = None,
        jobs: int | None = None,
        keep_s: float | None = None,
        files_s: float | None = None,
    ) -> Retention:
        """Change how long what has ended is kept; what is not given stays. Answers the whole policy.

        `runs`, `jobs`: of the newest finished runs; `keep_s`: after a run's end; `files_s`: a file that
        nothing refers to, after its upload. What is no longer kept goes by and by.
        """
        return self._call(
            self._there().set_retention(runs=runs, jobs=jobs, keep_s=keep_s, files_s=files_s)
        )

    def why(self, job: object, run_id: object | None = None) -> Why:
        """Why a job does not run, and the smallest change that would start it. `run_id`: also a handle."""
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
        """Change the limits of a run's budget, or make or change that of an agent run; answers it.

        `budget`: a run that has one, or the id of a budget. What is not given stays; -1 takes a limit away.
        Raises `NotFound` for a run without a budget.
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
        """A budget, by its run or by "agent:" and the agent run. Raises `NotFound`."""
        return self._call(self._there().get_budget(budget))

    def list_budgets(self) -> list[BudgetView]:
        """Every budget, by id."""
        return self._call(self._there().list_budgets())

    def agent_runs(self, limit: int = 100) -> list[AgentRunView]:
        """Agent runs with their totals, the one that began last first."""
        return self._call(self._there().agent_runs(limit))

    def agent_run(self, agent_run_id: str) -> AgentRunView:
        """One agent run with its stages, oldest first. Raises `NotFound`."""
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
        since_ms: int = 0,
        until_ms: int = 0,
    ) -> list[OrderView]:
        """Orders of people and their programs that took effect, newest first.

        `who` and `about`, the object, are parts, in any case; `kind` of the object (run, job,
        worker, …) and `action` (run.cancel, worker.mode, …) are exact. The newest 2,000
        for each kind are kept.
        """
        return self._call(
            self._there().audit(
                limit,
                who=who,
                about=about,
                kind=kind,
                action=action,
                since_ms=since_ms,
                until_ms=until_ms,
            )
        )

    # --- access.py --------------------------------------------------------------------------------

    def trust(self) -> TrustView:
        """Authorities, people, tokens without their secrets, and machines that were shut out."""
        return self._call(self._there().trust())

    def list_authorities(self) -> list[AuthorityView]:
        """The cluster's authorities, the one that signs first, and how many certificates each has."""
        return self._call(self._there().list_authorities())

    def rotate_authority(self, *, keep_s: float = 86400, drop_old: bool = False) -> None:
        """Let a new authority sign. Machines and people get new certificates by themselves.

        The old one counts for `keep_s` at least, for programs that have it in a file, and as long as
        somebody needs it. `drop_old`: only until all that are connected have new certificates; also for
        a rotation that is under way, which is not begun again.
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
    ) -> str:
        """A token by which a `master`, `worker` or `admin` joins, `uses` times or (0) always.

        `namespaces` and `require_isolation` limit the jobs of the workers that join with it.
        """
        return self._call(
            self._there().create_join_token(
                role,
                uses=uses,
                valid_s=valid_s,
                namespaces=namespaces,
                require_isolation=require_isolation,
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
        """Add or update a user, and return a token that logs in once, as that user only.

        `role` and `namespaces` work as in `set_user`. It replaces the user's previous invitation.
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
        """A token for a program of `owner`, with the owner's role or a smaller one. Shown once.

        `may` narrows it to some pipelines and keys: "submit:etl-*", "submit:team=data", "keys:etl/*".
        `namespaces` narrows it to some of the owner's: "research", "prod=viewer".
        """
        return self._call(
            self._there().create_access_token(
                owner, role=role, valid_s=valid_s, about=about, may=may, namespaces=namespaces
            )
        )

    def revoke_token(self, token_id: str) -> None:
        """A token of either kind opens nothing any more."""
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
        """Add a person, or change what is given. Roles: viewer, submitter, operator, admin.

        `may` narrows a submitter as it does a token; () lifts that. `sso`: whether whom the provider of
        sign-ins calls so is this person. `namespaces`: where they have rights, as "research",
        "prod=viewer" or "*=viewer"; () is the default one alone.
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
        """End a user's dashboard sessions and password logins."""
        self._call(self._there().end_sessions(name))

    def revoke_logins(self, name: str) -> None:
        """End a user's certificates and sessions. Their role, password and access tokens stay."""
        self._call(self._there().revoke_logins(name))

    def list_owned(self, name: str) -> list[OwnedView]:
        """Return a user's schedules, triggers and live runs, and the tokens they hold or issued."""
        return self._call(self._there().list_owned(name))

    def hand_over(self, name: str, *, to: str = "", pause: bool = False) -> None:
        """Transfer the schedules, triggers and live runs of a current or removed user to another.

        `pause` pauses the schedules and triggers.
        """
        self._call(self._there().hand_over(name, to=to, pause=pause))

    def remove_user(
        self, name: str, *, to: str = "", pause: bool = False, keep_tokens: Sequence[str] = ()
    ) -> None:
        """Remove a user, and revoke the tokens that they hold or issued, except `keep_tokens` (ids).

        `to` and `pause` work as in `hand_over`. Without them, schedules and triggers keep firing.
        """
        self._call(self._there().remove_user(name, to=to, pause=pause, keep_tokens=keep_tokens))

    def bar(self, holder: str, *, lift: bool = False) -> None:
        """Shut a machine out at once, or let it in again. `holder`: worker/w-… or master/m-…"""
        self._call(self._there().bar(holder, lift=lift))

    # --- secrets.py -------------------------------------------------------------------------------

    def list_secrets(self) -> list[SecretView]:
        """By name: who may use each, who set it and when, who used it last."""
        return self._call(self._there().list_secrets())

    def set_secret(self, name: str, value: str, *, pipelines: Iterable[str] | None = None) -> None:
        """Add a secret, or give it another value. `pipelines`: patterns of names that may use it, such as
        "etl-*"; an empty list lets all of them, None leaves what there is. Raises `UserError`."""
        self._call(self._there().set_secret(name, value, pipelines=pipelines))

    def delete_secret(self, name: str) -> None:
        """Forget a secret. Jobs that name it fail before they start. Raises `NotFound`."""
        self._call(self._there().delete_secret(name))

    def rotate_secrets(self) -> int:
        """Encrypt every secret anew, by a new key; the old one is forgotten. Answers how many there are."""
        return self._call(self._there().rotate_secrets())

    # --- sign_in.py -------------------------------------------------------------------------------

    def who_am_i(self) -> Me:
        """Whom this client has proved to be, and what they may do."""
        return self._call(self._there().who_am_i())

    def sign_in(self) -> SignInView:
        """The provider by which people sign in, without its secret."""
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
        """Let people sign in by this provider and no other.

        `client_secret` None keeps the one there is, "" is none.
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
        """Let nobody sign in by a provider. Who has done so is signed out."""
        self._call(self._there().remove_sign_in())

    # --- channels.py ------------------------------------------------------------------------------

    def list_channels(self) -> list[ChannelView]:
        """By name: where each leads, what it is told, how it went last."""
        return self._call(self._there().list_channels())

    def set_channel(
        self,
        name: str,
        address: str = "",
        *,
        on: Mapping[str, int] | None = None,
        quiet: str | None = None,
        digest: str | None = None,
        timezone: str | None = None,
        urgent: Sequence[str] | None = None,
    ) -> None:
        """Add a channel, or change one. `on`: what it is told of the whole cluster, each kind after how
        many milliseconds: `{"failed": 0, "late": 1_800_000}`; None leaves that as it is, and a new channel
        hears of everything.

        `quiet="22:00-07:00"`: what comes then is told afterwards; `digest="15m"` or `"08:00"`: what came
        until then is one message. Both are times of `timezone`, and `""` for none. `urgent` kinds wait for
        neither. Raises `UserError`."""
        self._call(
            self._there().set_channel(
                name, address, on=on, quiet=quiet, digest=digest, timezone=timezone, urgent=urgent
            )
        )

    def delete_channel(self, name: str) -> None:
        """Forget a channel, with what it has not been told yet. Raises `NotFound`."""
        self._call(self._there().delete_channel(name))

    def test_channel(self, name: str, *, timeout_s: float = 30.0) -> NoticeView:
        """Send a message now; `answer` is what the other side said, `problem` why it did not take it.
        Raises `NotFound`, `TimedOut`."""
        return self._call(self._there().test_channel(name, timeout_s=timeout_s))

    def list_notices(self, channel: str = "", *, limit: int = 100) -> list[NoticeView]:
        """What people were told, or are to be, newest first."""
        return self._call(self._there().list_notices(channel, limit=limit))

    # --- backups.py -------------------------------------------------------------------------------

    def list_backup_plans(self) -> list[BackupPlanView]:
        """By place: when the next one is due, and how the last ones went."""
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
    ) -> None:
        """Have the cluster make backups in the folder or at the address `to`, `every_s` seconds or at the
        times of `cron`: the first at once. The newest `keep` stay, or all of them.

        `options` are the store's, as fsspec has them: `{"key": "${{ secrets.S3_KEY }}"}`. Raises
        `UserError`.
        """
        self._call(
            self._there().plan_backups(
                to, every_s=every_s, cron=cron, timezone=timezone, keep=keep, options=options
            )
        )

    def drop_backups(self, to: str) -> None:
        """Make none there any more; those that are there stay. Raises `NotFound`."""
        self._call(self._there().drop_backups(to))

    def check_keyring(self) -> KeyringStatus:
        """Return whether the masters can decrypt every secret, and whether backups include the keys."""
        return self._call(self._there().check_keyring())

    def set_recovery_key(self, public_key: str) -> None:
        """Include the key ring in backups, encrypted for this X25519 key (hex); "" stops that.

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
        """Let nothing new start in a run and its sub-runs, in all runs of a pipeline, or at all. What runs
        may end. Answers True; a new reason replaces the one before. Raises `NotFound`, `UserError`."""
        return self._call(
            self._there().pause(run, pipeline=pipeline, everything=everything, reason=reason)
        )

    def resume(
        self, run: object | None = None, *, pipeline: str = "", everything: bool = False
    ) -> bool:
        """Let it go on, unless another pause holds it. Answers whether it was paused. Raises `NotFound`,
        `UserError`."""
        return self._call(self._there().resume(run, pipeline=pipeline, everything=everything))

    def list_pauses(self) -> list[PauseView]:
        """What is paused, longest first."""
        return self._call(self._there().list_pauses())

    # --- notes.py ---------------------------------------------------------------------------------

    def add_note(self, run: object, text: str) -> int:
        """Write a note on a run, live or ended. Answers its number. Raises `NotFound`; an empty text, a
        text of more than 2,000 characters and a 51st note are refused."""
        return self._call(self._there().add_note(run, text))

    def list_notes(self, run: object) -> list[NoteView]:
        """The notes on a run, oldest first. Raises `NotFound`."""
        return self._call(self._there().list_notes(run))

    def remove_note(self, run: object, number: int) -> bool:
        """Remove a note. Answers whether it was there. Raises `NotFound` for the run."""
        return self._call(self._there().remove_note(run, number))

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

    # --- teams.py ---------------------------------------------------------------------------------

    def set_team(
        self, name: str, *, share: int | None = None, quota: Mapping[str, float] | str | None = None
    ) -> None:
        """Give the namespace `name` a share, and quotas such as `{"gpus": 8, "slots": 64}` in place of
        those it has. What is None stays as it is. Raises `UserError`."""
        self._call(self._there().set_team(name, share=share, quota=quota))

    def remove_team(self, name: str) -> bool:
        """Back to a share of 1 and no quota. Answers whether it had any of its own."""
        return self._call(self._there().remove_team(name))

    def list_teams(self) -> list[TeamView]:
        """Every namespace with its share and quotas, what it uses and waits for; at most a second old."""
        return self._call(self._there().list_teams())

    def list_limits(self) -> LimitsView:
        """The concurrency keys and rates in use in this namespace, with who holds and who waits."""
        return self._call(self._there().list_limits())

    # --- namespaces.py ----------------------------------------------------------------------------

    def list_namespaces(self) -> list[NamespaceView]:
        """Those in which the caller has rights, with what each holds."""
        return self._call(self._there().list_namespaces())

    def remove_namespace(self, name: str) -> None:
        """Forget an empty namespace and its audit. Raises `NotFound`, `Conflict` for one in use."""
        self._call(self._there().remove_namespace(name))

    # --- transport/session.py ---------------------------------------------------------------------

    @property
    def namespace(self) -> str:
        """Where this client works."""
        return self._there().namespace

    @property
    def is_safe(self) -> bool:
        """Whether the cluster knows who asks; in an open one names are claims."""
        return self._there().is_safe
