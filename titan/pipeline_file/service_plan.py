"""What a deploy would change: each service's fingerprint, and the jobs that are left to run.

A fingerprint has a short digest for each field of the service, for the parameters, for its secrets and for
the project files that it watches. It is compared with that of the running version.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Collection, Mapping
from functools import cache
from pathlib import Path
from types import MappingProxyType
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from titan.errors import UserError
from titan.ids import JobId
from titan.limits import KIB
from titan.pipeline_file.loader import LoadedPipeline
from titan.spec import environment_files, globs, secrets
from titan.spec.code_paths import code_paths
from titan.spec.environments import wanted
from titan.spec.model import JobSpec
from titan.spec.problems import did_you_mean
from titan.spec.replicas import is_deployed
from titan.spec.volumes import persistent

Fingerprint = dict[str, str]

FILES: Final = "project files"
_HEAD_BYTES: Final = 256 * KIB
_PLAIN: Final = JobSpec(id=JobId("x"))
_NOT_COMPARED: Final = ("id", "replicas", "watch")  # a change of `replicas` only scales
_NAMES: Final = {
    **dict.fromkeys(("argv", "shell"), "command"),
    "requirements_file": "requirements",
    "artifacts_in": "artifacts",
    "listens": "port",
}


def fingerprints(
    loaded: LoadedPipeline,
    *,
    parameters: Mapping[str, Any],
    secrets_set_ms: Mapping[str, int],
    sealed: Mapping[str, bytes] = MappingProxyType({}),
) -> dict[JobId, Fingerprint]:
    """Of each service. Reads the project. Raises `UserError` for a `watch` pattern that matches nothing.

    Private files count by their `sealed` contents, since a digest of their own would allow guessing them.
    """
    files, digest_of = loaded.project_files(), cache(_file_digest)
    found = {}
    for spec in filter(is_deployed, loaded.spec.jobs):
        parts: dict[str, list[Any]] = {}
        for name in spec.__struct_fields__:
            value = getattr(spec, name)
            if name not in _NOT_COMPARED and value != getattr(_PLAIN, name):
                parts.setdefault(_NAMES.get(name, name.removesuffix("_ms")), []).append(
                    [name, value]
                )
        parts["parameters"] = [parameters]
        parts["secret values"] = [secrets_set_ms.get(one) for one in secrets.names_in(spec.secrets)]
        parts[FILES] = [
            [os.fsencode(one), sealed.get(one) or digest_of(files[one])]
            for one in _watched(loaded, spec, files)
        ]
        if spec.artifacts_in or (spec.expressions and spec.depends_on):
            parts["results of other jobs"] = [os.urandom(8)]  # unknown until they have run
        found[spec.id] = {name: _digest(value) for name, value in parts.items()}
    return found


def differences(new: Fingerprint, old: Fingerprint) -> list[str]:
    """The names of the parts that differ."""
    return [name for name in {**new, **old} if new.get(name) != old.get(name)]


def _digest(value: object) -> str:
    return hashlib.sha256(msgspec.msgpack.encode(value, order="sorted")).hexdigest()[:16]


def _watched(loaded: LoadedPipeline, spec: JobSpec, files: Mapping[str, Path]) -> list[str]:
    """The pipeline file itself counts by its fields, unless the service names it."""
    if loaded.project_dir is None:
        return sorted(set(files) & set(code_paths(spec)))
    for pattern in spec.watch or ():
        if not any(globs.matches(pattern, name) for name in files):
            raise UserError(f"job '{spec.id}': watch: no project file matches '{pattern}'")
    named, own = set(code_paths(spec)), os.path.relpath(loaded.path, loaded.project_dir)
    setup = spec.setup if spec.setup is not None and spec.setup.run else None
    if spec.watch is None or (setup is not None and not setup.key):
        return sorted(name for name in files if name != own or name in named)
    patterns = (*spec.watch, *(setup.key if setup else ()))
    if wanted(spec.environment) or spec.requirements_file:
        named |= _environment_files(files, named)
    return sorted(name for name in files if name in named or globs.first_match(patterns, name))


def _environment_files(files: Mapping[str, Path], named: Collection[str]) -> set[str]:
    includes = {}
    for name, path in files.items():
        if environment_files.MAY_INCLUDE.search(name) and path.is_file():
            with path.open("rb") as stream:
                includes[name] = environment_files.included(name, stream.read(_HEAD_BYTES))
    return environment_files.declaring(files, includes, tuple(f"/{one}" for one in named))


def _file_digest(path: Path) -> bytes:
    link = os.fsencode(path.readlink()) if path.is_symlink() else b""
    if not path.is_file():
        return link
    with path.open("rb") as stream:
        is_executable = bool(os.fstat(stream.fileno()).st_mode & 0o111)
        return link + hashlib.file_digest(stream, "sha256").digest() + bytes([is_executable])


def selected(jobs: tuple[JobSpec, ...], only: Collection[str]) -> tuple[JobSpec, ...]:
    """These services, the jobs that they wait for and the services that those need. Raises `UserError`."""
    by_id = {job.id: job for job in jobs}
    services = [job.id for job in jobs if is_deployed(job)]
    for name in only:
        if name not in services:
            raise UserError(f"the file has no service '{name}'{did_you_mean(name, services)}")
    found = [JobId(name) for name in only]
    for name in found:
        if name in only or name not in services:
            found += [parent for parent in by_id[name].depends_on if parent not in found]
    return tuple(
        job if job.id in only or job.id not in services else replace(job, depends_on=())
        for job in jobs
        if job.id in found
    )


def sharing_volumes(service: JobSpec, jobs: tuple[JobSpec, ...]) -> list[JobId]:
    """The jobs that cannot run while the service does, apart from those that handle a failure."""
    own = set(persistent(service))
    regular = [job for job in jobs if job.type != "service" and job.trigger != "any_failed"]
    return [job.id for job in regular if own.intersection(persistent(job))]


def _above(name: JobId, by_id: Mapping[JobId, JobSpec]) -> list[JobId]:
    """Its ancestors, each after its own."""
    found: dict[JobId, None] = {}
    stack = [(name, iter(by_id[name].depends_on))]
    while stack:
        parent = next((one for one in stack[-1][1] if one not in found), None)
        if parent is None:
            found[stack.pop()[0]] = None
        else:
            stack.append((parent, iter(by_id[parent].depends_on)))
    return list(found)[:-1]


def in_volume_order(jobs: tuple[JobSpec, ...]) -> tuple[JobSpec, ...]:
    """The jobs, with each service after those that need its volume. Raises `UserError`."""
    by_id = {job.id: job for job in jobs}
    for name in [job.id for job in jobs if is_deployed(job)]:
        for other in sharing_volumes(by_id[name], jobs):
            service = by_id[name]
            if other in _above(name, by_id):
                continue
            if name in _above(other, by_id):
                raise UserError(
                    f"job '{other}' could never run: service '{name}' holds its volume",
                    hint=f"make '{name}' depend on '{other}', or remove the job's volume",
                )
            # A parent that is skipped would skip the service.
            is_certain = not any(by_id[one].when for one in (other, *_above(other, by_id)))
            if service.trigger != "all_success" or not is_certain:
                raise UserError(
                    f"job '{other}' and service '{name}' need the same volume, in no order",
                    hint=f"make '{name}' depend on '{other}', with trigger_rule: none_failed",
                )
            by_id[name] = replace(service, depends_on=(*service.depends_on, other))
    return tuple(by_id.values())


def steps_of(service: JobSpec, jobs: tuple[JobSpec, ...], *, is_running: bool) -> tuple[str, ...]:
    """What a deploy does around a service that it starts, in order."""
    by_id, sharing = {job.id: job for job in jobs}, sharing_volumes(service, jobs)
    before = [one for one in _above(service.id, by_id) if by_id[one].type != "service"]
    steps = [f"run {one}" for one in before]
    if is_running and (persistent(service) or service.update == "stop_first"):
        at = next((at for at, one in enumerate(before) if one in sharing), len(before))
        steps.insert(at, f"stop {service.id}")
    callers = [job for job in jobs if service.id in (*job.depends_on, *job.uses)]
    after = [job.id for job in callers if job.type != "service" and job.id not in before]
    return (*steps, f"start {service.id}", *(f"run {one}" for one in after))


def without(jobs: tuple[JobSpec, ...], kept: Collection[JobId]) -> tuple[JobSpec, ...]:
    """The jobs but the kept services. Their dependants use the running ones, and keep their order."""
    by_id = {job.id: job for job in jobs}

    def rewired(job: JobSpec) -> JobSpec:
        used = [parent for parent in job.depends_on if parent in kept]
        if not used:
            return job
        parents = list(job.depends_on)
        for parent in parents:
            if parent in kept and job.trigger == "all_success":
                parents += [one for one in by_id[parent].depends_on if one not in parents]
        uses = tuple(dict.fromkeys((*job.uses, *used))) if job.type in ("run", "service") else ()
        left = tuple(parent for parent in parents if parent not in kept)
        return replace(job, uses=uses, **_condition(job, left))

    return tuple(rewired(job) for job in jobs if job.id not in kept)


def _condition(job: JobSpec, left: tuple[JobId, ...]) -> dict[str, Any]:
    """When a job runs that has lost a parent, which counts as completed."""
    if job.trigger == "any_success":
        return {"depends_on": (), "trigger": "all_success"}
    if job.trigger == "any_failed" and not left:
        return {"depends_on": (), "trigger": "all_success", "when": "false"}
    return {"depends_on": left}
