"""Services: finding their addresses, deploying, scaling, restarting and stopping them."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from msgspec.structs import replace

from titan.api.jobs import JobView
from titan.api.pipeline_commands import deploy_command
from titan.api.secrets import ListSecrets, ListSecretTimes, SecretView
from titan.api.services import (
    DeployServices,
    DeployView,
    ExitView,
    GetDeploy,
    GetService,
    GetServiceStatus,
    ListExits,
    ListServiceRevisions,
    ListServices,
    RedeployService,
    ScaleService,
    ServiceChange,
    ServiceRevision,
    ServiceStatus,
    ServiceView,
    StopService,
    StopServices,
)
from titan.api.volumes import ListVolumes, VolumeView
from titan.common.polling import Poll
from titan.common.user_log import warn
from titan.errors import Conflict, DeployFailed, NotFound, Unavailable, UserError
from titan.ids import Digest, JobId, RunId, new_run_id, strip_v1_prefix
from titan.limits import SERVICE_STABLE_MS, STOP_UNCONFIRMED_MS
from titan.sdk.caller import owner
from titan.sdk.handles import AsyncRunHandle
from titan.sdk.runs import RunsApi
from titan.spec.dates import Parameter
from titan.spec.durations import Duration, seconds_of
from titan.spec.edition_rules import Rule
from titan.spec.model import JobSpec
from titan.spec.service import ReplicasSpec
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.pipeline_file.loader import LoadedPipeline


_EXIT_POLL_S: Final = 0.2
_POLL_S: Final = 0.2
_CANCELLED: Final = "cancelled"
_OVER: Final = ("COMPLETED", "FAILED", "DEAD", "CANCELLED", "SKIPPED")


class ServicesApi(RunsApi):
    """Services of a client. A service is known by the id of its job."""

    async def list_services(
        self, name: str = "", run: object | None = None, *, unconfirmed: bool = False
    ) -> list[ServiceView]:
        """Returns the active services with their health and addresses.

        With `unconfirmed`, returns instead the stopped replicas whose processes may still run, because
        their worker is offline.
        """
        if unconfirmed and not await self._has_version(Since.UNCONFIRMED_STOPS):
            return []
        in_run = "" if run is None else str(run)
        for spelt in dict.fromkeys((name, strip_v1_prefix(name))):
            query = ListServices(name=spelt, run=in_run, unconfirmed=unconfirmed)
            found = await self._read(query, list[ServiceView])
            if found:
                return found
        return []

    async def get_service(self, name: str) -> ServiceView:
        """Returns the service that this name currently resolves to. Raises `NotFound`."""
        return await self._read(GetService(name=name), ServiceView)

    async def stop_service(self, job_id: str, run: object | None = None) -> str:
        """Stops a service and everything it started, and waits for their exit. It is not restarted.

        Without `run`, stops the deployed service and any pending replacement or, if none is deployed,
        the service in the newest run that has it. Returns `"STOPPED: DAG-<id>"`, even if it had
        already stopped. Raises `NotFound`.
        """
        await self._stop_all(await self._to_stop(job_id, run), run=run)
        return f"STOPPED: DAG-{strip_v1_prefix(job_id)}"

    async def _stop_service(self, name: str, run: object | None = None) -> JobView:
        """Stops a service and everything it started, and returns its job. It is not restarted.

        Without `run`, stops the deployed service and any pending replacement or, if none is deployed,
        the service in the newest run that has it. Raises `NotFound`, or `Conflict` if the stop is
        recorded but a replica may still run on an offline worker.
        """
        stopped = await self._to_stop(name, run)
        await self._stop_all(stopped, run=run)
        found, job = stopped[-1]
        if left := await self.list_services(job, run, unconfirmed=True):
            why = "; ".join(f"{one.name} is {one.reason}" for one in left)
            raise Conflict(f"the stop is recorded, but {why}", reason="stop_unconfirmed")
        return await self.get_job(job, found)

    async def stop_services(self, path: str | os.PathLike[str]) -> list[str]:
        """Stops the deployed services of a pipeline file together. Returns the names of those that ran."""
        await self._need_version(Since.WHOLE_DEPLOYS, what="stopping the services of a file")
        loaded = await _load(path)
        names = tuple(job.id for job in loaded.spec.jobs if job.type == "service")
        if not names:
            raise UserError(f"{os.fspath(path)} has no job of type 'service'")
        for name, status in (await self._running(names)).items():
            if status.is_deployed and (why := _why_foreign(status, loaded)):
                hint = f"stop services by name, such as: titan services stop {name}"
                raise Conflict(why, hint=hint, reason="foreign_service")
        stopped = list(await self._write(StopServices(names=names)))
        await self._await_exits(ListExits(names=names))
        return stopped

    async def _stop_all(self, stopped: list[tuple[RunId, JobId]], *, run: object | None) -> None:
        for found, job in stopped:
            await self._write(StopService(run=found, job=job))
        if await self._has_version(Since.UNCONFIRMED_STOPS):
            names = tuple(job for _, job in stopped)
            await self._await_exits(
                ListExits(names=names, run="" if run is None else stopped[0][0])
            )

    async def _await_exits(self, query: ListExits) -> None:
        """Wait until the workers have reported the exits, or are offline. Raises `Conflict`."""
        left = await self._read(query, list[ExitView])
        awaited = {one.attempt for one in left}
        limit_ms = max((one.stop_ms for one in left), default=0) + STOP_UNCONFIRMED_MS
        poll = Poll(_EXIT_POLL_S, timeout_s=limit_ms / 1000)
        while left:
            if not await poll.again():
                why = f"worker {left[0].worker} has not reported the exit of {left[0].job}"
                raise Conflict(f"the stop is recorded, but {why}", reason="stop_unconfirmed")
            left = [
                one for one in await self._read(query, list[ExitView]) if one.attempt in awaited
            ]

    async def _secret_times(self) -> dict[str, int]:
        if await self._has_version(Since.REVISION_SECRETS):
            return await self._read(ListSecretTimes(), dict[str, int])
        return {one.name: one.set_ms for one in await self._read(ListSecrets(), list[SecretView])}

    async def _running(self, names: Collection[JobId]) -> dict[JobId, ServiceStatus]:
        running = {}
        for name in names:
            with contextlib.suppress(NotFound):
                running[name] = await self.service_status(name)
        return running

    async def _to_stop(self, name: str, run: object | None) -> list[tuple[RunId, JobId]]:
        if run is None:
            live = await self.list_services(name)
            live = [view for view in live if view.name in (name, strip_v1_prefix(name))]
            deployed = {view.version: (view.run, JobId(view.name)) for view in live if view.version}
            if deployed:  # the candidate first, or it would take over
                return [deployed[version] for version in sorted(deployed)]
            if live:
                return [(live[-1].run, JobId(live[-1].name))]
        job = await self.get_job(name, run)
        return [(job.run, job.id)]

    async def service_status(self, name: str) -> ServiceStatus:
        """Returns a service with all its replicas. Raises `NotFound`."""
        await self._need_version(Since.REPLICAS, what="the status of a service")
        return await self._read(GetServiceStatus(name=name), ServiceStatus)

    async def _service_history(self, name: str) -> list[ServiceRevision]:
        """Returns the revisions of a service, newest first, as long as their runs are retained.

        Raises `NotFound` if it has none and is not running.
        """
        found = await self.service_history(name)
        if not found:
            await self.service_status(name)
        return found

    async def service_history(self, name: str) -> list[ServiceRevision]:
        """Returns the revisions of a service, newest first, as long as their runs are retained."""
        await self._need_version(Since.REPLICAS, what="the history of a service")
        return await self._read(ListServiceRevisions(name=name), list[ServiceRevision])

    async def scale_service(
        self, name: str, replicas: int | Mapping[str, int | str]
    ) -> ServiceStatus:
        """Sets the number of replicas, or a range such as `{"min": 2, "max": 10, "cpu": 70}`.

        A range without a target keeps the service's targets. Returns without waiting for the replicas.
        """
        from titan.spec.replicas import scale_for

        status = await self.service_status(name)
        scale = scale_for(replicas, before=status.scale)
        await self._write(ScaleService(run=status.run, job=status.name, replicas=scale))
        return await self.service_status(name)

    async def restart_service(self, name: str, timeout: Duration = 60.0) -> AsyncRunHandle:
        """Replaces every replica with a new one of the same version. Raises as `deploy_services`."""
        timeout = seconds_of(timeout)
        return await self._redeploy(name, action="restart", revision=0, timeout=timeout)

    async def rollback_service(
        self, name: str, revision: int | None = None, timeout: Duration = 60.0
    ) -> AsyncRunHandle:
        """Deploys an earlier revision, by default the last good one that differs from the current.

        Raises `NotFound` if its files have expired, and otherwise as `deploy_services`.
        """
        timeout = seconds_of(timeout)
        return await self._redeploy(
            name, action="rollback", revision=revision or 0, timeout=timeout
        )

    async def _redeploy(
        self, name: str, *, action: str, revision: int, timeout: float
    ) -> AsyncRunHandle:
        await self._need_version(Since.REPLICAS, what=f"a {action} of a service")
        run = new_run_id()
        await self._write(
            RedeployService(
                run=run,
                name=JobId(name),
                action=action,
                revision=revision,
                wait_ms=_wait_ms(timeout),
                owner=owner(),
            )
        )
        await self._until_rolled_out(run)
        return self._handle(run)

    async def plan_services(
        self,
        path: str | os.PathLike[str],
        *,
        parameters: dict[str, Parameter] | None = None,
        only: Sequence[str] = (),
        force: bool = False,
        prune: bool = False,
    ) -> list[ServiceChange]:
        """Returns what `deploy_services` would do to each service, and changes nothing."""
        await self._need_version(Since.REPLICAS, what="a deployment plan")
        plan = await self._plan(
            await _load(path), parameters=parameters, only=only, force=force, prune=prune
        )
        return plan.changes

    async def deploy_services(
        self,
        path: str | os.PathLike[str],
        timeout: Duration = 60.0,
        *,
        parameters: dict[str, Parameter] | None = None,
        only: Sequence[str] = (),
        force: bool = False,
        prune: bool = False,
    ) -> AsyncRunHandle:
        """Deploys the services in a pipeline file, replacing those with the same names.

        Unchanged services keep running unless `force` is set. `only` selects services by name, and
        `prune` removes those that the file no longer has. Returns the new run when all services are
        healthy and all jobs have completed, or the run of the first service if nothing had to start.
        If a job fails, a new replica exits, or a service is not healthy within `timeout` seconds, all
        services are rolled back and `DeployFailed` is raised. In edition 1, a job that is unrelated to the
        services raises it without a rollback.
        """
        timeout = seconds_of(timeout)
        loaded, plan = await _load(path), None
        if only or prune or await self._has_version(Since.REPLICAS):
            await self._need_version(Since.REPLICAS, what="deploying only some services")
            plan = await self._plan(
                loaded, parameters=parameters, only=only, force=force, prune=prune
            )
            for warning in plan.warnings:
                warn("deploy_plan", warning, once=False)
        return await self._deploy(loaded, plan, timeout=timeout, parameters=parameters)

    async def _plan(
        self,
        loaded: LoadedPipeline,
        *,
        parameters: dict[str, Parameter] | None,
        only: Sequence[str],
        force: bool,
        prune: bool,
    ) -> Plan:
        from titan.pipeline_file.service_plan import fingerprints

        if prune:
            if only:
                raise UserError("prune needs the whole file, so it cannot be combined with only")
            await self._need_version(Since.WHOLE_DEPLOYS, what="removing services in a deploy")

        checked = deploy_command(
            loaded.spec, run=RunId(""), bundle=Digest(""), wait_ms=1, parameters=parameters
        )
        has_secrets = any(job.secrets for job in loaded.spec.jobs)
        prints = await asyncio.to_thread(
            fingerprints,
            loaded,
            parameters=checked.parameters,
            secrets_set_ms=await self._secret_times() if has_secrets else {},
        )
        running = await self._running(prints)
        names = (only,) if isinstance(only, str) else only
        has_volumes = any(job.volumes for job in loaded.spec.jobs)
        volumes = await self._read(ListVolumes(), list[VolumeView]) if has_volumes else []
        existing = {one.name for one in volumes if one.state != "pending" or one.restores}
        plan = make_plan(
            loaded.spec.jobs,
            prints,
            running,
            only=names,
            force=force,
            volumes=existing,
            removed=await self._orphans(loaded) if prune else {},
            is_whole=await self._has_version(Since.WHOLE_DEPLOYS),
        )
        return _with_owners(plan, loaded, running)

    async def _orphans(self, loaded: LoadedPipeline) -> dict[JobId, RunId]:
        """The services that a file of this pipeline's name has deployed, and that this one lacks."""
        declared = {job.id for job in loaded.spec.jobs}
        return {
            JobId(one.service): one.run
            for one in await self.list_services()
            if one.version == "current"
            and one.run_name == loaded.spec.name
            and one.service not in declared
        }

    async def _deploy(
        self,
        loaded: LoadedPipeline,
        plan: Plan | None,
        *,
        timeout: float,
        parameters: dict[str, Parameter] | None,
    ) -> AsyncRunHandle:
        """`plan` is None for a cluster before version 7, which replaces each service by itself."""
        run = new_run_id()
        async with self._bundled(loaded) as (bundle, times):
            command = deploy_command(
                loaded.spec,
                run=run,
                bundle=bundle,
                source_file=loaded.source.digest,
                bundle_times=times,
                wait_ms=_wait_ms(timeout),
                parameters=parameters,
                owner=owner(),
            )
        if plan is not None:
            is_strict = plan.is_whole and Rule.STRICT_DEPLOYS.applies(loaded.edition)
            command = replace(plan.applied_to(command), is_strict=is_strict)
        await self._write(command)
        if plan is None:
            await self._until_current(
                run, [one.id for one in command.jobs if one.type == "service"]
            )
            return self._handle(run)
        if plan.jobs or plan.awaits_scales:
            await self._until_rolled_out(run)
        elif plan.is_whole:
            for name in plan.kept:
                await self._until_steady(name, timeout=timeout)
        for job in () if plan.is_whole else plan.awaited:
            await self._until_completed(run, job, timeout=timeout)
        for name, scale in () if plan.awaits_scales else plan.scales.items():
            await self._until_scaled(name, scale.min, timeout=timeout)
        return self._handle(run if plan.jobs else next(iter(plan.kept.values())))

    async def _until_completed(self, run: RunId, name: JobId, *, timeout: float) -> None:
        """Before version 8, no rollout waits for a job whose dependent services are unchanged."""
        poll = Poll(_POLL_S, timeout_s=timeout)
        while (job := await self.get_job(name, run)).state != "COMPLETED":
            if job.state in _OVER or not await poll.again():
                when = "" if job.state in _OVER else f" after {timeout:g} seconds"
                why = f": {job.reason}" if job.reason else ""
                raise DeployFailed(
                    f"'{name}' of run {run} is {job.state}{when}{why}\n"
                    "an unchanged service depends on it; nothing was rolled back",
                    hint=f"titan logs {name} --run {run}",
                )

    async def _until_scaled(self, name: JobId, count: int, *, timeout: float) -> None:
        """Before version 8, no rollout waits for added replicas. Each has `timeout`."""
        most = -1
        while (status := await self.service_status(name)).ready < count:
            if status.ready > most:
                most, poll = status.ready, Poll(_POLL_S, timeout_s=timeout)
            if not await poll.again():
                why = next((f": {one.reason}" for one in status.replicas if one.reason), "")
                raise DeployFailed(
                    f"service '{name}' has {status.ready} of {count} replicas ready{why}\n"
                    "it keeps trying; nothing was rolled back",
                    hint=f"titan services list {name}",
                )

    async def _until_steady(self, name: JobId, *, timeout: float) -> None:
        """A deploy that starts nothing has no rollout to judge its unchanged services."""
        poll, why = Poll(_POLL_S, timeout_s=timeout + SERVICE_STABLE_MS / 1000), "it was stopped"
        with contextlib.suppress(NotFound):
            while not any(map(_is_steady, found := (await self.service_status(name)).replicas)):
                if not await poll.again():
                    reasons = (one.reason for one in found if one.health != "healthy")
                    why = next(filter(None, reasons), "it keeps exiting")
                    break
            else:
                return
        raise DeployFailed(
            f"the unchanged service '{name}' is not healthy: {why}\nnothing was rolled back",
            hint=f"titan logs {name}",
        )

    async def _until_rolled_out(self, run: RunId) -> None:
        try:
            await self._until_verdict(run)
        except Unavailable as error:
            raise type(error)(
                f"{error}\nthe deploy of run {run} continues when a master is available,"
                " and may still succeed or roll back",
                hint=f"titan status {run}",
            ) from error

    async def _until_verdict(self, run: RunId) -> None:
        poll = Poll(_POLL_S, timeout_s=None)  # the rollout has its own deadlines
        if await self._has_version(Since.WHOLE_DEPLOYS):
            while (view := await self._read(GetDeploy(run=run), DeployView)).status.startswith(
                "rolling"
            ):
                await poll.again()
            if view.status == "failed":
                raise _failure(view)
            if view.failed_jobs:
                raise DeployFailed(
                    f"these jobs of run {run} have failed: {', '.join(view.failed_jobs)}\n"
                    "no service depends on them, so the services stay deployed\n"
                    "if a job must not decide the deploy, give it `allow_failure: true`",
                    hint=f"titan logs {view.failed_jobs[0]} --run {run}",
                )
            if view.waiting_for:
                warn(
                    "unfinished_deploy_job",
                    f"the services are deployed, but these jobs of run {run} have not ended: "
                    f"{', '.join(view.waiting_for)}; with "
                    "`edition: 3`, a deploy waits for them and rolls back if one fails",
                )
            return
        while found := await self._read(ListServiceRevisions(run=run), list[ServiceRevision]):
            if not any(one.status in ("rolling", "rolling_back") for one in found):
                break
            await poll.again()
        if found and (first := found[0]).reason:
            names = ", ".join(one.name for one in found)
            raise DeployFailed(
                f"'{first.failed_job}' of run {run} failed: {first.reason}\nrolled back: {names}",
                hint=f"titan logs {first.failed_job} --run {run}",
            )

    async def _until_current(self, run: RunId, names: list[JobId]) -> None:
        """Until each service is the one to use, or has ended."""
        async for _ in self.watch_run(run):
            views = {view.name: view for view in await self.list_services(run=run)}
            if all(name not in views or views[name].version == "current" for name in names):
                break
        await self._raise_if_ended(run, names)

    async def _raise_if_ended(self, run: RunId, names: list[JobId]) -> None:
        failed = {}
        for name in names:
            job = await self.get_job(name, run)
            if job.state in _OVER:
                failed[name] = f"service '{name}' of run {run} is {job.state}: {job.reason}"
        if failed:
            hint = f"titan logs {next(iter(failed))} --run {run}"
            raise DeployFailed("\n".join(failed.values()), hint=hint)


