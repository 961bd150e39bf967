"""Digests of what ended jobs pass on: their outputs and files. Parts of `identity.py`."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any, Final

import msgspec

from titan.api.states import JobState
from titan.fsm.graph.subrun_links import subrun_of
from titan.fsm.kernel.handlers import Turn
from titan.fsm.rules.trigger_rules import as_parent
from titan.fsm.rules.worker_policies import has_notes
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State, inputs_of
from titan.fsm.state.records import instance_id
from titan.fsm.state.watched import read_only
from titan.ids import JobId
from titan.spec.conditions import ITEM_INDEX
from titan.spec.globs import first_match
from titan.spec.json_text import decode_json
from titan.spec.manifest import Manifest
from titan.spec.model import JobSpec

_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode
_decode_object: Final = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def digest(*parts: Any) -> bytes:
    """Return the SHA-256 of plain data."""
    return hashlib.sha256(_encode(parts)).digest()


def ending(run: Run, job: Job) -> str:
    """Return the job's state as its children see it, except that a tolerated failure is a failure."""
    return (JobState.FAILED if job.id in run.tolerated else as_parent(run, job)).value


def of_files(turn: Turn, run: Run, name: JobId, patterns: Sequence[str] = ()) -> bytes:
    """Digest the job's files that match the patterns. All count if there are no patterns, or if the state
    does not list them one by one."""
    if name in run.foreach and patterns:
        return of_job(turn, run, run.jobs[name])
    manifests = turn.state.artifacts.get(run.id, {})
    if name in run.foreach:
        return digest(
            [_content(manifests[one], ()) for one in _instances(run, name) if one in manifests]
        )
    return digest(_content(manifests.get(name, Manifest()), patterns))


def _content(manifest: Manifest, patterns: Sequence[str]) -> Any:
    files = [one for one in manifest.files if not patterns or first_match(patterns, one.path)]
    links = manifest.metadata.links if manifest.metadata else ""
    return [(one.path, one.digest, one.mode) for one in files], manifest.listing, links


def of_job(turn: Turn, run: Run, job: Job) -> bytes:
    """Digest the job's result and those that it stands for. Memoized, so each job is visited once."""
    known, jobs = inputs_of(run).results, read_only(run.jobs)
    unfinished = digest(run.id)  # equal to nothing in another run
    stack = [job] if job.state.is_over else []
    while stack:
        top = stack.pop()
        if top.id in known:
            continue
        above = _stands_for(turn.state, run, top)
        missing = [jobs[name] for name in above if name not in known and jobs[name].state.is_over]
        if missing:
            stack += [top, *missing]
            continue
        turn.at.budget.left -= 1
        turn.at.budget.read_bytes += len(top.output)
        known[top.id] = digest(
            ending(run, top),
            top.output,
            of_files(turn, run, top.id),
            [known.get(name, unfinished) for name in above if name not in run.services],
            _of_subrun(turn, run, top),
        )
    return known.get(job.id, unfinished)


def of_work(spec: JobSpec) -> bytes:
    """Digest what a job runs. Unlike its identity, this is the same for any list and any project."""
    env = {name: one for name, one in spec.env.items() if name != ITEM_INDEX}
    return digest(spec.file, spec.argv, spec.shell, spec.args, env, spec.image)


def with_notes(job: Job) -> object:
    """The output as a function receives it: a `Counter` and an equal dictionary are different inputs."""
    return (job.output, job.output_notes) if has_notes(job) else job.output


def _stands_for(state: State, run: Run, job: Job) -> Sequence[JobId]:
    """A foreach job stands for its instances. A gate, or a job without a result, stands for its parents."""
    if job.id in run.foreach:
        names, jobs = _instances(run, job.id), read_only(run.jobs)
        if any(has_result(state, run, jobs[name]) for name in names):
            return names
        return names + [name for name in job.parents if name.rpartition(".")[0] != job.id]
    if run.tolerated.get(job.id) == "":
        return job.parents
    if job.state is not JobState.COMPLETED or job.features & Feature.INSTANCE:
        return ()
    return job.parents if job.id in run.gates or not has_result(state, run, job) else ()


def has_result(state: State, run: Run, job: Job) -> bool:
    """Whether it passes on an output or files."""
    return job.output not in (b"", b"{}") or job.id in state.artifacts.get(run.id, ())


def _instances(run: Run, name: JobId) -> list[JobId]:
    return [instance_id(name, place) for place in range(run.foreach[name].listed)]


def _of_subrun(turn: Turn, run: Run, job: Job) -> list[bytes]:
    """The job's own output omits its sub-run's files, and outputs that do not fit."""
    child = turn.state.runs.get(subrun_of(run, job))
    if child is None or job.state is not JobState.COMPLETED:
        return []
    return [of_job(turn, child, one) for one in read_only(child.jobs).values() if not one.children]


def without(output: bytes, path: tuple[str, ...]) -> bytes:
    """Digest a JSON output without the value at the path; all of it if there is no such value."""
    if not path:
        return b""
    try:
        decode_json(output)  # bounds the nesting, independently of the interpreter
        members = {key: bytes(raw) for key, raw in _decode_object(output).items()}
        members[path[0]] = without(members[path[0]], path[1:])
    except (msgspec.MsgspecError, KeyError, ValueError):
        return digest(output)
    return digest(members)
