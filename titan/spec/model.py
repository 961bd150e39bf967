"""The declared form of a job and a pipeline, as it travels and as the state machine keeps it.

These structs are the normal form: v1 names are translated, units are integers, defaults are merged,
files are paths inside a content-addressed bundle. `titan.pipeline_file.loader` and `titan.sdk` produce it.
Encoded with omitted defaults, so a plain job costs tens of bytes. Field names are on disk: none is renamed
or used again, and a new one says since which version it is there (`versions.py`).
"""

from __future__ import annotations

from typing import Annotated, ClassVar, Final

import msgspec

from titan.ids import Digest, JobId, RunId
from titan.spec.budgets import BudgetSpec
from titan.spec.environments import EnvironmentSpec, SetupSpec
from titan.spec.more_memory import MoreMemory
from titan.spec.notify import Rules
from titan.spec.service import DEFAULT_DRAIN_MS, HealthSpec, ReplicasSpec, RestartSpec
from titan.spec.versions import Since2, Since3, Since4, Since5, Since6, Since7, newer_values

JOB_TYPES: Final = ("run", "service", "gate", "pipeline")
UNATTENDED: Final = ("gate", "pipeline")  # these ask for no worker
V1_JOB_TYPES: Final = {
    "RUN_PAYLOAD": "run",
    "TASK": "run",
    "SERVICE": "service",
    "DEPLOY_PAYLOAD": "service",
}
TRIGGERS: Final = ("all_success", "all_done", "any_success", "any_failed", "none_failed")
SERIALIZERS: Final = ("", "pickle")  # of calls
ISOLATIONS: Final = ("process", "sandbox", "container")
ON_LIMIT: Final = ("queue", "skip", "cancel_oldest", "cancel_newest")  # of `Concurrency`
DEFAULT_CAPABILITY: Final = "GENERAL"
DEFAULT_TIMEOUT_MS: Final = 86_400_000

Scalar = str | int | float | bool | None