def _is_steady(replica: ServiceView) -> bool:
    is_stable = time.time() * 1000 - replica.since_ms >= SERVICE_STABLE_MS
    is_serving = replica.health == "healthy" and replica.in_rotation
    return replica.health == "sleeping" or (is_serving and (is_stable or not replica.restarts))


def _failure(view: DeployView) -> DeployFailed:
    lists = {
        "rolled back": (*view.services, *view.scaled),
        "ran, and not undone": [
            one for one in view.started if one != view.failed_job and one not in view.unconfirmed
        ],
        "the previous version is not healthy either": view.down,
    }
    lines = [f"'{view.failed_job}' of run {view.run} failed: {view.reason}"]
    hint = f"titan logs {view.failed_job} --run {view.run}"
    if view.reason.startswith("it did not start"):  # it has no log
        hint = "titan workers list; if it only needs more time, deploy with a longer --timeout"
        if "slot" in view.reason:
            hint = (
                "services keep their slots: give light ones `resources: {slots: 0}`, or add slots"
            )
    if view.failed_job in view.kept:
        which = f"the unchanged service '{view.failed_job}'"
        lines = [f"the deploy of run {view.run} failed because of {which}: {view.reason}"]
        hint = f"titan logs {view.failed_job}"
    if view.reason == _CANCELLED:  # a cancelled run names its first job, which is not at fault
        lines, hint = [f"the deploy of run {view.run} was cancelled"], f"titan status {view.run}"
    lines += [f"{what}: {', '.join(names)}" for what, names in lists.items() if names]
    if view.is_after_service:
        lines.append("if this job must not decide the deploy, give it `allow_failure: true`")
    for job, worker in view.unconfirmed.items():
        lines.append(f"outcome unknown: '{job}' may still be running on worker {worker}")
        hint = (
            "check what it has done; this file's jobs cannot be deployed until that worker confirms"
            f" the exit, or if its machine is off: titan workers confirm-off {worker}"
        )
    for name in () if view.unconfirmed else view.scaled:
        if view.failed_job == f"{name}.scale":  # it has no log
            hint = f"titan services list {name}"
    return DeployFailed("\n".join(lines), hint=hint)


