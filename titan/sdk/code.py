"""Fix and continue: new code for a run, and runs of single jobs on an earlier run's results."""

from __future__ import annotations

import asyncio
import os
import tempfile
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from titan.api.code import CodeView, GetCode
from titan.api.mutations import UseCode
from titan.api.operations.arguments import date_of
from titan.api.pipeline_commands import run_command
from titan.common.user_log import warn
from titan.errors import Conflict, InvalidSpec, NotFound, UserError
from titan.ids import Digest, RunId, new_run_id
from titan.pipeline_file.source_file import SourceFile
from titan.project.bundle import Bundle
from titan.project.layout import is_no_project
from titan.sdk.caller import labels_of, owner
from titan.sdk.stored_project import StoredProject
from titan.spec import partial
from titan.spec.dates import Parameter
from titan.spec.model import SCHEDULED_TIME, JobSpec, PipelineSpec, is_outdated

if TYPE_CHECKING:
    from titan.sdk.session import Session


class RunCode:
    """The code of runs."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def submit_only(
        self,
        path: str | os.PathLike[str],
        names: Sequence[str],
        inputs_from: str,
        parameters: Mapping[str, Parameter] | None,
        labels: Mapping[str, str] | None,
        *,
        interactive: bool = False,
        date: str | None = None,
    ) -> RunId:
        earlier = RunId(inputs_from)
        loaded = await self._session.submitter.load(path)
        spec = partial.only(loaded.spec, names, inputs_from=earlier)
        if interactive:
            spec = partial.with_terminal(spec, names[0])
        known = (await self._code(earlier)).parameters if earlier else {}
        source = await self._session.run(earlier) if earlier else None
        if source is not None and source.date:
            if date_of(date) not in ("", source.date):
                raise UserError(f"the inputs of run {earlier} are for {source.date}, not {date}")
            date = source.date
        await self._check_results(spec, earlier)
        kept = {name: one for name, one in known.items() if name in spec.inputs and one is not None}
        async with self._session.submitter.bundled(loaded) as (bundle, times):
            command = run_command(
                spec,
                run=new_run_id(),
                bundle=bundle,
                bundle_times=times,
                source_file=loaded.source.digest,
                parameters={**kept, **(parameters or {})},
                labels=labels_of(labels),
                no_cache=True,
                date=date_of(date),
                interval=source.interval if source else None,
                owner=owner(),
            )
        if SCHEDULED_TIME in known:
            command.parameters.setdefault(SCHEDULED_TIME, known[SCHEDULED_TIME])
        return await self._session.submitter.submit(command)

    async def _check_results(self, spec: PipelineSpec, earlier: RunId) -> None:
        """Raise before a run is started whose jobs could only be skipped."""
        reused = {job.id for job in spec.jobs if job.result_from}
        views = {one.id: one for one in await self._session.jobs(earlier)} if reused else {}
        strict = (job for job in spec.jobs if job.trigger == "all_success")
        needed = {name for job in strict for name in job.depends_on}
        for job in spec.jobs:
            if job.id not in reused:
                continue
            if job.id not in views:
                raise NotFound(f"run {earlier} has no job '{job.id}'", hint=f"add --only {job.id}")
            view = views[job.id]
            if view.state != "COMPLETED" and (job.id in needed or not view.ended_ms):
                raise Conflict(
                    f"job '{job.id}' is {view.state} in run {earlier}, so it has no result",
                    hint=f"add --only {job.id}, or take the inputs from another run",
                    reason="not_ready",
                )

    async def _code(self, run: object, *, with_jobs: bool = False) -> CodeView:
        return await self._session.read(GetCode(run=RunId(str(run)), with_jobs=with_jobs), CodeView)

    async def _source(self, code: CodeView) -> SourceFile:
        return msgspec.msgpack.decode(
            await self._session.blobs.load(code.source_file), type=SourceFile
        )

    @asynccontextmanager
    async def _stored_project(self, bundle: Digest) -> AsyncIterator[StoredProject]:
        with tempfile.TemporaryDirectory(prefix="titan-code-") as folder:
            archive = Path(folder, "bundle")
            await self._session.blobs.get_bundle(bundle, archive)
            yield await asyncio.to_thread(StoredProject.read, archive, scratch=Path(folder))

    async def local_changes(self, run: object, folder: Path) -> list[str]:
        """The run's files that differ in the folder; none if that is not the run's project."""
        code = await self._code(run)
        source = await self._source(code) if code.source_file else None
        if source is not None and not (folder / source.name).is_file():
            return []
        changed: list[str] = []
        if code.bundle:
            async with self._stored_project(code.bundle) as stored:
                if await asyncio.to_thread(stored.is_in, folder):
                    changed = await asyncio.to_thread(stored.differences, folder)
        if source is not None and source.name not in changed:
            from titan.pipeline_file.loader import load_pipeline

            try:
                local = (await asyncio.to_thread(load_pipeline, folder / source.name)).source.text
            except InvalidSpec:
                local = ""
            changed += [source.name] if local != source.text else []
        return changed

    async def use(
        self,
        run: object,
        path: str | os.PathLike[str],
        *,
        is_one_of_many: bool = False,
    ) -> UseCode:
        """Upload the folder or file, and return the edit that makes it the run's code."""
        code, place = await self._code(run, with_jobs=True), Path(path)
        await asyncio.to_thread(place.stat)
        if code.source_file:
            edit = await self._from_pipeline(run, code, place)
        elif code.bundle:
            async with self._stored_project(code.bundle) as stored:
                edit = await self._from_folder(code, stored, place)
        else:
            raise UserError(f"run {run} has no uploaded code to replace")
        if (edit.bundle, edit.source_file) == (
            code.bundle,
            code.source_file,
        ) and not is_one_of_many:
            warn("old_code", f"the code in {place} is what the run already has", once=False)
        for job, where in code.unaffected.items():
            warn("old_code", f"job '{job}' does not get the new code: {where}", once=False)
        staying = [job for job in code.in_progress if (await self._session.job(job, run)).live]
        if staying and not is_one_of_many:
            warn(
                "old_code",
                f"jobs in progress keep their code: {', '.join(staying)}",
                once=False,
            )
        return edit

    async def _from_pipeline(self, run: object, code: CodeView, place: Path) -> UseCode:
        from titan.pipeline_file.functions import function_in

        if await asyncio.to_thread(place.is_dir):
            place /= (await self._source(code)).name
            if not await asyncio.to_thread((function_in(place) or (place,))[0].exists):
                raise UserError(
                    f"the run was submitted as {place.name}, which is not in {place.parent.absolute()}",
                    hint="name the pipeline file or its folder",
                )
        loaded = await self._session.submitter.load(place)
        is_partial = partial.LABEL in (await self._session.run(str(run))).labels
        jobs = _changed_jobs(code.jobs, loaded.spec, is_partial=is_partial)
        added = {
            name: one for name, one in loaded.spec.inputs.items() if name not in code.parameters
        }
        if required := next((name for name, one in added.items() if one.required), ""):
            raise UserError(f"the run has no parameter '{required}'", hint="give it a default")
        if loaded.source.digest != code.source_file:
            _note_unused_defaults(loaded.spec, code.parameters)
        async with self._session.submitter.bundled(loaded) as (bundle, times):
            return UseCode(
                bundle=bundle,
                bundle_times=times,
                source_file=loaded.source.digest,
                jobs=jobs,
                parameters={name: one.default for name, one in added.items()},
            )

    async def _from_folder(self, code: CodeView, stored: StoredProject, place: Path) -> UseCode:
        def pack() -> Bundle:
            folder = place.resolve() if place.is_dir() else place.absolute().parent
            is_whole = place.is_dir() and not is_no_project(folder)
            return stored.repack(folder, is_whole=is_whole)

        with await asyncio.to_thread(pack) as packed:
            bundle = await packed.sealed(self._session.blobs.seal)
            for job in code.jobs:
                name = job.file or (job.call.path if job.call else "")
                if name in stored.files and name not in bundle.names:
                    raise UserError(f"job '{job.id}' runs {name}, which is not in {place}")
            if gone := [name for name in stored.files if name not in bundle.names]:
                more = f" and {len(gone) - 3} more" if gone[3:] else ""
                warn("old_code", f"the new code lacks {', '.join(gone[:3])}{more}", once=False)
            await self._session.blobs.put_bundle(bundle)
            return UseCode(
                bundle=bundle.digest, bundle_times=await self._session.blobs.times_of(bundle)
            )


