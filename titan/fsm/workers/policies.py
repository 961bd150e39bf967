"""Checks stored jobs against worker policies (`titan/spec/worker_policy.py`)."""

from __future__ import annotations

import msgspec

from titan.fsm.state.model import Job, Run, Worker
from titan.spec.worker_policy import JobTraits


class _Spec(msgspec.Struct, gc=False):
    isolation: str = "process"


_decode = msgspec.msgpack.Decoder(_Spec).decode


def traits_of(run: Run, job: Job) -> JobTraits:
    """Reads the spec, not the demand: any job can require the `sandbox` capability."""
    is_isolated = b"isolation" in job.spec and _decode(job.spec).isolation != "process"
    return JobTraits(run.namespace, is_isolated)


def accepts(worker: Worker, run: Run, job: Job) -> bool:
    """Whether the worker's policy allows the job."""
    return worker.policy is None or not worker.policy.refuses(traits_of(run, job))