def _wait_ms(timeout_s: float) -> int:
    return max(1, round(timeout_s * 1000))


async def _load(path: str | os.PathLike[str]) -> LoadedPipeline:
    from titan.pipeline_file.loader import load_pipeline

    return await asyncio.to_thread(load_pipeline, path)


# The plan of a deploy: which services of a file start, and which keep running.


class Plan(NamedTuple):
    """`jobs` are those of the new run; none if nothing has to start."""

    changes: list[ServiceChange]
    jobs: tuple[JobSpec, ...]
    fingerprints: dict[JobId, dict[str, str]]
    kept: dict[JobId, RunId]
    scales: dict[JobId, ReplicasSpec]
    awaited: tuple[JobId, ...] = ()  # jobs that kept services depend on, such as migrations
    removed: Mapping[JobId, RunId] = {}
    is_whole: bool = False  # the cluster judges the jobs too
    warnings: tuple[str, ...] = ()

    @property
    def awaits_scales(self) -> bool:
        """Whether the cluster judges the changes of the number of replicas."""
        return self.is_whole and bool(self.scales)

    def applied_to(self, command: DeployServices) -> DeployServices:
        """The command for the whole file, reduced to this plan."""
        return replace(
            command,
            action="deploy",
            jobs=self.jobs,
            fingerprints=self.fingerprints,
            kept=self.kept,
            scales=self.scales,
            awaited=self.awaited if self.is_whole else (),
            removed=dict(self.removed),
            awaits_scales=self.awaits_scales,
        )


