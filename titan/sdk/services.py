"""The plan of a deploy: which services of a file start, and which keep running."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from titan.api.services import (
    DeployServices,
    ServiceChange,
    ServiceStatus,
)
from titan.errors import UserError
from titan.ids import JobId, RunId
from titan.spec.model import JobSpec
from titan.spec.service import ReplicasSpec


class Plan(NamedTuple):
    """`jobs` are those of the new run; none if nothing has to start."""

    changes: list[ServiceChange]
    jobs: tuple[JobSpec, ...]
    fingerprints: dict[JobId, dict[str, str]]
    kept: dict[JobId, RunId]
    scales: dict[JobId, ReplicasSpec]
    awaited: tuple[JobId, ...] = ()  # jobs that kept services depend on, such as migrations
    removed: Mapping[JobId, RunId] = {}
    warnings: tuple[str, ...] = ()

    def applied_to(self, command: DeployServices) -> DeployServices:
        """The command for the whole file, reduced to this plan."""
        return replace(
            command,
            action="deploy",
            jobs=self.jobs,
            fingerprints=self.fingerprints,
            kept=self.kept,
            scales=self.scales,
            awaited=self.awaited,
            removed=dict(self.removed),
            awaits_scales=bool(self.scales),
            is_strict=True,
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
    jobs = in_volume_order(jobs)
    plan = Plan([], (), {}, {}, {}, removed=removed or {})
    for spec in jobs:
        if spec.id not in fingerprints:
            continue
        status = running.get(spec.id)
        sharing = ", ".join(sharing_volumes(spec, jobs))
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
            if change.action in ("create", "replace"):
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
