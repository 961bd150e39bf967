"""The source of a run or a saved pipeline, for viewing and as the base of an edit.

It is the submitted YAML file. Only where there is none, as with the Python SDK, is one generated.
"""

from __future__ import annotations

import asyncio
import base64
import gzip
import hashlib
import io
import tarfile
import zlib
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import IO, Any, Final, NamedTuple, cast

import msgspec

from titan.api.pipelines import GetPipeline, PipelineView
from titan.api.rules import Can
from titan.common.tar_headers import BoundedHeader
from titan.errors import Conflict, LimitExceeded, NotFound, UserError
from titan.files.file_metadata import touched
from titan.files.text_files import NotText, text_of
from titan.fsm.graph.submitted import submitted_jobs
from titan.fsm.pipelines.handlers import jobs_of
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.model import Run
from titan.fsm.state.records import PipelineVersion
from titan.ids import Digest, JobId, RunId
from titan.limits import (
    DRAFT_FILES_MAX,
    EDITED_PROJECT_BYTES_MAX,
    MIB,
    SOURCE_BYTES_MAX,
)
from titan.master.http import submitting
from titan.master.http.api import Api
from titan.master.http.endpoint import Call, Endpoint, ReadQuery
from titan.master.http.yaml_bodies import Base, Draft, Project
from titan.pipeline_file.source_file import SourceFile
from titan.pipeline_file.tree import SourceText, read_tree
from titan.pipeline_file.written_form import bundles_of, pipeline_form, to_yaml
from titan.project.bundle import Bundle
from titan.project.bundle_entry import Entry
from titan.project.bundle_parts import read_groups, read_times, write_tar
from titan.spec.blob_index import is_index
from titan.spec.budgets import BudgetSpec
from titan.spec.file_names import readable
from titan.spec.model import JobSpec, Scalar, is_outdated
from titan.spec.problems import Problems
from titan.spec.sealed import MAGIC
from titan.spec.stores import redacted
from titan.spec.triggers import FILES

_TOO_LARGE: Final = (
    f"a project of more than {EDITED_PROJECT_BYTES_MAX // MIB} MiB cannot be edited here"
)
_EDIT_LOCALLY: Final = "edit the original files and submit them again"
_UNREADABLE: Final = (tarfile.TarError, OSError, EOFError, zlib.error)
_Filter = Callable[[str, bytes], bytes]  # from the name and content of a file to what is shown
_RUN: Final = "/api/v1/runs/{run}"
_SUFFIXES: Final = (".yaml", ".yml", ".json")
_HIDDEN: Final = "# Hidden from viewers: a trigger URL in this file contains a password.\n"


class VersionQuery(msgspec.Struct, frozen=True, kw_only=True):
    """The version; 0 means the latest."""

    version: int = 0
    consistent: bool = False


class Source(msgspec.Struct, frozen=True, kw_only=True):
    """A pipeline with its files: text in `files`, other content in `binary` as base64. `left_out` names
    files that are not included; an edit with this `base` keeps them.

    `yaml` is what was submitted, unless it `is_generated`. `pipeline` is a normalized form; for a run it
    shows the current jobs and the parameter values. `digest` identifies the YAML together with its files.
    """

    pipeline: dict[str, Any]
    files: dict[str, str]
    binary: dict[str, str]
    left_out: list[str]
    yaml: str
    file: str  # the name of the YAML file
    is_generated: bool
    digest: str
    base: Base
    parameters: dict[str, Scalar]  # of the run


class _Origin(NamedTuple):
    base: Base
    record: Run | PipelineVersion
    jobs: tuple[JobSpec, ...]  # as submitted

    @property
    def bundles(self) -> tuple[Digest, ...]:
        """The bundles with its files."""
        return bundles_of(self.record.bundle, self.jobs)


class _Unpacked(NamedTuple):
    files: dict[str, str]
    binary: dict[str, str]
    left_out: list[str]


