"""Services: commands and queries. Handlers: `titan/fsm/services`."""

from __future__ import annotations

from typing import ClassVar

import msgspec

from titan.api.base import ClientCommand, Command, Query
from titan.api.rules import LEADER_ONLY, RUN, Audit, Can, Growth, Rules, had_effect
from titan.ids import AttemptId, Digest, JobId, RunId, WorkerId
from titan.spec.model import JobSpec
from titan.spec.versions import Since7


def _service_names(cmd: DeployServices, _: object) -> str:
    return ", ".join(job.id for job in cmd.jobs[:8])


class DeployServices(ClientCommand, frozen=True, kw_only=True, tag="service.deploy"):
    """Create a run whose services replace those of the same names once they are healthy.

    One that is not within `wait_ms` is ended and the version before it stays. The same run id again
    has no effect.
    """

    _audit = Audit("service", _service_names, "run {cmd.run}", when=had_effect)
    rules = Rules(Can.START_RUNS, RUN, _audit, caller="owner")
    since: ClassVar[int] = 2

    run: RunId
    name: str
    jobs: tuple[JobSpec, ...]
    wait_ms: int
    bundle: Digest = Digest("")
    parameters: dict[str, str | int | float | bool | None] = {}
    owner: str = ""
    source_file: Since7[Digest] = Digest("")  # the submitted YAML: see `spec/source_file.py`
    bundle_times: Since7[Digest] = Digest("")  # modification times of the files in `bundle`


class StopService(ClientCommand, frozen=True, kw_only=True, tag="service.stop"):
    """End a service for good: everything of it is killed and it is not started again."""

    growth = Growth.NONE
    rules = Rules(Can.CHANGE_RUNS, RUN, Audit("service", "{cmd.job}", "run {cmd.run}"))
    since: ClassVar[int] = 2

    run: RunId
    job: JobId


class SetServiceHealth(Command, frozen=True, kw_only=True, tag="service.health"):
    """A worker tells that the health of a live attempt has changed, or why it is still starting."""

    rules = LEADER_ONLY
    since: ClassVar[int] = 2

    attempt: AttemptId
    health: str  # healthy, unhealthy, or starting until it was one of the two
    detail: str = ""  # one line for people


class ListServices(Query, frozen=True, kw_only=True, tag="services"):
    """Services that have not ended, oldest run first → list[ServiceView], at most a page."""

    permission = Can.VIEW
    name: str = ""  # exact
    run: str = ""


class GetService(Query, frozen=True, kw_only=True, tag="service"):
    """The service that others are to use under a name → ServiceView, or not_found.

    The deployed version; else that of the newest run that has a service of this name which has not ended.
    """

    permission = Can.VIEW
    name: str


class ServiceView(msgspec.Struct, frozen=True, kw_only=True):
    """A service as people see it. `version`: current or candidate for deployed ones, else ""."""

    name: str
    run: RunId
    run_name: str
    state: str  # of its job
    health: str  # starting, healthy, unhealthy, crash-loop
    address: str  # host:port where it listens, or listened last; "" before its first start
    worker: WorkerId
    reason: str
    restarts: int
    since_ms: int  # when its health changed last
    version: str
    attempt: AttemptId  # the live one, 0 when there is none
    deadline_ms: int = 0  # of a candidate