def make_plan(
    jobs: tuple[JobSpec, ...],
    fingerprints: Mapping[JobId, dict[str, str]],
    running: Mapping[JobId, ServiceStatus],
    *,
    only: Collection[str] = (),
    force: bool = False,
    volumes: Collection[str] = (),
    removed: Mapping[JobId, RunId] | None = None,
    is_whole: bool = True,
) -> Plan:
    """Compare the file's services with the running ones. `volumes` exist already. Raises `UserError`."""
    from titan.pipeline_file.service_plan import (
        in_volume_order,
        selected,
        sharing_volumes,
        steps_of,
        without,
    )

    jobs = selected(jobs, only) if only else jobs
    jobs = in_volume_order(jobs) if is_whole else jobs
    plan = Plan([], (), {}, {}, {}, removed=removed or {}, is_whole=is_whole)
    for spec in jobs:
        if spec.id not in fingerprints:
            continue
        status = running.get(spec.id)
        sharing = ", ".join(sharing_volumes(spec, jobs)) if is_whole else ""
        if only and spec.id not in only:
            if sharing:
                why = f"service '{spec.id}' is not selected, but must stop for {sharing}"
                raise UserError(why, hint=f"add --only {spec.id}")
            if status is None or not status.is_deployed:
                why = f"service '{spec.id}' is needed, but not deployed"
                raise UserError(why, hint=f"add --only {spec.id}")
            change = ServiceChange(name=spec.id, action="keep", detail="not selected")
        else:
            change = _change(spec, fingerprints[spec.id], status, force=force)
            if sharing and change.action in ("keep", "scale"):
                change = replace(
                    change, action="replace", detail=f"its volume is needed by {sharing}"
                )
            change = _with_new_volumes(change, spec, existing=volumes)
            if is_whole and change.action in ("create", "replace"):
                change = replace(change, steps=steps_of(spec, jobs, is_running=status is not None))
        plan.changes.append(change)
        if status is None or change.action == "replace":
            plan.fingerprints[spec.id] = fingerprints[spec.id]
            continue
        plan.kept[spec.id] = status.run
        if change.action == "scale" and spec.replicas is not None:
            plan.scales[spec.id] = spec.replicas
    gone = "no longer in the file"
    plan.changes.extend(
        ServiceChange(name=one, action="remove", detail=gone) for one in plan.removed
    )
    kept = [spec for spec in jobs if spec.id in plan.kept and spec.trigger == "all_success"]
    services = {spec.id for spec in jobs if spec.type == "service"}
    awaited = dict.fromkeys(one for spec in kept for one in spec.depends_on if one not in services)
    return plan._replace(jobs=without(jobs, plan.kept), awaited=tuple(awaited))