async def get_source(api: Api, call: Call) -> Source:
    """What the run was submitted with, and the jobs that it has now."""
    run = run_named(api, call.path["run"])
    origin, jobs = _origin(api, Base(run=run.id)), _specs(run)
    current = _form(run.name, jobs, run, parameters=run.parameters, budget=_budget(api, run))
    saved = api.state.pipelines.get(run.pipeline)
    version = None if saved is None else saved.versions.get(run.pipeline_version)
    if run.source_file:
        submitted = {}
    elif version is not None and version.saved_ms <= run.created_ms:
        submitted = _saved_form(run.name, version)
    else:
        budget = submitted_budget(api, run)
        submitted = _form(run.name, origin.jobs, run, parameters=run.parameters, budget=budget)
    bundles = bundles_of(run.bundle, jobs)
    return await _source(api, origin, current=current, submitted=submitted, bundles=bundles)


async def get_saved_source(api: Api, call: Call) -> Source:
    """A saved pipeline, to be edited."""
    query: VersionQuery = call.query
    origin = _origin(api, Base(pipeline=call.path["name"], version=query.version))
    assert isinstance(origin.record, PipelineVersion)
    form = _saved_form(origin.base.pipeline, origin.record)
    return await _source(api, origin, current=form, submitted=form, bundles=origin.bundles)


def _origin(api: Api, base: Base) -> _Origin:
    if base.run:
        run = run_named(api, base.run)
        return _Origin(Base(run=run.id), run, submitted_jobs(api.state, run))
    view: PipelineView = api.read(GetPipeline(name=base.pipeline, version=base.version))
    if base.saved_ms not in (0, view.saved_ms):
        raise NotFound(
            f"the version {base.version} of '{view.name}' that was edited has been deleted"
        )
    found = Base(pipeline=view.name, version=view.version, saved_ms=view.saved_ms)
    return _Origin(found, api.state.pipelines[view.name].versions[view.version], view.jobs)


async def edited_times(api: Api, draft: Draft) -> Digest:
    """The modification times for an edit: those of its base, with the edited files as the newest."""
    await api.history.include(draft.base.run if draft.base else "")
    digest = Digest("") if draft.base is None else _origin(api, draft.base).record.bundle_times
    if not digest or not (draft.files or draft.binary):
        return digest
    load = partial(submitting.load, api, bytes_max=EDITED_PROJECT_BYTES_MAX)
    try:
        times = await read_times(digest, load)
    except ValueError as error:
        raise UserError(str(error)) from None
    data = await asyncio.to_thread(touched, times, (*draft.files, *draft.binary))
    digest = Digest(hashlib.sha256(data).hexdigest())
    return await submitting.store(api, Bundle(io.BytesIO(data), digest, len(data), frozenset()))


def _saved_form(name: str, version: PipelineVersion) -> dict[str, Any]:
    return _form(name, jobs_of(version), version, parameters=version.inputs, budget=version.budget)


def _form(
    name: str,
    jobs: tuple[JobSpec, ...],
    record: Run | PipelineVersion,
    *,
    parameters: dict[str, Any],
    budget: BudgetSpec | None,
) -> dict[str, Any]:
    return pipeline_form(
        name,
        jobs,
        parameters=parameters,
        labels=record.labels,
        budget=budget,
        notify=record.notify,
        description=record.description,
        concurrency=record.concurrency,
    )


async def _source(
    api: Api,
    origin: _Origin,
    *,
    current: dict[str, Any],
    submitted: dict[str, Any],
    bundles: tuple[Digest, ...],
) -> Source:
    record, unpacked = origin.record, _Unpacked({}, {}, [])
    source = await load_source_file(api, record.source_file)
    text = source.text or await asyncio.to_thread(to_yaml, submitted)
    if _is_viewer(api):
        text = await asyncio.to_thread(masked_text, text)
    for digest in bundles:
        await _add_files(api, digest, unpacked, _filter(api, source))
    return Source(
        pipeline=current,
        yaml=text,
        file=source.name,
        is_generated=not source.text,
        digest=hashlib.sha256(msgspec.msgpack.encode((text, origin.bundles))).hexdigest(),
        base=origin.base,
        parameters={} if isinstance(record, PipelineVersion) else record.parameters,
        **unpacked._asdict(),
    )


def _is_viewer(api: Api) -> bool:
    """Anyone who can save or run an edit needs the exact text."""
    return Can.START_RUNS.right not in api.caller.within(api.namespace).rights


