"""What the verbs that start runs share: checking, packing and uploading jobs. Also reading outputs."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import ExitStack, asynccontextmanager, suppress
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, cast

from msgspec.structs import replace

from titan.api.files import GetOutputs, OutputsView
from titan.api.jobs import GetOutput, GetResults, ResultView
from titan.api.pipeline_commands import run_command
from titan.api.runs import AddJobs, SubmitRun
from titan.api.submission import addition
from titan.common.concurrently import together
from titan.common.user_log import is_silenced
from titan.errors import Conflict, InvalidSpec, NotFound
from titan.ids import Digest, JobId, RunId, is_run_id, new_run_id
from titan.project.bundle import Bundle
from titan.sdk.artifacts import UPLOADS, ArtifactsApi
from titan.sdk.caller import (
    date_of,
    labels_of,
    owner,
)
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.idempotency import submit_once
from titan.sdk.jobs.copies import copies
from titan.sdk.jobs.job import TitanJob
from titan.sdk.jobs.packing import Packed, Project, pack
from titan.sdk.logs import LogsApi
from titan.sdk.payloads import blob_of, plain_value
from titan.sdk.results import Results
from titan.sdk.sending import start_run
from titan.spec import ancestry, conditions, graph, job_texts
from titan.spec.dates import Day
from titan.spec.file_names import to_text
from titan.spec.gates import gates_among, with_gates
from titan.spec.globs import needs_of
from titan.spec.model import JobSpec, PipelineSpec
from titan.spec.problems import Problems

if TYPE_CHECKING:
    from titan.pipeline_file.loader import LoadedPipeline
    from titan.sdk.async_client import AsyncClient
    from titan.sdk.graph.node import Node

_log = logging.getLogger(__name__)


class RunsApi(LogsApi, ArtifactsApi):
    """Runs of a client. Arguments named `run` take a run id or a handle."""

    @functools.cached_property
    def _results(self) -> Results:
        return Results(self._cluster)

    # --- submitting -----------------------------------------------------------------------------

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
        whole = None if project is None else project._replace(split=True)
        packed = await asyncio.to_thread(lambda: pack([job], project=whole))
        with ExitStack() as files:
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            packed = await self._sealed(packed)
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
            if items is None:
                command = replace(command, is_command=True)
                if await self._upload_or_start(packed, command):
                    return self._handle(command.run)
            else:
                await self._upload(packed)
        return await self._submit(command)

    async def _upload_or_start(self, packed: Packed, command: SubmitRun) -> bool:
        """Returns True if the run has started, because the cluster already had its small project."""
        is_one_blob = packed.bundle is not None and not (packed.bundle.parts or packed.archives)
        if not is_one_blob:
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
            packed = await self._sealed(packed)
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
                        hint=f"client.artifacts.upload_folder({name!r})",
                    )
                listed[position] = job.in_bundle(found.digest, entry)
        return listed

    async def _sealed(self, packed: Packed) -> Packed:
        """Return the jobs and their bundle with its private files sealed."""
        if packed.bundle is None or not packed.bundle.private:
            return packed
        bundle, local = await packed.bundle.sealed(self._seal), packed.bundle.digest
        specs = (
            replace(it, bundle=bundle.digest) if it.bundle == local else it for it in packed.specs
        )
        return packed._replace(specs=tuple(specs), bundle=bundle)

    async def _loaded(
        self, path: str | os.PathLike[str], *, open_world: bool = False
    ) -> LoadedPipeline:
        """Read a pipeline file, and seal the values of its `env_file`."""
        from titan.pipeline_file.loader import load_pipeline

        loaded = await asyncio.to_thread(load_pipeline, path, open_world=open_world)
        return await loaded.sealed(self._seal)

    async def _upload(self, packed: Packed) -> None:
        if packed.bundle is not None:
            await self._put_bundle(packed.bundle)
        for path in packed.archives.values():
            await self._put_file(path)

    @asynccontextmanager
    async def _bundled(self, loaded: LoadedPipeline) -> AsyncIterator[tuple[Digest, Digest]]:
        """The digests of a file's project and of its times; both are sent only if the block succeeds."""
        assert not loaded.variables, "the pipeline is not sealed"
        for note in () if is_silenced("pipeline_note") else loaded.notes:
            _log.warning("note: %s [pipeline_note]", note)
        bundle = await asyncio.to_thread(loaded.pack, split=True)
        if bundle is None:
            yield Digest(""), Digest("")
            await self._put_bundle(loaded.source.blob())
        else:
            with bundle:
                bundle = await bundle.sealed(self._seal)
                yield bundle.digest, await self._times_of(bundle)
                await together(self._put_bundle(bundle), self._put_bundle(loaded.source.blob()))

    async def _submit(
        self, command: SubmitRun, *, key: str | None = None, has_default_time: bool = False
    ) -> AsyncRunHandle:
        send = functools.partial(start_run, self._cluster)
        run = await submit_once(
            self._cluster, command, key=key, send=send, has_default_time=has_default_time
        )
        return self._handle(run)

    def _handle(self, run: str, nodes: Iterable[Node[Any]] = ()) -> AsyncRunHandle:
        client = cast("AsyncClient", self)  # the one client there is has all its parts
        return AsyncRunHandle(client, run, nodes)

    async def _stored_output(self, job_id: object, run: object | None) -> Any:
        """Like `jobs.output`, but leaves a function's result encoded unless it is JSON."""
        query = GetOutput(job=str(job_id), run="" if run is None else str(run))
        data = await self._read(query, bytes | None)  # type: ignore[arg-type]
        digest = blob_of(data or b"")
        if data is None or (not digest and b'{"$blob":' in data):  # It may be a large fan-out.
            view = await self.get_job(query.job, query.run or None)
            (result,) = await self._cluster.result_page(view.run, [view.id], stale=False)
            if result.instances:
                return plain_value(bytes(await self._results.content(view.run, result)))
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
        if data.startswith((b"[", b"{", b"\xc1m")):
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
        text = str(target)
        if is_run_id(text):
            await self._cluster.operations.cancel(text, reason=reason, clean_up=clean_up)
            return
        found = await self.get_job(text, run)
        await self._cluster.operations.cancel(found.run, found.id, reason=reason, clean_up=clean_up)


def _as_bytes(item: object) -> bytes:
    return item if isinstance(item, bytes) else os.fsencode(str(item))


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
