"""Which jobs consume whose data: as the argument of a call, or through `artifacts.in`. Changes nothing."""

from __future__ import annotations

import functools
from collections.abc import Iterator, Mapping
from itertools import islice
from typing import Final

import msgspec

from titan.fsm.expressions.filling import source_of
from titan.fsm.rules.retry_policy import decode_spec, policy_of
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import instance_id
from titan.fsm.state.watched import read_only
from titan.ids import JobId
from titan.limits import TRANSIENT_SEARCH_JOBS_MAX
from titan.spec.manifest import Manifest


class _Call(msgspec.Struct, gc=False):
    inputs: tuple[JobId, ...] = ()


class _Spec(msgspec.Struct, gc=False):
    artifacts_in: tuple[str, ...] = ()
    call: _Call | None = None


_decode: Final = msgspec.msgpack.Decoder(_Spec).decode


@functools.lru_cache(maxsize=64)  # a reducer is looked at once for each of its producers
def _declared(spec: bytes) -> Mapping[JobId, None]:
    found = _decode(spec)
    files = [JobId(text.partition(":")[0]) for text in found.artifacts_in]
    return dict.fromkeys((*(found.call.inputs if found.call else ()), *files))


def consumed_by(run: Run, job: Job) -> Mapping[JobId, None]:
    """Return the jobs whose data this one takes. A foreach job stands for all of its instances."""
    if not job.features & (Feature.TAKES_RESULTS | Feature.TAKES_FILES):
        return {}
    names = _declared(job.spec)
    if not job.features & Feature.INSTANCE:
        return names
    spec = decode_spec(job)
    return {source_of(run, spec, name).id: None for name in names if name in run.jobs}


def names_of(run: Run, job: JobId) -> tuple[JobId, ...]:
    """Return the names by which consumers refer to a job: its own, and that of its foreach job."""
    owner = JobId(job.rpartition(".")[0])
    return (job, owner) if owner in run.foreach else (job,)


def consumes(run: Run, job: Job, *, source: JobId) -> bool:
    """Return whether the job takes the data of `source`."""
    taken = consumed_by(run, job)
    return any(name in taken for name in names_of(run, source))


def inputs(state: State, run: Run, job: Job) -> Iterator[tuple[JobId, Manifest]]:
    """Yield the jobs whose files or large output this one takes, with their manifests."""
    manifests = state.artifacts.get(run.id, {})
    for name in consumed_by(run, job) if manifests else ():
        listed = run.foreach[name].listed if name in run.foreach else 0
        for one in (name, *[instance_id(name, place) for place in range(listed)]):
            if one in manifests:
                yield one, manifests[one]


def descendants(run: Run, job: JobId) -> Iterator[Job]:
    """Yield the descendants, nearest first. Those of an instance include its foreach job's."""
    jobs, queue = read_only(run.jobs), list(names_of(run, job))
    seen = dict.fromkeys(queue)
    for parent in queue:
        for name in jobs[parent].children:
            if name not in seen:
                seen[name] = None
                queue.append(name)
                yield jobs[name]


def is_gate(job: Job) -> bool:
    """Return whether people approve at this job."""
    return policy_of(job).type == "gate"


def is_intermediate(run: Run, job: Job) -> bool:
    """Return whether a job consumes this one's data, with no gate first at which people review it."""
    for below in islice(descendants(run, job.id), TRANSIENT_SEARCH_JOBS_MAX):
        if is_gate(below):
            return False
        if consumes(run, below, source=job.id):
            return True
    return False