def _filter(api: Api, source: SourceFile) -> _Filter:
    if _is_viewer(api):
        return partial(masked_file, source_name=source.name)
    return lambda _, content: content


async def load_source_file(api: Api, digest: Digest) -> SourceFile:
    """The stored file; one without text if there is none."""
    if not digest:
        return SourceFile(text="", name="pipeline.yaml")
    data = await submitting.load(api, digest, bytes_max=EDITED_PROJECT_BYTES_MAX)
    try:
        return msgspec.msgpack.decode(data, type=SourceFile)
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise UserError(f"blob {digest[:12]}… is not a pipeline's source file") from None


@asynccontextmanager
async def project_of(api: Api, base: Base | None) -> AsyncIterator[Project | None]:
    """Hold all files of the base in memory. Raises `NotFound`, `LimitExceeded` and `UserError`."""
    if base is None:
        yield None
        return
    await api.catch_up()
    await api.history.include(base.run)
    origin = _origin(api, base)
    entries: dict[str, Entry] = {}
    async with api.project_slots:
        source = await load_source_file(api, origin.record.source_file)
        shown = _filter(api, source)  # viewers can check a draft, and its errors quote files
        for digest in origin.bundles:
            await asyncio.to_thread(_read_entries, await _load_bundle(api, digest), entries, shown)
        blobs = filter(None, map(api.state.blobs.get, origin.bundles))
        has_outdated = any(is_outdated(job) for job in origin.jobs)
        yield Project(entries, source, any(one.parts for one in blobs), has_outdated)


async def _load_bundle(api: Api, digest: Digest) -> bytes:
    """The bundle as an archive, whatever its format."""
    load = partial(submitting.load, api, bytes_max=EDITED_PROJECT_BYTES_MAX)
    try:
        data = await load(digest)
        if not is_index(data):
            return data
        groups = await read_groups(data, load)
        if sum(one.packed_bytes for one in groups) > EDITED_PROJECT_BYTES_MAX:
            raise LimitExceeded(_TOO_LARGE, hint=_EDIT_LOCALLY)
        size = sum(member.size for one in groups for member in one.members)
        archive = io.BytesIO()
        with gzip.GzipFile("", "wb", int(size > EDITED_PROJECT_BYTES_MAX), archive) as out:
            await write_tar(groups, load, out=cast("IO[bytes]", out))
    except Conflict:
        raise LimitExceeded(_TOO_LARGE, hint=_EDIT_LOCALLY) from None
    except ValueError as error:
        raise UserError(f"bundle {digest[:12]}…: {error}") from None
    return archive.getvalue()


def _read_entries(data: bytes, entries: dict[str, Entry], shown: _Filter) -> None:
    left = EDITED_PROJECT_BYTES_MAX - sum(one.size for one in entries.values())
    try:
        for member in _members(data):
            info, left = member.info, left - member.info.size - tarfile.BLOCKSIZE
            if left < 0:
                raise LimitExceeded(_TOO_LARGE, hint=_EDIT_LOCALLY)
            if not (info.isreg() or info.issym() or info.isdir()):
                raise tarfile.TarError(info.name)
            content = shown(info.name, member.read()) if info.isreg() else None
            size = len(content or b"")
            entry = Entry(info.name, content, size, bool(info.mode & 0o111), info.linkname)
            if entries.setdefault(info.name, entry) != entry:
                raise UserError(
                    f"its jobs use different files named {info.name!r}", hint=_EDIT_LOCALLY
                )
    except _UNREADABLE:
        raise UserError(
            "its files are in an archive that cannot be edited", hint=_EDIT_LOCALLY
        ) from None


def run_named(api: Api, run_id: str) -> Run:
    """The run itself, to be read at once. Raises `NotFound`."""
    run = api.state.runs.get(RunId(run_id))
    if run is None:
        raise NotFound(f"run {run_id} not found")
    return run


def submitted_budget(api: Api, run: Run) -> BudgetSpec | None:
    """The run's own budget before anyone raised it, if that was recorded."""
    return run.submitted_budget if run.submitted_jobs else _budget(api, run)


def _budget(api: Api, run: Run) -> BudgetSpec | None:
    """The run's own, with the limits that it has now."""
    budget = api.state.budgets.get(run.id)
    return budget.limit if budget is not None and run.id in run.budgets else None


