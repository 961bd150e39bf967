"""Workers and the pools that start them: commands and queries. Handlers: `titan/fsm/workers`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, ClassVar

import msgspec

from titan.api.base import ClientCommand, Command, Query
from titan.api.rules import CLUSTER, LEADER_ONLY, Audit, Can, Growth, Rules
from titan.errors import UserError
from titan.ids import AttemptId, WorkerId
from titan.spec.service import PortUse
from titan.spec.versions import Since2, Since4, Since7, Since8, Since11, Since13, newer_values
from titan.spec.worker_policy import WorkerPolicy


class JoinWorker(Command, frozen=True, kw_only=True, tag="worker.join"):
    """A worker connected. Its live attempts that it no longer `holds` are closed as lost if this is
    a new life of the worker (another `incarnation`), since their processes died with the old one."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    weight = 32
    worker: WorkerId
    incarnation: int
    name: str = ""
    capabilities: tuple[str, ...] = ()
    slots: int = 1
    resources: dict[str, int] = {}
    holds: tuple[AttemptId, ...] = ()
    version: str = ""
    ephemeral: Since2[bool] = False  # leaves when it has been idle for long
    idle_ms: Since2[int] = 0  # for how long; 0: its pool says, or the default
    launch: Since2[str] = ""  # the launch that it comes of; refused when that is not awaited
    policy: Since7[WorkerPolicy | None] = None
    lost_after_ms: Since7[int | None] = None  # default for its jobs; None: by their run time
    ends_ms: Since7[int] = 0  # when its time limit makes it interrupt its jobs; 0: never
    folders: Since8[tuple[str, ...] | None] = None  # of volumes, on its disk; None: not reported
    replaced: Since8[dict[str, int]] = {}  # when those of them were replaced that it was told of
    # After a restore: the replicas that the backup lacks, and the machine and host of their ports.
    port_uses: Since8[tuple[PortUse, ...]] = ()
    machine: Since8[str] = ""
    host: Since8[str] = ""
    admins_only: Since13[bool] = False  # its jobs could read a master's data


class ExpireWorker(Command, frozen=True, kw_only=True, tag="worker.expire"):
    """The worker has been silent too long (or said goodbye); its attempts are closed as lost."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    weight = 32
    worker: WorkerId
    incarnation: int
    cause: str = "silent"  # silent | left


def _describe_mode(cmd: SetWorkerMode, _: object) -> str:
    mode = cmd.mode if cmd.timeout_ms is None else f"{cmd.mode} within {cmd.timeout_ms} ms"
    return f"{mode}: {cmd.reason}" if cmd.reason else mode


class DisconnectWorker(Command, frozen=True, kw_only=True, tag="worker.disconnect"):
    """The worker is silent or restarting. Attempts in `running` stay live until their `lost_after` has
    passed; the leader repeats this command when one is due. Its other attempts are reassigned at once."""

    rules = LEADER_ONLY
    weight = 32
    since: ClassVar[int] = 7
    worker: WorkerId
    incarnation: int
    running: tuple[AttemptId, ...] = ()
    restart_ms: int = 0  # it has announced a restart within this time


class SetWorkerMode(ClientCommand, frozen=True, kw_only=True, tag="worker.mode"):
    """`open` takes work; `cordoned` takes no new work; `draining` takes none and is to leave."""

    rules = Rules(Can.OPERATE, CLUSTER, Audit("worker", "{cmd.worker}", _describe_mode))
    worker: WorkerId
    mode: str
    timeout_ms: Since2[int | None] = None  # of `draining`, then what runs is killed; None: never
    reason: Since8[str] = ""  # for the audit log


class DescribeWorker(Command, frozen=True, kw_only=True, tag="worker.describe"):
    """Where others reach the services of a worker, and which ports Titan may pick for them.

    Workers of one `machine` share its ports. Follows `JoinWorker` once every master can read it.
    """

    rules = LEADER_ONLY
    weight = 16
    since: ClassVar[int] = 2

    worker: WorkerId
    host: str
    machine: str
    ports: tuple[int, int]  # first and last; (0, 0) to record only `reads`
    reads: Since7[int] = 0  # the version of declarations that it can read
    found_host: Since8[str] = ""  # see `Worker`
    publish_ports: Since11[tuple[int, int]] = (0, 0)  # see `Worker`


class ReportBuild(Command, frozen=True, kw_only=True, tag="attempt.build"):
    """What a live attempt waits for before its process starts; "" once it does not."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    since: ClassVar[int] = 7
    worker: WorkerId
    attempt: AttemptId
    text: str = ""