def _why_foreign(status: ServiceStatus, loaded: LoadedPipeline) -> str:
    """Says so if a file of another name has started the service."""
    own = loaded.spec.name
    other = next((one.run_name for one in status.replicas if one.run == status.run), own)
    return "" if other == own else f"service '{status.name}' belongs to '{other}', not to '{own}'"


def _with_owners(
    plan: Plan, loaded: LoadedPipeline, running: Mapping[JobId, ServiceStatus]
) -> Plan:
    """A namespace has one service of a name, so two applications would share it. Raises `Conflict`."""
    changes, warnings = [], []
    for change in plan.changes:
        status = running.get(change.name)
        if status is None or not (why := _why_foreign(status, loaded)):
            changes.append(change)
            continue
        if status.is_deployed and Rule.OWNED_SERVICES.applies(loaded.edition):
            hint = (
                "rename the service, or deploy to another namespace; to take it over,"
                f" first run: titan services stop {change.name}"
            )
            raise Conflict(why, hint=hint, reason="foreign_service")
        effect = "takes it over, with its clients" if change.action == "replace" else "shares it"
        warnings.append(f"warning: {why}; this deploy {effect}")
        changes.append(replace(change, detail=f"{change.detail}; {warnings[-1]}"))
    return plan._replace(changes=changes, warnings=tuple(warnings))