def _specs(run: Run) -> tuple[JobSpec, ...]:
    """The jobs as people declare them: instances of a foreach job are made anew."""
    specs = [decode_spec(job) for job in run.jobs.values()]
    made = {spec.id: spec.instance_of for spec in specs if spec.instance_of}
    return tuple([_without(spec, made) if made else spec for spec in specs if spec.id not in made])


def _without(spec: JobSpec, made: dict[JobId, JobId]) -> JobSpec:
    parents = dict.fromkeys(made.get(name, name) for name in spec.depends_on)
    parents.pop(spec.id, None)
    return msgspec.structs.replace(spec, depends_on=tuple(parents))


async def _add_files(api: Api, digest: Digest, into: _Unpacked, shown: _Filter) -> None:
    try:
        async with api.project_slots:
            await asyncio.to_thread(_unpack, await _load_bundle(api, digest), into, shown)
    except LimitExceeded:
        into.left_out.append(f"bundle {digest[:12]}…")


def _unpack(data: bytes, into: _Unpacked, shown: _Filter) -> None:
    left = SOURCE_BYTES_MAX
    try:
        for member in _members(data):
            name, size = readable(member.info.name), member.info.size
            if not member.info.isreg() or name == "pipeline.yaml" or name in into.files:
                continue
            is_full = size > left or len(into.files) + len(into.binary) >= DRAFT_FILES_MAX
            if is_full or name != member.info.name:
                into.left_out.append(name)
                continue
            left -= size
            _put(name, shown(name, member.read()), into)
    except _UNREADABLE:
        into.left_out.append("a single file")  # a job's own archive is no folder


class _Member(NamedTuple):
    archive: tarfile.TarFile
    info: tarfile.TarInfo

    def read(self) -> bytes:
        """Its content."""
        stream = self.archive.extractfile(self.info)
        return b"" if stream is None else stream.read()


def _members(data: bytes) -> Iterator[_Member]:
    stream: IO[bytes] = io.BytesIO(data)
    if data[:2] == b"\x1f\x8b":
        stream = cast(IO[bytes], gzip.GzipFile(fileobj=stream))
    with tarfile.open(
        fileobj=stream, mode="r|", encoding="utf-8", tarinfo=BoundedHeader
    ) as archive:
        for info in archive:
            yield _Member(archive, info)


def _put(name: str, content: bytes, into: _Unpacked) -> None:
    if content.startswith(MAGIC):
        into.left_out.append(name)
        return
    try:
        into.files[name] = content.decode()
    except UnicodeDecodeError:
        into.binary[name] = base64.b64encode(content).decode()


# --- what viewers see: no passwords in URLs -------------------------------------------------------


def masked_text(text: str) -> str:
    """The YAML with passwords masked, or a comment if escapes or line breaks prevent that."""
    lines = (line.rpartition("@") for line in text.split("\n"))
    masked = "\n".join(redacted(head + at) + tail for head, at, tail in lines)
    return _HIDDEN if _has_password(masked) else masked


def masked_file(name: str, content: bytes, *, source_name: str) -> bytes:
    """A file of the project, which has a copy of the source and may have other pipelines."""
    if name != source_name and not name.lower().endswith(_SUFFIXES):
        return content
    try:
        text = text_of(content)
    except NotText:
        return content
    masked = masked_text(text)
    return content if masked == text else masked.encode()


def _has_password(text: str) -> bool:
    tree = read_tree(SourceText(text), problems=Problems()) if "triggers" in text else None
    if tree is None or "triggers" not in tree.entries:
        return False
    urls = (one.entries.get(FILES) for one in tree.entries["triggers"].entries.values())
    return any(url is not None and redacted(url.text) != url.text for url in urls)


ENDPOINTS: Final = (
    Endpoint("GET", f"{_RUN}/source", Can.VIEW, get_source, "Get a run's source files",
             Source, ReadQuery),
    Endpoint("GET", "/api/v1/pipelines/{name}/source", Can.VIEW, get_saved_source,
             "Get a saved pipeline's source files", Source, VersionQuery),
)  # fmt: skip