class AcknowledgeRoutes(Command, frozen=True, kw_only=True, tag="worker.routes"):
    """The worker's proxy has no route to a replica that had ended at this `index` of the log.

    `services` are the qualified names of those that it routes to, if the state lacks them.
    """

    growth = Growth.NONE
    rules = LEADER_ONLY
    since: ClassVar[int] = 8
    worker: WorkerId
    index: int = 0
    services: tuple[str, ...] = ()


class ConfirmExits(Command, frozen=True, kw_only=True, tag="worker.exits"):
    """The worker has reported that nothing is left of these closed attempts of deploys' jobs."""

    growth = Growth.NONE
    rules = LEADER_ONLY
    since: ClassVar[int] = 8
    worker: WorkerId
    attempts: tuple[AttemptId, ...]


class ConfirmWorkerOff(ClientCommand, frozen=True, kw_only=True, tag="worker.off"):
    """An offline worker, given by its ID or name, is not running: no port is withheld for its routes,
    and no deploy waits for its jobs."""

    growth = Growth.NONE
    rules = Rules(Can.OPERATE, CLUSTER, Audit("worker", "{cmd.worker}", "confirmed off"))
    is_long = True
    since: ClassVar[int] = 8
    worker: str


class SetPool(ClientCommand, frozen=True, kw_only=True, tag="pool.set"):
    """Make a pool or change one; everything is given anew. Answers "made" or "changed".

    An empty `secret` keeps the one that a webhook has. The receiving master first has the provider check
    the pool, and requires an admin unless the provider waives that.
    """

    _audit = Audit("pool", "{cmd.name}", "{result}: {cmd.workers_min} to {cmd.workers_max} workers")
    rules = Rules(Can.OPERATE, CLUSTER, _audit)
    since: ClassVar[int] = 2
    name: str
    provider: str = "local"
    capabilities: tuple[str, ...] = ()
    slots: int = 1
    resources: dict[str, int] = {}
    workers_min: int = 0
    workers_max: int = 1
    idle_ms: int = 300_000
    cooldown_ms: int = 5_000
    register_ms: int = 60_000
    url: str = ""
    secret: str = ""
    permanent: bool = False
    secret_name: Since4[str] = ""  # of the cluster's secrets, instead of `secret`
    options: Since7[dict[str, str]] = {}
    policy: Since7[WorkerPolicy | None] = None
    time_limit_ms: Since7[int] = 0  # of each worker; 0: none

    def __repr__(self) -> str:
        return f"SetPool({self.name!r}, {self.provider}, {self.workers_min}–{self.workers_max})"


def option_texts(options: Mapping[str, str | float | Sequence[str]]) -> dict[str, str]:
    """A pool's options as they are stored: text, with one line for each item of a list."""
    return {name: _option_text(name, value) for name, value in options.items()}


def _option_text(name: str, value: object) -> str:
    if isinstance(value, bool):
        return "true" if value else "false"
    if isinstance(value, str | int | float):
        return str(value)
    if isinstance(value, list | tuple):
        return "\n".join(_option_text(name, item) for item in value)
    raise UserError(f"the pool option '{name}' must be text, a number, a boolean or a list")


class RemovePool(ClientCommand, frozen=True, kw_only=True, tag="pool.remove"):
    """Start nothing for it any more; its ephemeral workers finish what they run and leave."""

    growth = Growth.NONE
    rules = Rules(Can.OPERATE, CLUSTER, Audit("pool", "{cmd.name}"))
    since: ClassVar[int] = 2
    name: str


class RecordLaunch(ClientCommand, frozen=True, kw_only=True, tag="launch.record"):
    """Workers are to be started for a pool: recorded before any provider is called.

    Refused as a whole when the pool would have more than its maximum. The ids are drawn by whoever asks;
    one that is known already is not counted again. Answers how many are new.
    """

    rules = Rules(Can.OPERATE, CLUSTER, Audit("pool", "{cmd.pool}", "launch {result}"))
    since: ClassVar[int] = 2
    pool: str
    launches: tuple[str, ...]
    master: str = ""  # the leader that asks; "" for a client


