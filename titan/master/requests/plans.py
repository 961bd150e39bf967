"""Answers `PlanChange`: what a command that destroys, replaces or repeats would do now.

A plan's ID is a digest of its sentences, except those that are a `Remark`.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from titan.api.channels import ChannelView, ListChannels, RemoveChannel
from titan.api.commands import decode_client_command
from titan.api.files import ArtifactView, DeleteArtifact, GetArtifact
from titan.api.keyed_objects import CloseObject, ListObjects, ObjectView
from titan.api.mutations import MutateRun, Rerun, RerunFailed, UseCode
from titan.api.namespaces import RemoveNamespace
from titan.api.notes import ListNotes, NoteView, RemoveNote
from titan.api.operations.lists import one_named
from titan.api.pipelines import DeletePipeline, GetPipeline, PipelineView
from titan.api.plans import UNCHANGED, Plan, PlanChange, plan_id
from titan.api.repair_batches import affected_by
from titan.api.repairs import PlanRepair, Repair, RepairPlan, RepairRun, repair_words, run_title
from titan.api.rules import Can, counted
from titan.api.runs import CancelJob, CancelRun, DeleteRun, GetRun, RetryJob, RunView
from titan.api.schedules import DeleteSchedule, GetSchedule, ScheduleView
from titan.api.secrets import ListSecrets, RemoveSecret, SecretView
from titan.api.security import (
    GetTrust,
    JoinTokenView,
    ListOwned,
    OwnedView,
    RemoveUser,
    RevokeAccessToken,
    RevokeJoinToken,
    TrustView,
)
from titan.api.services import ListServices, ServiceView, StopService, StopServices
from titan.api.states import JobState
from titan.api.storage import PruneRuns
from titan.api.tables import GetTable, ListTables, TableDetail, TablePage
from titan.api.triggers import DeleteTrigger, GetTrigger, ShareTable, TriggerView
from titan.api.volumes import (
    AdoptFolder,
    DeleteFolder,
    DeleteVolume,
    FolderView,
    ListVolumes,
    RestoreVolume,
    VolumeView,
)
from titan.api.workers import (
    ListPools,
    ListWorkers,
    PoolView,
    RemovePool,
    SetWorkerMode,
    WorkerView,
)
from titan.errors import Conflict, NotFound, UserError
from titan.fsm.cluster import definition_plan
from titan.fsm.dates.superseded import leads_to_table
from titan.fsm.jobs.retention import why_not_deleted
from titan.fsm.secrets import uses
from titan.master.history.reading import Reading
from titan.security.permissions import Principal, need
from titan.spec.byte_sizes import format_size
from titan.spec.secrets import is_allowed
from titan.wire.messages import WriteDone
from titan.wire.refusals import refusal

_NAMES_SHOWN: Final = 5
Owned = Callable[[ListOwned], Awaitable[list[OwnedView]]]


class Remark(str):
    """A sentence that changes while work goes on, and so does not outdate its plan."""

    __slots__ = ()


class Facts(str):
    """A sentence that sums up more than it shows. A change to any of that outdates its plan."""

    about: object

    def __new__(cls, text: str, about: object) -> Facts:
        sentence = super().__new__(cls, text)
        sentence.about = about
        return sentence


async def plan_change(
    reading: Reading, query: PlanChange, *, owned: Owned, by: Principal, now_ms: int
) -> Plan:
    """Raises `NotFound`, and the refusals that can be foreseen."""
    if query.secret:
        effects = _of_new_secret(reading, query.secret, allowed=query.allowed)
    else:
        try:
            command = decode_client_command(query.command)
        except msgspec.DecodeError as error:
            raise UserError(f"invalid client command: {error}") from None
        if isinstance(command, RemoveUser | RevokeAccessToken | RevokeJoinToken):
            # These plans show what only admins may list.
            need(by, Can.MANAGE_ACCESS.right, what=Can.MANAGE_ACCESS.about)
        if isinstance(command, RemoveUser):
            effects = _of_user(await owned(ListOwned(name=command.name)), command)
        elif isinstance(command, PruneRuns):
            effects = await _of_pruning(reading, until_ms=now_ms - command.older_than_ms)
        else:
            effects = await _effects(command, reading)
    facts = [getattr(text, "about", text) for text in effects if not isinstance(text, Remark)]
    return Plan(list(map(str, effects)), plan_id(facts)) if effects else UNCHANGED


@functools.singledispatch
async def _effects(command: object, _reading: Reading) -> list[str]:
    raise UserError(f"{type(command).__name__} has no plan")


def _some(names: Iterable[str]) -> str:
    names = list(dict.fromkeys(names))
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more


def _naming(text: str, names: Sequence[str]) -> list[str]:
    """Return the sentence with some names in place of `{}`, unless there are none."""
    return [Facts(text.replace("{}", _some(names)), (text, sorted(set(names))))] if names else []


# --- runs and jobs --------------------------------------------------------------------------------


@_effects.register
async def _of_cancel(command: CancelRun | CancelJob, reading: Reading) -> list[str]:
    jobs = (command.job,) if isinstance(command, CancelJob) else ()
    repair = Repair(
        action="cancel", runs=(command.run,), jobs=jobs, clean_up=command.clean_up and not jobs
    )
    return _repair_effects(await _repair_plan(reading, repair))


@_effects.register
async def _of_deletion(command: DeleteRun, reading: Reading) -> list[str]:
    view: RunView = await reading.answer(GetRun(run=command.run))
    state = reading.whole
    if why := why_not_deleted(state, state.runs[view.id]):
        raise Conflict(why.why, reason=why.code)
    jobs = counted(sum(view.jobs.values()), "job")
    text = f"This deletes run {view.id} ({view.name}) with {jobs}, including logs and artifacts."
    subruns = _naming("Its sub-runs go too: {}.", list(state.families.get(view.id, ())))
    return [
        Facts(text, (view.id, view.revision, view.ended_ms)),
        *subruns,
        "Reports of usage no longer count it.",
    ]


async def _of_pruning(reading: Reading, *, until_ms: int) -> list[str]:
    runs = counted(await reading.count_ended(until_ms=until_ms), "finished run")
    return [f"This deletes {runs} of {reading.namespace}, including logs and artifacts."]


@_effects.register
async def _of_note(command: RemoveNote, reading: Reading) -> list[str]:
    notes: list[NoteView] = await reading.answer(ListNotes(run=command.run))
    found = [note for note in notes if note.number == command.number]
    return [f"This deletes the note of {note.by or 'somebody'}: {note.text}" for note in found]


@_effects.register
async def _of_retry(command: RetryJob, reading: Reading) -> list[str]:
    plan = await _repair_plan(reading, Repair(runs=(command.run,), jobs=(command.job,)))
    await reading.include(command.run)
    run = reading.whole.runs[command.run]
    job = run.jobs[command.job]
    if job.state is JobState.COMPLETED and not leads_to_table(reading.whole, run, job):
        alone = replace(plan.runs[0], following=[], following_count=0)
        plan = replace(plan, runs=[alone], dependents=[])
    return _repair_effects(plan)


@_effects.register
async def _of_rerun(command: MutateRun, reading: Reading) -> list[str]:
    if not all(isinstance(edit, Rerun | RerunFailed) for edit in command.edits):
        raise UserError("only the edits that rerun jobs have a plan")
    jobs = tuple(edit.job for edit in command.edits if isinstance(edit, Rerun))
    return _repair_effects(await _repair_plan(reading, Repair(runs=(command.run,), jobs=jobs)))


@_effects.register
async def _of_repair(command: RepairRun, reading: Reading) -> list[str]:
    repair = Repair(
        action=command.action,
        runs=(command.run,),
        jobs=command.jobs,
        latest=bool(command.version),
        code="new" if command.code else "",
        keep_completed=command.keep_completed,
        keep_steps=command.keep_steps,
        old_code=command.old_code,
        start_over=command.start_over,
        clean_up=command.clean_up,
    )
    return _repair_effects(await _repair_plan(reading, repair, code=command.code), command.code)


async def _repair_plan(
    reading: Reading, repair: Repair, *, code: UseCode | None = None
) -> RepairPlan:
    plan: RepairPlan = await reading.answer(PlanRepair(repair=repair))
    if code is not None:
        plan = await reading.answer(
            PlanRepair(repair=repair, codes=dict.fromkeys(plan.projects.values(), code))
        )
    for run in plan.refused:
        raise refusal(WriteDone(index=0, rejected=run.refused, why=run.why)) or UserError(run.why)
    return plan


def _repair_effects(plan: RepairPlan, code: UseCode | None = None) -> list[str]:
    run, title = plan.runs[0], run_title(plan.runs[0])
    text = f"In {title}, this {repair_words(run, plan.action, dry_run=True)}."
    if run.new_run:
        text = f"The {title} {repair_words(run, plan.action, dry_run=True)}."
    following = [f"It would then run {dependent.words}." for dependent in plan.dependents]
    codes = [] if code is None else [code]
    new_code = [Remark("It takes the new code.")] * len(codes)
    return [Facts(text, affected_by(plan, codes)), *new_code, *following]


# --- definitions ----------------------------------------------------------------------------------


@_effects.register
async def _of_pipeline(command: DeletePipeline, reading: Reading) -> list[str]:
    pipeline: PipelineView = reading.read(GetPipeline(name=command.name, version=command.version))
    if command.version:
        text = f"This deletes version {command.version} of {command.name}."
        return [Facts(text, (text, pipeline.saved_ms))]
    versions = counted(len(pipeline.versions), "version")
    effects: list[str] = [
        Facts(
            f"This deletes {versions} of {command.name}.",
            (command.name, pipeline.versions, pipeline.saved_ms),
        )
    ]
    effects += definition_plan.plan(reading.state, (command,))[command.name].warnings
    page: TablePage = reading.read(ListTables(pipeline=command.name))
    effects += _naming(
        "Nothing makes these tables any more: {}.", [table.name for table in page.tables]
    )
    readers: list[str] = []
    for table in page.tables:
        readers += reading.read(GetTable(name=table.name)).readers
        await asyncio.sleep(0)
    return effects + _naming("These pipelines wait for them: {}.", readers)


@_effects.register
async def _of_schedule(command: DeleteSchedule, reading: Reading) -> list[str]:
    schedule: ScheduleView = reading.read(GetSchedule(name=command.name))
    text = f"This deletes the schedule that starts {schedule.pipeline} at {schedule.spec.cron}."
    effects: list[str] = [Facts(text, (schedule.name, schedule.revision))]
    if schedule.backfill_until_ms:
        effects.append("Its backfill ends.")
    if schedule.queued:
        effects.append(Remark(f"It drops {counted(len(schedule.queued), 'queued time')}."))
    return effects


@_effects.register
async def _of_trigger(command: DeleteTrigger, reading: Reading) -> list[str]:
    trigger: TriggerView = reading.read(GetTrigger(name=command.name))
    effects: list[str] = [
        Facts(
            f"This deletes the trigger that starts {trigger.pipeline}.",
            (trigger.name, trigger.spec),
        )
    ]
    return effects + _naming(
        "These waiting dates do not run: {}.", [date.date for date in trigger.dates]
    )


@_effects.register
async def _of_share(command: ShareTable, reading: Reading) -> list[str]:
    table: TableDetail = reading.read(GetTable(name=command.name))
    if command.is_shared or command.reader not in table.shared_with:
        return []
    return [f"The pipelines of {command.reader} wait for {table.name} until it is shared again."]


def _secret(reading: Reading, name: str) -> SecretView | None:
    return next((secret for secret in reading.read(ListSecrets()) if secret.name == name), None)


@_effects.register
async def _of_secret(command: RemoveSecret, reading: Reading) -> list[str]:
    if (secret := _secret(reading, command.name)) is None:
        raise NotFound(f"secret '{command.name[:200]}' not found")
    text = Facts(f"This deletes the secret {secret.name}.", (secret.name, secret.set_ms))
    return [text, *_naming("These fail until you set it again: {}.", secret.needed_by)]


def _of_new_secret(reading: Reading, name: str, *, allowed: Sequence[str] | None) -> list[str]:
    if (secret := _secret(reading, name)) is None:
        return [f"This creates the secret {name[:200]}."]
    text = Facts(
        f"This changes the secret {name}, which {secret.set_by or 'somebody'} has set.",
        (name, secret.set_ms),
    )
    allowed = secret.allowed if allowed is None else allowed
    excluded = [
        use.description
        for use in uses.declared(reading.state)
        if use.secret == name and not is_allowed(allowed, use.names)
    ]
    users = [use for use in secret.needed_by if use not in excluded]
    return [
        text,
        *_naming("Only these pipelines may use it: {}.", allowed),
        *_naming("These use it when they next start: {}.", users),
        *_naming("These fail, because they may not use it: {}.", excluded),
    ]


@_effects.register
async def _of_channel(command: RemoveChannel, reading: Reading) -> list[str]:
    channel: ChannelView = one_named("channel", reading.read(ListChannels()), command.name)
    text = Facts(f"This deletes the channel to {channel.address}.", (channel.name, channel.set_ms))
    return [text, Remark(f"It drops {counted(channel.waiting, 'pending notification')}.")]


# --- services and data ----------------------------------------------------------------------------


@_effects.register
async def _of_stop(command: StopService | StopServices, reading: Reading) -> list[str]:
    """A deployed service ends with the version that is to replace it."""
    found: list[ServiceView]
    if isinstance(command, StopService):
        found = await reading.answer(ListServices(name=command.job, run=command.run))
    else:
        named = [await reading.answer(ListServices(name=name)) for name in set(command.names)]
        found = [one for replicas in named for one in replicas if one.version]
    text = f"This stops {counted(len(found), 'replica')}, and none is restarted."
    effects: list[str] = [Facts(text, sorted((one.run, one.name) for one in found))]
    if any(one.version == "candidate" for one in found):
        effects.append("The rollout in progress ends.")
    addresses = [address for one in found for address in one.published]
    if addresses := addresses + [one.address for one in found if one.attempt and one.address]:
        effects.append(f"Clients and jobs can no longer reach it at {_some(addresses)}.")
    return effects


@_effects.register
async def _of_artifact(command: DeleteArtifact, reading: Reading) -> list[str]:
    artifact: ArtifactView | None = reading.read(GetArtifact(key=command.key))
    if artifact is None:
        return []
    text = f"This deletes the artifact {artifact.key} ({format_size(artifact.size)})."
    return [Facts(text, (artifact.key, artifact.digest))]


def _volume(reading: Reading, name: str) -> VolumeView:
    found: list[VolumeView] = reading.read(ListVolumes(name=name))
    if not found:
        raise NotFound(f"volume '{name[:200]}' not found")
    return found[0]


def _in_use(volume: VolumeView, *, hint: str) -> Conflict:
    why = f"volume '{volume.name}' is in use by '{volume.job}' of run {volume.run}"
    return Conflict(why, hint=hint, reason="volume_in_use")


@_effects.register
async def _of_volume(command: DeleteVolume, reading: Reading) -> list[str]:
    """Raises `Conflict` for a volume that a job on an online worker uses."""
    volume = _volume(reading, command.name)
    if volume.run and not volume.unreachable_writer:
        raise _in_use(volume, hint="stop that job first")
    place = f" on {volume.worker_name}" if volume.worker_name else ""
    size = format_size(sum(one.size_bytes for one in volume.snapshots))
    folders = counted(sum(one.state == "replaced" for one in volume.folders), "replaced folder")
    snapshots = counted(len(volume.snapshots), "snapshot")
    text = f"This deletes its data{place}, {snapshots} ({size}) and {folders}."
    effects: list[str] = [Facts(text, (text, volume.name, volume.used_ms))]
    return [*effects, "Its scheduled snapshots end."] if volume.schedule else effects


@_effects.register
async def _of_content(command: RestoreVolume | AdoptFolder, reading: Reading) -> list[str]:
    volume = _volume(reading, command.name)
    if isinstance(command, AdoptFolder):
        content = "an empty folder" if command.empty else command.folder or "its unknown folder"
        text = f"This makes {content} the content of {volume.name}."
    elif number := command.snapshot or max((one.number for one in volume.snapshots), default=0):
        text = f"This takes {volume.name} back to snapshot {number}, without any later changes."
    else:
        raise NotFound(f"volume '{volume.name}' has no snapshot")
    effects: list[str] = [Facts(text, (text, volume.used_ms)), "Its current folder is kept."]
    if volume.run and not (command.stop or volume.unreachable_writer):
        raise _in_use(volume, hint="stop that job first, or pass --stop")
    if volume.run and command.stop:
        effects.append(f"The job {volume.run}/{volume.job} stops, and starts again.")
    return effects


@_effects.register
async def _of_folder(command: DeleteFolder, reading: Reading) -> list[str]:
    folder: FolderView = one_named("folder", _volume(reading, command.name).folders, command.folder)
    return [
        f"This deletes the data in the {folder.state} folder {folder.name} on {folder.worker_name}."
    ]


@_effects.register
async def _of_object(command: CloseObject, reading: Reading) -> list[str]:
    found: ObjectView = one_named(
        "object", await reading.answer(ListObjects(search=command.name)), command.name
    )
    size = "" if found.state_bytes is None else f" ({format_size(found.state_bytes)})"
    text = f"This deletes the state of {found.name}{size}, and ends its process."
    return [Facts(text, (found.name, found.run, found.job))]


# --- the cluster ----------------------------------------------------------------------------------


@_effects.register
async def _of_mode(command: SetWorkerMode, reading: Reading) -> list[str]:
    """Only the services and volumes of the request's namespace are named."""
    workers: list[WorkerView] = await reading.answer(ListWorkers())
    worker = next((one for one in workers if one.id == command.worker), None)
    if worker is None:
        raise NotFound(f"worker {command.worker[:200]} not found")
    effects: list[str] = [Remark(f"It is running {counted(worker.running, 'job')}.")]
    if command.mode != "draining":
        return effects
    services: list[ServiceView] = await reading.answer(ListServices())
    if names := [one.name for one in services if one.attempt and one.worker == worker.id]:
        effects.append(
            f"These replicas of this namespace leave it: {_some(names)}. Each moves if another "
            "worker can run it, and otherwise stops until one can."
        )
    if names := [one.name for one in reading.read(ListVolumes()) if one.worker == worker.id]:
        effects.append(
            f"These volumes of this namespace stay on it: {_some(names)}. Their jobs wait until "
            "it returns or you restore a snapshot."
        )
    return effects


