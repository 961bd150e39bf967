"""What a job's declaration says about delays and retries, read from its spec only when it matters.

Keeping these fields out of `Job` saves memory for every job that ends at the first try.
"""

from __future__ import annotations

import msgspec

from titan.fsm.state.features import Feature
from titan.fsm.state.model import Job
from titan.fsm.state.records import Service
from titan.ids import JobId
from titan.limits import PREPARATION_RETRIES_MAX
from titan.spec import editions
from titan.spec.edition_rules import Rule
from titan.spec.model import JobSpec
from titan.spec.service import HealthSpec, ReplicasSpec, RestartSpec


class Policy(msgspec.Struct, frozen=True, gc=False):
    """The few fields of `JobSpec` that the state machine acts on after submission."""

    delay_ms: int = 0
    queue_timeout_ms: int = 0
    retries: int = 3
    retry_backoff_ms: int = 1000
    retry_backoff_cap_ms: int = 60_000
    no_retry_exit_codes: tuple[int, ...] = ()
    type: str = "run"
    strict: bool = False
    edition: int = editions.FIRST

    @property
    def preparation_retries(self) -> int:
        """The retries after a failure to prepare the job, such as a failed image pull.

        Edition 2 drops the retries of a job's own failures only. Its shell commands carry `strict`
        instead of the edition, so that a cluster of version 7 accepts them.
        """
        is_spared = self.strict or Rule.RETRIES_ON_REQUEST.applies(self.edition)
        return max(self.retries, PREPARATION_RETRIES_MAX) if is_spared else self.retries


class ServicePolicy(msgspec.Struct, frozen=True, gc=False):
    """What a service's declaration says about where it listens, its health and how it is started again."""

    type: str = "run"
    port: int = 0
    health: HealthSpec | None = None
    restart: RestartSpec | None = None
    replicas: ReplicasSpec | None = None
    lifetime: str = "forever"
    listens: bool = True
    update: str = "start_first"


_ASKS_FIRST = Feature.CONDITIONAL | Feature.CACHED | Feature.KEYED | Feature.EXPRESSIONS
_encoder = msgspec.msgpack.Encoder()
_policy_decoder = msgspec.msgpack.Decoder(Policy)
_service_decoder = msgspec.msgpack.Decoder(ServicePolicy)
_spec_decoder = msgspec.msgpack.Decoder(JobSpec)


def encode_spec(spec: JobSpec) -> bytes:
    """The bytes that `Job.spec` keeps: all but the parents, which `Job.parents` has, shared."""
    if spec.depends_on:
        spec = msgspec.structs.replace(spec, depends_on=())
    # A copy: the encoder leaves up to half as much again unused behind its bytes.
    return bytes(memoryview(_encoder.encode(spec)))


def decode_spec(job: Job) -> JobSpec:
    """What the job was declared to be."""
    return msgspec.structs.replace(_spec_decoder.decode(job.spec), depends_on=job.parents)


def may_be_timed(job: Job) -> bool:
    """Whether the job has a delay or a queue timeout."""
    return bool(job.features & Feature.TIMED)


def has_expressions(job: Job) -> bool:
    """Whether values have to be put into its texts."""
    return bool(job.features & Feature.EXPRESSIONS)


def has_keys(job: Job) -> bool:
    """Whether it declares `concurrency`."""
    return bool(job.features & Feature.KEYED)


def asks_first(job: Job) -> bool:
    """Whether `when`, `foreach`, a value, a key or an earlier result has a say before the job starts
    (`conditions.py`)."""
    return bool(job.features & _ASKS_FIRST)


def asks_about_others(job: Job) -> bool:
    """Whether the job may have an expression: one of those, or one in `with`."""
    return bool(job.features & Feature.READS_OTHERS)


def policy_of(job: Job) -> Policy:
    """The job's delays and retries."""
    return _policy_decoder.decode(job.spec)


def service_policy_of(job: Job) -> ServicePolicy:
    """The job's port and restarts, if it is a service."""
    return _service_decoder.decode(job.spec)


def new_service(job: Job, *, of: str = "") -> Service:
    """The record of a service job that has not started."""
    policy = service_policy_of(job)
    return Service(
        port=policy.port,
        of=JobId(of),
        scale=policy.replicas,
        ends_with_run=policy.lifetime == "run",
        listens=policy.listens,
    )