class SettleLaunch(Command, frozen=True, kw_only=True, tag="launch.settle"):
    """What a provider made of a call: `started`, `failed` (it will not come), or `ended` (it is gone).

    `queued` and `starting` report progress, `cancelled` gives up a queued launch, and `stuck` says why
    ending one failed.
    """

    rules = LEADER_ONLY
    since: ClassVar[int] = 2
    launch: str
    outcome: Annotated[str, newer_values({"queued": 7, "starting": 7, "cancelled": 7, "stuck": 7})]
    why: str = ""
    master: str = ""  # who started a local one


class ReportProvider(Command, frozen=True, kw_only=True, tag="pool.report"):
    """What a provider's listing showed: a warning, and launches that the cluster does not know."""

    growth = Growth.ONGOING
    rules = LEADER_ONLY
    since: ClassVar[int] = 7
    pool: str
    revision: int
    warning: str = ""
    orphans: tuple[str, ...] = ()


class RetireWorker(Command, frozen=True, kw_only=True, tag="worker.retire"):
    """An ephemeral worker has nothing to do and shall leave. Refused once it has work, or is permanent."""

    rules = LEADER_ONLY
    since: ClassVar[int] = 2
    worker: WorkerId
    incarnation: int


class ListWorkers(Query, frozen=True, kw_only=True, tag="workers"):
    """Workers by id → list[WorkerView]."""

    permission = Can.VIEW


class WorkerView(msgspec.Struct, frozen=True, kw_only=True):
    """A worker as people see it. `state`: online, cordoned, draining, restarting, disconnected, lost."""

    id: WorkerId
    name: str
    state: str
    capabilities: tuple[str, ...]
    slots: int
    resources: dict[str, int]
    running: int
    jobs: list[str]  # "run/job" of what it holds, at most a page
    ephemeral: bool = False  # leaves when it has been idle for long
    pool: str = ""  # that started it
    used: dict[str, int] = {}  # of its resources
    host: str = ""  # where its services are reached
    waiting: int = 0  # tasks that have lent their slots; not among `running`
    version: str = ""  # its Titan release
    outdated: bool = False  # its release is older than the master's
    policy: WorkerPolicy | None = None  # None: it accepts any job
    disconnected_ms: int = 0  # since when it is restarting or disconnected
    lost_at_ms: int = 0  # when the last of its jobs stops waiting for it; 0: never
    ends_ms: int = 0  # when its time limit makes it interrupt its jobs and leave; 0: never
    slots_used: int = 0  # what its running jobs ask for
    was_drained: bool = False  # it is `lost` after it was told to leave
    admins_only: bool = False  # its jobs could read a master's data


class ListPools(Query, frozen=True, kw_only=True, tag="pools"):
    """Pools by name → list[PoolView]."""

    permission = Can.VIEW


class LaunchView(msgspec.Struct, frozen=True, kw_only=True):
    """A launch without a worker. `state`: queued, starting or ending."""

    id: str
    state: str
    asked_ms: int
    message: str  # from the provider


class PoolView(msgspec.Struct, frozen=True, kw_only=True):
    """A pool as people see it; its secret is nobody's to see."""

    name: str
    provider: str
    capabilities: tuple[str, ...]
    slots: int
    resources: dict[str, int]
    workers_min: int
    workers_max: int
    idle_ms: int
    cooldown_ms: int
    register_ms: int
    url: str
    permanent: bool
    state: str  # active, or removed while its workers leave
    workers: int  # that have registered
    starting: int  # launches whose worker has not registered yet
    failures: int  # launches in a row that came to nothing
    last_error: str
    secret_name: str = ""  # of the cluster's secrets, by which a webhook's calls are signed
    options: dict[str, str] = {}  # of the provider
    policy: WorkerPolicy | None = None  # None: its workers accept any job
    time_limit_ms: int = 0  # of each worker; 0: none
    queued: int = 0  # those of `starting` that wait in the other system's queue
    message: str = ""  # what the provider says now: why launches fail or wait, or a warning
    launches: tuple[LaunchView, ...] = ()  # the oldest ones without a worker