def _note_unused_defaults(spec: PipelineSpec, values: Mapping[str, object]) -> None:
    """Completed jobs have used the run's parameters, so new code cannot change them."""
    for name, one in spec.inputs.items():
        if one.default is not None and values.get(name, one.default) != one.default:
            warn(
                "old_code",
                f"parameter '{name}' keeps the run's value {values[name]!r}; for its default "
                f"{one.default!r}, start a new run",
                once=False,
            )


def _changed_jobs(
    declared: Sequence[JobSpec], spec: PipelineSpec, *, is_partial: bool
) -> tuple[JobSpec, ...]:
    """Return the new declarations that differ. Raises `UserError` if the set of jobs does."""
    old, new = ({job.id: job for job in jobs} for jobs in (declared, spec.jobs))
    hint = "start a new run; --only JOB --inputs-from RUN reuses this one's results"
    if gone := next((name for name in old if name not in new), ""):
        raise UserError(f"the pipeline file no longer has the job '{gone}'", hint=hint)
    if not is_partial and (added := next((name for name in new if name not in old), "")):
        raise UserError(f"the pipeline file has a new job, '{added}'", hint=hint)
    if any(map(is_outdated, declared)):
        warn(
            "old_code",
            "the run was declared with edition 1 or 2; with new code, a command stops at its first "
            "failure and `retries` is 0 by default",
            once=False,
        )
    return tuple(new[name] for name, job in old.items() if not job.result_from and job != new[name])
