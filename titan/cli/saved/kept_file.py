"""A pipeline's file that says when it starts: saved under its name, with its schedule and its triggers."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from titan.api.pipeline_commands import save_command
from titan.api.pipelines import PipelineView
from titan.api.schedules import DeleteSchedule, ScheduleView
from titan.cli import ask, output
from titan.cli.paths import is_task
from titan.cli.saved import deploy_notes, pipeline_changes
from titan.errors import AccessDenied, Conflict, NotFound, TitanError
from titan.pipeline_file.loader import LoadedPipeline
from titan.pipeline_file.source_file import SourceFile
from titan.project.identity import names_of
from titan.sdk.caller import owner
from titan.spec.labels import PROJECT_LABEL
from titan.spec.model import JobSpec, PipelineSpec, Scalar
from titan.spec.triggers import in_words

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def starts_by_itself(spec: PipelineSpec) -> bool:
    """Whether `titan deploy` keeps it instead of running it at once."""
    return spec.schedule is not None or bool(spec.triggers)


async def _deploy(
    client: AsyncClient,
    loaded: LoadedPipeline,
    before: pipeline_changes.Deployed,
    *,
    parameters: Mapping[str, Scalar],
    labels: Mapping[str, str],
) -> int:
    """Save the pipeline with its schedule and triggers as one change. Returns its version."""
    loaded = await loaded.sealed(client._session.blobs.seal)
    spec = loaded.spec
    async with client._session.submitter.bundled(loaded) as (bundle, times):
        save = save_command(
            spec,
            name=spec.name,
            bundle=bundle,
            bundle_times=times,
            labels=labels,
            owner=owner(),
            source_file=loaded.source.digest,
        )
    steps = list(before.steps_to_save(save, spec, parameters))
    versions = await pipeline_changes.apply(client, steps, revisions={})
    removed = [f"schedule {step.name}" for step in steps if isinstance(step, DeleteSchedule)]
    for trigger in before.triggers.get(spec.name, ()):
        if trigger.name.rpartition(".")[2] not in spec.triggers:
            removed.append(f"trigger {trigger.name}")
    if removed:
        output.say(f"removed {', '.join(removed)}: not in {loaded.path}", err=True)
    if note := before.note_on(spec):
        output.say(note, err=True)
    return versions[spec.name]


async def refuse_other_project(client: AsyncClient, loaded: LoadedPipeline) -> None:
    """Tasks and files of different projects can have the same name, and must not replace each other."""
    name, is_of_task = loaded.spec.name, is_task(loaded.path)
    if loaded.is_named and not is_of_task:
        return
    try:
        saved = await client.pipelines.get(name)
    except (NotFound, AccessDenied):
        return
    functions = [_function_of(one) for one in saved.jobs]
    if is_of_task and functions != [_function_of(one) for one in loaded.spec.jobs]:
        what = functions[0] if len(functions) == 1 and functions[0] else "other jobs"
    else:
        what = await other_project(client, saved, folder=loaded.path.parent)
    if what:
        how = "@task(id=…)" if is_of_task else "`name` in its file"
        raise Conflict(
            f"the pipeline {name} already exists with {what}",
            hint=f"name this one with {how}, or replace it: titan pipelines set {name} "
            f"{loaded.path}{output.here()}",
        )


async def other_project(client: AsyncClient, saved: PipelineView, *, folder: Path) -> str:
    """Name the project of a saved pipeline if that is known and not this folder's, or return ""."""
    theirs = saved.labels.get(PROJECT_LABEL) or (await _source_of(client, saved)).folder
    is_own = theirs in ("", *names_of(folder))
    return "" if is_own else f"the files of {theirs}"


async def _source_of(client: AsyncClient, saved: PipelineView) -> SourceFile:
    """An empty one unless it was saved from a file."""
    for digest in reversed(saved.digests):
        if digest != saved.bundle:
            with contextlib.suppress(msgspec.DecodeError, NotFound, AccessDenied):
                return msgspec.msgpack.decode(
                    await client._session.blobs.load(digest), type=SourceFile
                )
    return SourceFile(text="", name="")


def _function_of(job: JobSpec) -> str:
    call = job.call
    return "" if call is None else f"{call.path.removesuffix('.py') or call.module}.{call.name}"