def _with_new_volumes(
    change: ServiceChange, spec: JobSpec, *, existing: Collection[str]
) -> ServiceChange:
    """A mistyped name would otherwise start a database on an empty folder without a word."""
    from titan.spec.volumes import persistent

    notes = [f"volume '{name}' starts empty" for name in persistent(spec) if name not in existing]
    return replace(change, detail="; ".join(filter(None, (change.detail, *notes))))


def _change(
    spec: JobSpec, fingerprint: dict[str, str], status: ServiceStatus | None, *, force: bool
) -> ServiceChange:
    from titan.pipeline_file.service_plan import FILES, differences
    from titan.spec.replicas import in_words

    if status is None:
        detail = f"replicas: {in_words(spec.replicas)}" if spec.replicas else ""
        return ServiceChange(name=spec.id, action="create", detail=detail)
    changed = differences(fingerprint, status.fingerprint)
    if not status.fingerprint or not status.is_deployed:
        detail = f"started by run {status.run}"
    elif changed == [FILES] and spec.watch is None:
        detail = f"changed: {FILES} (without `watch`, every file in the project counts)"
    elif changed:
        detail = f"changed: {', '.join(changed)}"
    elif force or not (status.ready or status.is_resuming or status.wanted == 0):
        detail = "forced" if force else "no replica is healthy"
    elif status.failed:
        detail = f"{status.failed} of {status.wanted} replicas have failed"
    elif spec.replicas not in (None, status.scale):
        detail = f"replicas: {in_words(status.scale)} -> {in_words(spec.replicas)}"
        return ServiceChange(name=spec.id, action="scale", detail=detail)
    else:
        return ServiceChange(name=spec.id, action="keep", detail="unchanged")
    return ServiceChange(name=spec.id, action="replace", detail=detail)
