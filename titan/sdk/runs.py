"""What the verbs that start runs share: checking, packing and uploading jobs."""

from __future__ import annotations

import asyncio
import functools
import logging
import os
from collections.abc import AsyncIterator, Iterable, Mapping
from contextlib import ExitStack, asynccontextmanager
from types import MappingProxyType
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from titan.api.mutations import Add
from titan.api.operations.arguments import date_of
from titan.api.pipeline_commands import run_command
from titan.api.runs import AddJobs, SubmitRun
from titan.api.submission import addition
from titan.common.concurrently import together
from titan.common.user_log import is_silenced
from titan.errors import Conflict, InvalidSpec, NotFound
from titan.ids import Digest, JobId, RunId, new_run_id
from titan.project.bundle import Bundle
from titan.sdk.artifacts import UPLOADS
from titan.sdk.caller import labels_of, owner
from titan.sdk.idempotency import submit_once
from titan.sdk.jobs.copies import copies
from titan.sdk.jobs.job import TitanJob
from titan.sdk.jobs.packing import Packed, Project, pack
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
    from titan.sdk.session import Session

_log = logging.getLogger(__name__)


class Submitter:
    """Prepares and starts the runs of a session."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def submit_copies(
        self,
        job: TitanJob,
        items: Iterable[tuple[object, object]] | None,
        *,
        labels: Mapping[str, str] | None,
        project: Project | None,
        streams: Mapping[str, Any] = MappingProxyType({}),
        date: Day | None = None,
    ) -> RunId:
        """One run of the job, or of a copy for each item. `streams`: fields of `JobSpec` about them."""
        tags = labels_of(labels)
        whole = None if project is None else project._replace(split=True)
        packed = await asyncio.to_thread(lambda: pack([job], project=whole))
        with ExitStack() as files:
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            packed = await self.sealed(packed)
            specs = tuple(replace(one, **streams) for one in packed.specs)
            if items is not None:
                texts = ((str(name), _as_bytes(item)) for name, item in items)
                specs = await asyncio.to_thread(lambda: tuple(copies(specs[0], texts)))
            spec = PipelineSpec(name=job.id, jobs=checked(job.id, specs), labels=tags)
            command = run_command(
                spec,
                run=new_run_id(),
                bundle=digest_of(packed.bundle),
                bundle_times=await self._session.blobs.times_of(packed.bundle),
                owner=owner(),
                date=date_of(date),
            )
            if items is None:
                command = replace(command, is_command=True)
                if await self._upload_or_start(packed, command):
                    return command.run
            else:
                await self.upload(packed)
        return await self.submit(command)

    async def _upload_or_start(self, packed: Packed, command: SubmitRun) -> bool:
        """Returns True if the run has started, because the cluster already had its small project."""
        is_one_blob = packed.bundle is not None and not (packed.bundle.parts or packed.archives)
        if not is_one_blob:
            await self.upload(packed)
            return False
        needs = tuple(filter(None, (command.bundle, command.bundle_times)))
        uploading = asyncio.create_task(self.upload(packed), name="upload the project")
        try:
            try:
                await start_run(self._session, command, needs=needs)
            except Conflict as error:
                if error.reason != "unknown_blob":
                    raise
                await uploading
                return False
            return True
        finally:
            uploading.cancel()
            await asyncio.gather(uploading, return_exceptions=True)

    async def addition(
        self, run: object, jobs: Iterable[TitanJob], *, detached: bool = False
    ) -> AddJobs:
        """The command that adds jobs whose files are there. Raises `InvalidSpec`, `LimitExceeded`."""
        specs = await self.prepare(run, jobs)
        names = [spec.id for spec in specs] if detached else []
        return addition(RunId(str(run)), specs, by=owner(), detached=names)

    async def prepare(self, run: object, jobs: Iterable[TitanJob]) -> tuple[JobSpec, ...]:
        """Jobs that are to join the run, checked as far as one can without it; their files are there."""
        listed = await self.with_uploads(jobs)
        packed = await asyncio.to_thread(lambda: pack(listed, per_job=True))
        with ExitStack() as files:
            if packed.bundle is not None:
                files.enter_context(packed.bundle)
            packed = await self.sealed(packed)
            specs = checked(str(run), packed.specs, open_world=True)
            await self.upload(packed)
        return specs

    async def with_uploads(self, jobs: Iterable[TitanJob]) -> list[TitanJob]:
        """The jobs; those that name an uploaded folder have its digest. Raises `NotFound`."""
        listed = list(jobs)
        for position, job in enumerate(listed):
            if job.uploaded is not None:
                name, entry = job.uploaded
                found = await self._session.artifacts.find(f"{UPLOADS}{to_text(name)}")
                if found is None:
                    raise NotFound(
                        f"job {job.id!r}: no folder was uploaded as {name!r}",
                        hint=f"client.artifacts.upload_folder({name!r})",
                    )
                listed[position] = job.in_bundle(found.digest, entry)
        return listed

    async def sealed(self, packed: Packed) -> Packed:
        """Return the jobs and their bundle with its private files sealed."""
        if packed.bundle is None or not packed.bundle.private:
            return packed
        bundle, local = await packed.bundle.sealed(self._session.blobs.seal), packed.bundle.digest
        specs = (
            replace(it, bundle=bundle.digest) if it.bundle == local else it for it in packed.specs
        )
        return packed._replace(specs=tuple(specs), bundle=bundle)

    async def load(
        self, path: str | os.PathLike[str], *, open_world: bool = False
    ) -> LoadedPipeline:
        """Read a pipeline file, and seal the values of its `env_file`."""
        from titan.pipeline_file.loader import load_pipeline

        loaded = await asyncio.to_thread(load_pipeline, path, open_world=open_world)
        return await loaded.sealed(self._session.blobs.seal)

    async def upload(self, packed: Packed) -> None:
        if packed.bundle is not None:
            await self._session.blobs.put_bundle(packed.bundle)
        for path in packed.archives.values():
            await self._session.blobs.put_file(path)

    @asynccontextmanager
    async def bundled(self, loaded: LoadedPipeline) -> AsyncIterator[tuple[Digest, Digest]]:
        """The digests of a file's project and of its times; both are sent only if the block succeeds."""
        assert not loaded.variables, "the pipeline is not sealed"
        for note in () if is_silenced("pipeline_note") else loaded.notes:
            _log.warning("note: %s [pipeline_note]", note)
        bundle = await asyncio.to_thread(loaded.pack, split=True)
        if bundle is None:
            yield Digest(""), Digest("")
            await self._session.blobs.put_bundle(loaded.source.blob())
        else:
            with bundle:
                bundle = await bundle.sealed(self._session.blobs.seal)
                yield bundle.digest, await self._session.blobs.times_of(bundle)
                await together(
                    self._session.blobs.put_bundle(bundle),
                    self._session.blobs.put_bundle(loaded.source.blob()),
                )

    async def submit(
        self, command: SubmitRun, *, key: str | None = None, has_default_time: bool = False
    ) -> RunId:
        send = functools.partial(start_run, self._session)
        return await submit_once(
            self._session, command, key=key, send=send, has_default_time=has_default_time
        )

    async def yaml_edit(self, path: str | os.PathLike[str]) -> Add:
        """The edit that adds the jobs of a file; the cluster has their files by then."""

        loaded = await self.load(path, open_world=True)
        async with self.bundled(loaded) as (bundle, times):
            jobs = tuple(_in_bundle(job, bundle, times) for job in loaded.spec.jobs)
        return Add(jobs=jobs)


def _in_bundle(job: JobSpec, digest: Digest, times: Digest) -> JobSpec:
    """The job with its own files, not those of the run that it joins."""
    return job if job.bundle else replace(job, bundle=digest, bundle_times=times)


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
