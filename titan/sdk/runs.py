"""Submitting runs of jobs, scripts and pipeline files; cancelling and retrying them."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
import time
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from pathlib import Path
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Final, Literal, cast

from msgspec.structs import replace

from titan.api.files import GetOutputs, OutputsView
from titan.api.jobs import GetOutput, GetResults, ResultView
from titan.api.pipeline_commands import run_command
from titan.api.runs import AddJobs, SubmitRun
from titan.api.submission import addition
from titan.common.concurrently import together
from titan.common.user_log import is_silenced, warn_caller
from titan.errors import Conflict, InvalidSpec, NotFound, UserError
from titan.ids import Digest, JobId, RunId, is_run_id, new_run_id
from titan.project.bundle import Bundle
from titan.sdk.artifacts import UPLOADS, ArtifactsApi
from titan.sdk.budgets import Budget
from titan.sdk.caller import (
    budget_of,
    concurrency_of,
    date_of,
    description_of,
    labels_of,
    notify_of,
    owner,
)
from titan.sdk.gates import GatesApi
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.idempotency import submit_once
from titan.sdk.jobs.copies import copies
from titan.sdk.jobs.job import TitanJob
from titan.sdk.jobs.packing import Packed, Project, pack
from titan.sdk.logs import LogsApi
from titan.sdk.payloads import blob_of, plain_value
from titan.sdk.repeated_steps import announce, count_steps
from titan.sdk.results import Results
from titan.sdk.sending import start_run
from titan.sdk.signals import SignalsApi
from titan.spec import ancestry, conditions, graph, job_texts
from titan.spec.call_marks import PICKLED
from titan.spec.dates import Day, Parameter, as_texts
from titan.spec.durations import Duration, seconds_of
from titan.spec.file_names import to_text
from titan.spec.gates import gates_among, with_gates
from titan.spec.globs import needs_of
from titan.spec.model import SCHEDULED_TIME, JobSpec, PipelineSpec
from titan.spec.problems import Problems
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.pipeline_file.loader import LoadedPipeline
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.graph.node import Node

_QUICK_JOBS_MAX: Final = 32
_log = logging.getLogger(__name__)


class RunsApi(LogsApi, ArtifactsApi, SignalsApi, GatesApi):
    """Runs of a client. Arguments named `run` take a run id or a handle."""

    @functools.cached_property
    def _results(self) -> Results:
        return Results(self._cluster)

    # --- submitting -----------------------------------------------------------------------------

    async def submit_dag(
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
    ) -> AsyncRunHandle:
        """Submits `jobs` as a new run, uploads their files, and returns the run's handle.

            await client.runs.submit("hello", [TitanJob("greet", command="echo hello")])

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
        limit, tags, rules = budget_of(budget), labels_of(labels), notify_of(notify)
        listed = await self._with_uploads(jobs)
        with ExitStack() as files:
            whole = (
                None
                if project is None or project is False
                else await self._splittable(Project(Path(project)))
            )
            if _is_quick(listed) and whole is None:
                packed = pack(listed)
            else:
                packed = await asyncio.to_thread(pack, listed, project=whole)
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            spec = PipelineSpec(
                name=name,
                jobs=checked(name, packed.specs),
                parameters=as_texts(parameters),
                budget=limit,
                labels=tags,
                notify=rules,
                description=description_of(description),
                concurrency=concurrency_of(concurrency),
            )
            command = run_command(
                spec,
                run=new_run_id(),
                bundle=digest_of(packed.bundle),
                bundle_times=await self._times_of(packed.bundle),
                agent_run_id=agent_run_id or "",
                no_cache=no_cache,
                owner=owner(),
                date=date_of(date),
            )
            await self._upload(packed)
        return await self._submit(command, key=idempotency_key)

    async def submit_job(
        self,
        job: TitanJob,
        *,
        labels: Mapping[str, str] | None = None,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits one job as a run of the same name and returns the run's handle.

        `labels`, `idempotency_key` and `date` are as in `runs.submit`.
        """
        return await self.submit_dag(
            job.id, [job], labels=labels, idempotency_key=idempotency_key, date=date
        )

    async def submit_each(
        self,
        job: TitanJob,
        items: Iterable[object] | Mapping[object, object],
        *,
        labels: Mapping[str, str] | None = None,
        project: str | os.PathLike[str] | Literal[False] | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits a job array, with one copy of `job` per item, and returns the run's handle.

        The item replaces `{}` in the command, arguments or environment; without `{}`, it is the last
        argument. In a bash command, `{}` becomes one quoted argument. The copies are named `ID.1`,
        `ID.2`, …, or `ID.KEY` for a mapping. Arrays of 100,000 items are supported.
        """
        items = [items] if isinstance(items, str | bytes) else items
        named = items.items() if isinstance(items, Mapping) else enumerate(items, start=1)
        whole = None if project is None or project is False else Project(Path(project))
        return await self._submit_copies(job, named, labels=labels, project=whole, date=date)

    async def _submit_copies(
        self,
        job: TitanJob,
        items: Iterable[tuple[object, object]] | None,
        *,
        labels: Mapping[str, str] | None,
        project: Project | None,
        streams: Mapping[str, Any] = MappingProxyType({}),
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """One run of the job, or of a copy for each item. `streams`: fields of `JobSpec` about them."""
        tags = labels_of(labels)
        whole = None if project is None else await self._splittable(project)
        packed = await asyncio.to_thread(lambda: pack([job], project=whole))
        with ExitStack() as files:
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            specs = tuple(replace(one, **streams) for one in packed.specs)
            if items is not None:
                texts = ((str(name), _as_bytes(item)) for name, item in items)
                specs = await asyncio.to_thread(lambda: tuple(copies(specs[0], texts)))
            spec = PipelineSpec(name=job.id, jobs=checked(job.id, specs), labels=tags)
            command = run_command(
                spec,
                run=new_run_id(),
                bundle=digest_of(packed.bundle),
                bundle_times=await self._times_of(packed.bundle),
                owner=owner(),
                date=date_of(date),
            )
            if items is None and await self._transport.cluster_version() >= Since.COMMAND_RUNS:
                command = replace(command, is_command=True)
                if await self._upload_or_start(packed, command):
                    return self._handle(command.run)
            else:
                await self._upload(packed)
        return await self._submit(command)

    async def _upload_or_start(self, packed: Packed, command: SubmitRun) -> bool:
        """Returns True if the run has started, because the cluster already had its small project."""
        is_one_blob = packed.bundle is not None and not (packed.bundle.parts or packed.archives)
        if not is_one_blob or self._transport.known_version < Since.NEEDED_BLOBS:
            await self._upload(packed)
            return False
        needs = tuple(filter(None, (command.bundle, command.bundle_times)))
        uploading = asyncio.create_task(self._upload(packed), name="upload the project")
        try:
            try:
                await start_run(self._cluster, command, needs=needs)
            except Conflict as error:
                if error.reason != "unknown_blob":
                    raise
                await uploading
                return False
            return True
        finally:
            uploading.cancel()
            await asyncio.gather(uploading, return_exceptions=True)

    async def submit_yaml(
        self,
        path: str | os.PathLike[str],
        agent_run_id: str | None = None,
        wait: bool = False,
        poll_interval: float = 2,  # ignored, because the master pushes updates
        timeout: Duration = 300,
        *,
        parameters: Mapping[str, Parameter] | None = None,
        budget: Budget | None = None,
        labels: Mapping[str, str] | None = None,
        no_cache: bool = False,
        idempotency_key: str | None = None,
        date: Day | None = None,
    ) -> AsyncRunHandle:
        """Submits a pipeline YAML file and returns the run's handle.

            await client.runs.submit_yaml("etl.yaml", parameters={"region": "eu"}, wait=True)

        `wait` blocks until the run finishes. `labels` override those in the file. `no_cache` runs
        jobs even if their results are cached. `idempotency_key` and `date` are as in `submit_dag`.

        Raises `InvalidSpec` with all validation errors, or `TimedOut` after waiting `timeout`
        seconds; the run continues.
        """
        timeout = seconds_of(timeout)
        from titan.pipeline_file.loader import load_pipeline

        limit, tags = budget_of(budget), labels_of(labels)
        loaded = await asyncio.to_thread(load_pipeline, path)
        now_ms = time.time_ns() // 1_000_000
        async with self._bundled(loaded) as (bundle, times):
            command = run_command(
                loaded.spec,
                run=new_run_id(),
                bundle=bundle,
                source_file=loaded.source.digest,
                now_ms=now_ms,
                date=date_of(date),
                bundle_times=times,
                parameters=parameters,
                budget=limit,
                labels=tags,
                agent_run_id=agent_run_id or "",
                no_cache=no_cache,
                owner=owner(),
            )
        has_default_time = command.parameters.get(SCHEDULED_TIME) == now_ms
        handle = await self._submit(command, key=idempotency_key, has_default_time=has_default_time)
        if wait:
            await handle.wait(timeout)
        elif timeout != 300:
            warn_caller(
                "unused_setting", "timeout limits only the waiting of wait=True, not the run"
            )
        return handle

    async def deploy_script(
        self, path: str | os.PathLike[str], args: str | list[object] | None = None
    ) -> AsyncRunHandle:
        """Runs a script as a job named after the file and returns the run's handle."""
        name = "".join(c if c.isalnum() and c.isascii() else "-" for c in Path(path).stem)
        return await self.submit_job(TitanJob(name[:128] or "script", path, args=args))

    async def add_jobs(self, run: object, jobs: Iterable[TitanJob]) -> None:
        """Atomically adds jobs to an active run. Their parents may be new, running or finished."""
        await self._write(await self._addition(run, jobs))

    async def _addition(
        self, run: object, jobs: Iterable[TitanJob], *, detached: bool = False
    ) -> AddJobs:
        """The command that adds jobs whose files are there. Raises `InvalidSpec`, `LimitExceeded`."""
        specs = await self._prepare(run, jobs)
        names = [spec.id for spec in specs] if detached else []
        return addition(RunId(str(run)), specs, by=owner(), detached=names)

    async def _prepare(self, run: object, jobs: Iterable[TitanJob]) -> tuple[JobSpec, ...]:
        """Jobs that are to join the run, checked as far as one can without it; their files are there."""
        listed = await self._with_uploads(jobs)
        packed = await asyncio.to_thread(lambda: pack(listed, per_job=True))
        with ExitStack() as files:
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            specs = checked(str(run), packed.specs, open_world=True)
            await self._upload(packed)
        return specs

    async def _with_uploads(self, jobs: Iterable[TitanJob]) -> list[TitanJob]:
        """The jobs; those that name an uploaded folder have its digest. Raises `NotFound`."""
        listed = list(jobs)
        for position, job in enumerate(listed):
            if job.uploaded is not None:
                name, entry = job.uploaded
                found = await self._artifact(f"{UPLOADS}{to_text(name)}")
                if found is None:
                    raise NotFound(
                        f"job {job.id!r}: no folder was uploaded as {name!r}",
                        hint=f"client.upload_project_folder({name!r})",
                    )
                listed[position] = job.in_bundle(found.digest, entry)
        return listed

    async def _splittable(self, project: Project) -> Project:
        """The project, to be packed in the format that the cluster supports."""
        return project._replace(split=await self._splits_projects())

    async def _upload(self, packed: Packed) -> None:
        if packed.bundle is not None:
            await self._put_bundle(packed.bundle)
        for path in packed.archives.values():
            await self._put_file(path)

    @asynccontextmanager
    async def _bundled(self, loaded: LoadedPipeline) -> AsyncIterator[tuple[Digest, Digest]]:
        """The digests of a file's project and of its times; both are sent only if the block succeeds."""
        for note in () if is_silenced("pipeline_note") else loaded.notes:
            _log.warning("note: %s [pipeline_note]", note)
        split = loaded.project_dir is not None and await self._splits_projects()
        bundle = await asyncio.to_thread(loaded.pack, split=split)
        if bundle is None:
            yield Digest(""), Digest("")
            await self._put_bundle(loaded.source.blob())
        else:
            with bundle:
                yield bundle.digest, await self._times_of(bundle)
                await together(self._put_bundle(bundle), self._put_bundle(loaded.source.blob()))

    async def _submit(
        self, command: SubmitRun, *, key: str | None = None, has_default_time: bool = False
    ) -> AsyncRunHandle:
        if command.no_cache:  # older masters would ignore it
            await self._refuse_old_masters(Since.INPUT_IDENTITY)
        send = functools.partial(start_run, self._cluster)
        run = await submit_once(
            self._cluster, command, key=key, send=send, has_default_time=has_default_time
        )
        return self._handle(run)

    def _handle(self, run: str, nodes: Iterable[Node[Any]] = ()) -> AsyncRunHandle:
        client = cast("AsyncClient", self)  # the one client there is has all its parts
        return AsyncRunHandle(client, run, nodes)

    async def get_output(self, job_id: object, run: object | None = None) -> Any:
        """Returns a job's output, or None if it has none.

        For a running job, returns the output set so far. Output that is not JSON is returned as text
        or bytes. Large outputs are downloaded. A function's result is decoded, and unpickled as in
        `future`.
        """
        from titan.calls.plain_outputs import is_encoded
        from titan.calls.values import decode_result

        value = await self._stored_output(job_id, run)
        if not isinstance(value, bytes) or not is_encoded(value):
            return value
        if not value.startswith(PICKLED):
            return decode_result(bytearray(value))
        job = await self.get_job(str(job_id), run)
        if run is None:  # The bytes and the author must be those of one run.
            return await self.get_output(job.id, job.run)
        return await self._results.unpickled(value, run=job.run, job=job.id)

    async def _stored_output(self, job_id: object, run: object | None) -> Any:
        """Return the same, but leave a function's result encoded unless it is JSON."""
        query = GetOutput(job=str(job_id), run="" if run is None else str(run))
        data = await self._read(query, bytes | None)  # type: ignore[arg-type]
        digest = blob_of(data or b"")
        if digest:
            try:
                data = await self._fetched(digest)
            except NotFound:
                view = await self.get_job(query.job, query.run or None)
                outputs = await self._read(GetOutputs(run=view.run, job=view.id), list[OutputsView])
                manifests = [one.manifest for one in outputs if not one.expired]
                if any(one.transient or one.held_output for one in manifests):
                    (result,) = await self._cluster.result_page(view.run, [view.id], stale=False)
                    data = bytes(await self._results.content(view.run, result))
                    return await self._plain_output(query, data)
                if any(one.expired for one in outputs):
                    why = (
                        f"the output of job {view.id} has expired with the files of run {view.run}"
                    )
                    raise NotFound(why) from None
                raise
        return None if data is None else await self._plain_output(query, data)

    async def _plain_output(self, query: GetOutput, data: bytes) -> Any:
        if data.startswith((b"[", b"{", b"\xc1m")) and await self._has_version(Since.VALUE_NOTES):
            data = await self._plain_result(query, data)
        return plain_value(data)

    async def _plain_result(self, query: GetOutput, data: bytes) -> bytes:
        """The output without notes. Warns if it is a function's result of which a part was lost."""
        from titan.calls.arrival import warn_of_losses
        from titan.calls.values import without_notes

        with suppress(NotFound):  # forgotten meanwhile
            run = RunId(query.run or (await self.get_job(query.job, None)).run)
            asked = GetResults(run=run, jobs=(JobId(query.job),))
            for view in await self._read(asked, list[ResultView]):
                warn_of_losses(data, view.notes, where=f"the result of {view.id}")
        return without_notes(data)

    # --- changing -------------------------------------------------------------------------------

    async def cancel(
        self, target: object, run: object | None = None, *, reason: str = "", clean_up: bool = False
    ) -> None:
        """Cancels a run (by id or handle), or a job and its descendants. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.
        """
        if clean_up:  # An older master would ignore it.
            await self._need_version(Since.CLEANUPS, what="cleaning up")
        text = str(target)
        if is_run_id(text):
            await self._cluster.operations.cancel(text, reason=reason, clean_up=clean_up)
            return
        found = await self.get_job(text, run)
        await self._cluster.operations.cancel(found.run, found.id, reason=reason, clean_up=clean_up)

    async def _cancel_job(
        self, job_id: object, run: object | None = None, *, reason: str = "", clean_up: bool = False
    ) -> None:
        """Cancels a job and its descendants. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.
        """
        if is_run_id(str(job_id)):
            raise UserError(
                "missing job argument", hint="to cancel a whole run: client.runs.cancel"
            )
        await self.cancel(job_id, run, reason=reason, clean_up=clean_up)

    async def _cancel_run(self, run: object, *, reason: str = "", clean_up: bool = False) -> None:
        """Cancels a run. Raises `NotFound`.

        `clean_up` wakes suspended tasks once more, so that their compensations run.
        """
        if clean_up:  # An older master would ignore it.
            await self._need_version(Since.CLEANUPS, what="cleaning up")
        await self._cluster.operations.cancel(str(run), reason=reason, clean_up=clean_up)

    async def retry(self, job_id: str, run: object | None = None, *, reason: str = "") -> None:
        """Reruns a finished job and the descendants that ended because of it."""
        found = await self.get_job(job_id, run)
        announce(await count_steps(self._cluster, found.run, retry=found.id))
        await self._cluster.operations.retry(found.run, found.id, reason=reason)


def _as_bytes(item: object) -> bytes:
    return item if isinstance(item, bytes) else os.fsencode(str(item))


def _is_quick(listed: list[TitanJob]) -> bool:
    """Whether packing the jobs takes less than going to a thread: few, and without files."""
    if len(listed) > _QUICK_JOBS_MAX:
        return False
    return all(job.source is None and job.script_content is None for job in listed)


def checked(
    name: str, specs: tuple[JobSpec, ...], *, open_world: bool = False
) -> tuple[JobSpec, ...]:
    """The jobs as they travel: each gate is a job of its own. Raises `InvalidSpec` for a graph that
    cannot run."""
    problems = Problems(name)
    if not specs:
        raise InvalidSpec(problems=(f"{name}: has no jobs",))
    if names := graph.names_with_prefix(spec.id for spec in specs):
        specs = tuple(
            replace(spec, depends_on=tuple(JobId(names.get(one, one)) for one in spec.depends_on))
            for spec in specs
        )
    vertices = [
        graph.Vertex(
            spec.id,
            spec.depends_on,
            spec.artifacts_in and needs_of(spec.artifacts_in),
            spec.uses,
            spec.type == "service" and spec.listens,
        )
        for spec in specs
    ]
    gates = gates_among(specs)
    vertices += [graph.Vertex(gate, (job,)) for gate, job in gates]
    graph.check(vertices, problems=problems, open_world=open_world)
    has_expressions = any(
        one.expressions or one.when or one.foreach or one.foreach_of or one.parameters
        for one in specs
    )
    askers = [
        ancestry.Asker(
            spec.id,
            spec.depends_on,
            spec.when,
            spec.foreach,
            spec.parameters if spec.type == "pipeline" else {},
            tuple(job_texts.of_spec(spec)),
            spec.foreach_of,
            conditions.is_foreach(spec),
        )
        for spec in (specs if has_expressions else ())
    ]
    for fault in ancestry.find_faults(askers, gates=gates, open_world=open_world):
        problems.add(fault.message, field=f"job {specs[fault.job].id!r}.{fault.field}")
    problems.raise_if_any()
    return with_gates(specs) if gates else specs


def digest_of(bundle: Bundle | None) -> Digest:
    """What names the files of a run; "" when it has none."""
    return Digest("") if bundle is None else bundle.digest