async def remove_old_starts(
    client: AsyncClient, loaded: LoadedPipeline, labels: Mapping[str, str]
) -> None:
    """For a file without a schedule or triggers: remove those that an earlier deploy of it has set."""
    name = loaded.spec.name
    try:
        await client.pipelines.get(name)
        await refuse_other_project(client, loaded)
        before = await pipeline_changes.deployed(client)
    except (NotFound, AccessDenied, Conflict):
        return
    saved = before.pipelines.get(name)
    triggers = before.triggers.get(name, [])
    if saved is None or not (triggers or name in before.schedules):
        return
    is_from_file = before.has_file_schedule(name) or any(one.from_file for one in triggers)
    if is_from_file and saved.source is None:
        settings = await deploy_notes.settings_of(client, name)
        try:
            await _deploy(client, loaded, before, parameters={}, labels=labels)
            if note := await deploy_notes.change_note(client, name, before=settings):
                output.say(note, err=True)
        except AccessDenied as error:
            output.say(f"note: {name} keeps its schedule and triggers: {error}", err=True)
    else:
        note = f"note: the saved pipeline {name} keeps its schedule and triggers, which were set separately"
        output.say(note, err=True)


def keep_file(
    loaded: LoadedPipeline,
    parameters: dict[str, Scalar],
    labels: dict[str, str],
    *,
    has_timezone: bool,
) -> None:
    """Deploy a file with a schedule or triggers, and print when it will start."""
    from titan.cli.saved.schedules import lost_settings, readable

    notes: list[str] = []

    async def work(client: AsyncClient) -> tuple[PipelineSpec, int, ScheduleView | None]:
        before = await pipeline_changes.deployed(client)
        spec, given, earlier = loaded.spec, parameters, before.schedules.get(loaded.spec.name)
        await refuse_other_project(client, loaded)
        if is_task(loaded.path) and earlier and earlier.pipeline == spec.name and spec.schedule:
            # A task's code says nothing about its schedule, so only the options change that.
            zone = (spec.schedule if has_timezone else earlier.spec).timezone
            when = replace(
                earlier.spec,
                cron=spec.schedule.cron,
                timezone=zone,
                paused=False,
                parameters={},
            )
            kept = earlier.spec.parameters | earlier.parameters
            given = {name: one for name, one in kept.items() if name in spec.inputs} | parameters
            spec = replace(spec, schedule=when)
        changed = loaded._replace(spec=spec)
        is_saved = spec.name in before.pipelines
        settings = await deploy_notes.settings_of(client, spec.name) if is_saved else {}
        version = await _deploy(client, changed, before, parameters=given, labels=labels)
        notes.append(await deploy_notes.change_note(client, spec.name, before=settings))
        await deploy_notes.warn_of_starters(client, spec.name)
        notes.extend(await before.warnings_for(client, [spec]))
        return spec, version, earlier

    spec, version, earlier = ask.run(work)
    print_kept(spec, version)
    for note in filter(None, notes):
        output.say(note, err=True)
    if earlier and (now := readable(spec.name)) and (lost := lost_settings(earlier, now)):
        output.say(f"note: the schedule no longer has {lost}", err=True)


def _paused_triggers(spec: PipelineSpec) -> set[str]:
    """Their keys. The file is deployed, so this must not fail the command."""
    try:
        found = ask.run(lambda client: client.triggers.list(spec.name)) if spec.triggers else []
    except TitanError:
        return set()
    return {one.name.rpartition(".")[2] for one in found if one.is_paused}


def print_kept(spec: PipelineSpec, version: int) -> None:
    """Print when a pipeline that was just saved will start."""
    from titan.cli.saved.schedules import explained, readable, say_state, upcoming

    when = spec.schedule
    now_ms = time.time_ns() // 1_000_000
    following = [] if when is None else upcoming(when, after_ms=now_ms, count=1)
    stored = None if when is None else readable(spec.name)
    if output.wants_json():
        printed = {"schedule": spec.name, "version": version, "next": following[:1]}
        if when is None:
            printed = {"pipeline": spec.name, "version": version}
        if stored is not None:
            given = stored.spec.parameters | stored.parameters
            printed |= {"is_paused": stored.is_paused, "parameters": given}
        if spec.triggers:
            printed["triggers"] = [f"{spec.name}.{name}" for name in spec.triggers]
        output.print_json(printed)
        return
    paused = _paused_triggers(spec)
    is_deaf = len(paused) == len(spec.triggers)
    if when is not None:
        state = "is saved with a paused schedule" if stored and stored.is_paused else "is scheduled"
        output.say(f"{spec.name} version {version} {state}: {explained(when)}")
        if say_state(stored):
            following = []
    else:
        output.say(
            f"{spec.name} version {version} is saved{'' if is_deaf else ' and waits for events'}"
        )
    for at in following:
        output.say(f"next  {at}")
    for name, one in spec.triggers.items():
        output.say(
            f"on    {in_words(one)} ({spec.name}.{name}){'; still paused' * (name in paused)}"
        )
    if any(one.secret for one in spec.triggers.values()):
        output.say(f"webhook URLs: titan triggers list {spec.name}{output.here()}")