@_effects.register
async def _of_pool(command: RemovePool, reading: Reading) -> list[str]:
    pool: PoolView = one_named("pool", reading.read(ListPools()), command.name)
    workers = Remark(
        f"It has {counted(pool.workers, 'worker')}; ephemeral ones finish their jobs and exit."
    )
    return [f"This deletes the pool {pool.name} of the {pool.provider} provider.", workers]


@_effects.register
async def _of_namespace(command: RemoveNamespace, _reading: Reading) -> list[str]:
    return [
        f"This deletes the share, quotas and audit log of {command.name[:200]}, if it holds nothing else."
    ]


@_effects.register
async def _of_token(command: RevokeAccessToken | RevokeJoinToken, reading: Reading) -> list[str]:
    trust: TrustView = reading.read(GetTrust())
    for access in trust.access:
        if access.id == command.id:
            return [f"This revokes the access token {access.about or access.id} of {access.owner}."]
    join: JoinTokenView = one_named("token", trust.tokens, command.id, ("id",))
    text = f"This revokes the {join.role} join token {join.about or join.id}."
    return [text, Remark(f"It was used {counted(join.used, 'time')}; those keep their access.")]


def _of_user(owned: Sequence[OwnedView], command: RemoveUser) -> list[str]:
    def names(*kinds: str) -> list[str]:
        return [
            f"{thing.kind} {thing.name}"
            for thing in owned
            if thing.kind in kinds and thing.name not in command.keep_tokens
        ]

    fate = "are paused" if command.pause else "keep firing"
    effects = [f"This deletes the user {command.name[:200]}."]
    effects += _naming("These are revoked: {}.", names("token"))
    effects += _naming(f"These {fate}: {{}}.", names("schedule", "trigger"))
    if command.successor:
        effects.append(f"{command.successor[:200]} gets their schedules, triggers and active runs.")
    return effects