class Input(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """One thing to fill in. Without `default` and not `required` it may stay None."""

    type: str = "string"
    default: Scalar = None
    required: bool = False
    choices: tuple[str | int | float | bool, ...] = ()
    help: str = ""


class Approvers(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """Who has to approve at a gate: `count` of them; anybody when neither users nor roles are named."""

    count: int = 1
    users: tuple[str, ...] = ()
    roles: tuple[str, ...] = ()


class BlobRef(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A value that is too large for a message, by its SHA-256."""

    digest: Digest
    size: int


class CallSetup(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A function that runs once per process, before the first call. It is found as in `Call`."""

    since: ClassVar[int] = 7
    module: str
    name: str
    path: str = ""


class Call(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """A Python function that a job calls, by reference: its code travels in the bundle, never here.

    Titan's own processes carry `args`, `blobs` and the results of `inputs` and never look into them.
    """

    module: str
    name: str  # qualified: `make`, `Tools.make`
    args: bytes = b""  # see `titan/calls/values.py`; empty when there are none
    inputs: tuple[JobId, ...] = ()  # jobs whose outputs `args` refers to, by position
    path: str = ""  # file in the bundle to import as `module`, which no import would find
    serializer: str = (
        ""  # "": values by their types; pickle: decoded only in the task's own process
    )
    isolated: bool = False  # a process of its own, as a script has
    workspace: bool = False  # an empty folder of its own to work in
    blobs: tuple[BlobRef, ...] = ()  # large arguments, which `args` refers to by position
    args_are_blob: bool = False  # `args` themselves are the last of `blobs`
    has_new_values: Since7[bool] = False  # arrays, stored values, async or generators
    setup: Since7[CallSetup | None] = None
    keep_warm_ms: Since7[int] = 0  # not 0: a process is reused even with secrets or a memory limit

    def without_arguments(self, *, instead: bytes = b"") -> Call:
        """The rest of it, for comparing calls whose arguments are pickled."""
        return msgspec.structs.replace(self, args=instead, blobs=(), args_are_blob=False)


class Concurrency(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """At most `limit` runs and jobs of a namespace hold `key` at once."""

    since: ClassVar[int] = 6
    key: str = ""  # may hold expressions; "": the name of the pipeline, with that of the job
    limit: int = 1
    on_limit: str = "queue"


class Rate(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """The jobs of a namespace spend at most `limit` units of `name` in any period."""

    since: ClassVar[int] = 6
    name: str  # may hold expressions
    limit: int
    period_ms: int
    units: str = "1"  # what a start costs: a number or an expression


class VolumeSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """A named folder that outlives the job: see `volumes.py`."""

    since: ClassVar[int] = 7
    name: str
    path: str  # in the job's folder, or absolute in a sandbox or container
    is_cache: bool = False  # every worker has its own, which jobs share and which may be evicted


class JobSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """One vertex of a run. Exactly one of `file`, `argv`, `shell`, `call` is set for a `run` job, one of
    the first three for a service, none for a `gate` or a `pipeline`."""

    id: JobId
    type: Annotated[str, newer_values({"service": 2, "gate": 2, "pipeline": 2})] = "run"
    file: str = ""  # path inside the bundle; .py by Python, .sh by bash, else executed
    argv: tuple[bytes, ...] = ()  # a command as an argument list
    shell: bytes = b""  # a command as a shell line, run by `bash -c`
    args: tuple[bytes, ...] = ()  # appended to `file`, to `argv`, or given to `shell` as $1, $2, …
    env: dict[str, str] = {}
    bundle: Digest = Digest("")  # overrides the run's bundle
    depends_on: tuple[JobId, ...] = ()
    trigger: str = "all_success"
    requirement: tuple[str, ...] = (DEFAULT_CAPABILITY,)  # every tag must be offered
    resources: dict[str, int] = {}  # slots, cpu_milli, memory_mb, gpus, custom; slots default to 1
    priority: int = 1  # higher first
    delay_ms: int = 0  # from the moment the job is unblocked
    affinity: bool = False  # prefer the worker that ran a parent
    retries: int = 3
    retry_backoff_ms: int = 1000
    retry_backoff_cap_ms: int = 60_000
    no_retry_exit_codes: tuple[int, ...] = ()
    timeout_ms: int = DEFAULT_TIMEOUT_MS
    queue_timeout_ms: int = 0  # 0: waits for ever
    isolation: Annotated[str, newer_values({"sandbox": 2, "container": 2})] = "process"
    image: Since2[str] = ""  # of a container
    network: Since2[bool | None] = None  # None: only for `process`
    limits: Since2[dict[str, int]] = {}  # open_files, output_mb, processes
    python: Since2[str] = ""  # interpreter or environment on the worker, or in the container
    requirements: Since2[tuple[str, ...]] = ()  # lines; the worker builds an environment for them
    requirements_file: Since2[str] = ""  # the same as a path inside the bundle
    artifacts_out: Since2[tuple[str, ...]] = ()  # patterns of files that it leaves for others
    artifacts_in: Since2[tuple[str, ...]] = ()  # "job:pattern -> target", see `globs.py`
    # A gate, or the gate that is put after a job of another type (`gates.py`).
    hitl_message: Since2[str] = ""  # what people are asked
    max_wait_ms: Since2[int] = 172_800_000  # from the moment it waits; then it fails
    approvers: Since2[Approvers] = Approvers()
    form: Since2[dict[str, Input]] = {}  # whose answers are the gate's output
    gate_of: Since2[JobId] = JobId("")  # the job that this gate was put after
    # A saved pipeline that runs as a sub-run.
    pipeline: Since2[str] = ""
    pipeline_version: Since2[int] = 0  # 0: the latest when it starts
    parameters: Since2[dict[str, Scalar]] = {}
    port: Since2[int] = 0  # services: 0 means that Titan picks one
    health: Since2[HealthSpec | None] = None  # services: None asks by TCP
    restart: Since2[RestartSpec | None] = None  # services
    call: Since2[Call | None] = None
    # Conditions and instances (`conditions.py`).
    when: Since2[str] = ""  # an expression; false: skipped
    foreach: Since2[str] = ""  # an expression that comes to a list: one instance per element
    foreach_items: Since2[bytes] = b""  # or such a list as it stands, as JSON
    instance_of: Since2[JobId] = JobId("")  # the foreach job whose instance this is
    strict: Since3[bool] = False  # `shell` ends at the first line that fails
    stop_timeout_ms: Since3[int] = 0  # from TERM to KILL when it is ended; 0: as its worker has it
    secrets: Since4[dict[str, str]] = {}  # variables whose texts refer to some: `secrets.py`
    stdin: Since5[str] = ""  # path inside the bundle of what it reads there
    tells_files: Since5[bool] = False  # which it leaves in its folder without being asked to
    tells_stderr: Since5[bool] = False  # its log knows what went there: `wire/log_streams.py`
    expressions: Since5[bool] = False  # its texts hold `${{ … }}`: `job_texts.py`
    # A foreach job above, whose instances this one's go with: the first begins when that one's first has
    # ended. An instance names the same job, and has its instance among its parents.
    foreach_of: Since5[JobId] = JobId("")
    numbers: Since5[dict[str, str]] = {}  # the same by number: "resources.memory_mb"
    on_oom: Since5[MoreMemory | None] = None  # what a retry asks for after it ran out of memory
    cache_ms: Since5[int] = 0  # so long its result counts for jobs that are given the same
    preemptible: Since5[bool] = False  # gives its place to more urgent work, and goes on later
    concurrency: Since6[tuple[Concurrency, ...]] = ()
    rates: Since6[tuple[Rate, ...]] = ()
    environment: Since7[EnvironmentSpec | None] = None
    setup: Since7[SetupSpec | None] = None
    volumes: Since7[tuple[VolumeSpec, ...]] = ()
    cache_files: Since7[tuple[str, ...] | None] = None  # project files in the cache key; None: all
    # Patterns that may match nothing, by position in `artifacts_out` followed by `artifacts_in`.
    artifacts_optional: Since7[tuple[int, ...]] = ()
    transient: Since7[bool] = False  # its result stays on its worker, if another job consumes it
    keeps_files: Since7[bool] = False  # the files that `tells_files` reports become artifacts
    bundle_times: Since7[Digest] = Digest("")  # modification times of the files in `bundle`
    lost_after_ms: Since7[int | None] = None  # it waits this long for a disconnected worker
    nodes: Since7[int] = 1  # it runs on this many workers at once, with `resources` on each
    result_from: Since7[RunId] = RunId("")  # it does not run, and takes its result from that run
    interactive: Since7[bool] = False  # it starts once a client is attached to its standard streams
    replicas: Since7[ReplicasSpec | None] = None  # services
    drain_ms: Since7[int] = DEFAULT_DRAIN_MS  # services: how long open connections may delay a stop
    lifetime: Since7[str] = "forever"  # services: "run" ends it with the other jobs of its run
    watch: Since7[tuple[str, ...] | None] = (
        None  # services: files that a deploy compares; None: all
    )
    uses: Since7[tuple[JobId, ...]] = ()  # services of its namespace whose addresses it gets


SCHEDULED_TIME: Final = "scheduled_time_ms"  # the parameter with the nominal time of a firing
USES_SCHEDULED_TIME: Final = b"params.scheduled_time_ms"  # then a manual run gets the current time
CATCHUPS: Final = ("none", "last", "all")
OVERLAPS: Final = ("allow", "skip", "queue", "cancel_running")


class ScheduleSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """When a pipeline starts by itself. `catchup` is for times that passed while nobody could fire them."""

    cron: str  # five fields, six with seconds in front, or @daily and the like
    timezone: str = "UTC"
    catchup: str = "none"  # none | last | all
    overlap: str = (
        "allow"  # when the run before has not ended: allow | skip | queue | cancel_running
    )
    jitter_ms: int = 0  # each firing is up to so much later, by a number that its time decides
    paused: bool = False  # how it begins


class TriggerSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """What starts a saved pipeline besides people and the clock, and with which parameters."""

    since: ClassVar[int] = 5
    on: str  # webhook | pipeline | files | key
    what: str  # whose web hook, which pipeline, where files arrive, which key
    secret: str = ""  # of the cluster's: signs what a web hook gets
    when: str = ""  # an expression; false: the event starts nothing
    parameters: dict[str, Scalar] = {}  # for the run; texts may hold expressions
    every_ms: int = 0  # files: how often they are looked for; 0: as is usual


class GitSource(msgspec.Struct, frozen=True):
    """The file in a git repository that a saved pipeline was made of."""

    since: ClassVar[int] = 5
    repo: str  # its address without credentials
    ref: str  # as it was asked for: main
    commit: str
    path: str
    digest: str  # of all that the file declares: the same again is no change
    is_scheduled: bool = False  # it has a schedule, which goes when the file has none any more


class PipelineSpec(
    msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True
):
    """A declared pipeline: what `submit` turns into a run."""

    name: str
    jobs: tuple[JobSpec, ...]
    version: str = ""
    parameters: dict[str, Scalar] = {}  # the defaults of `inputs`, for those who want values
    inputs: dict[str, Input] = {}  # the parameters as declared
    schedule: ScheduleSpec | None = None
    triggers: dict[str, TriggerSpec] = {}
    budget: BudgetSpec | None = None  # of each of its runs
    labels: dict[str, str] = {}  # of each of its runs
    notify: Rules = {}  # who is told what of each of its runs
    undeclared: tuple[str, ...] = ()  # parameters whose mere default says that they are numbers
    concurrency: tuple[Concurrency, ...] = ()  # of each of its runs


def optional_artifacts(spec: JobSpec) -> frozenset[str]:
    """The entries of `artifacts_out` and `artifacts_in` that may match nothing."""
    patterns = (*spec.artifacts_out, *spec.artifacts_in)
    required = {one for at, one in enumerate(patterns) if at not in spec.artifacts_optional}
    return frozenset(patterns) - required


def slots_of(resources: dict[str, int]) -> int:
    """How many of a worker's slots a job takes; 1 unless it says otherwise, 0 is allowed."""
    return resources.get("slots", 1)
