"""`titan deploy --cron`: a script or command saved as a pipeline of one job, with its schedule."""

from __future__ import annotations

import asyncio
import contextlib
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from titan.api.pipeline_commands import save_command
from titan.api.schedules import SetSchedule
from titan.cli import ask, output
from titan.cli.saved import deploy_notes, pipeline_changes
from titan.cli.saved.kept_file import other_project, print_kept
from titan.cli.saved.schedules import lost_settings, readable
from titan.cli.submit import streams
from titan.cli.submit.work import Asked, Words, default_name, is_service, work_of
from titan.errors import Conflict, NotFound, UserError
from titan.project.identity import identity_of
from titan.sdk.caller import owner
from titan.sdk.jobs.job import TitanJob
from titan.sdk.jobs.packing import pack
from titan.sdk.runs import checked, digest_of
from titan.spec.labels import PROJECT_LABEL
from titan.spec.model import JobSpec, PipelineSpec, ScheduleSpec

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def schedule_work(
    words: Words, asked: Asked, when: ScheduleSpec, *, labels: Mapping[str, str]
) -> None:
    """Save the work and its schedule in one change, and print when it will start."""
    if asked.each or asked.array or is_service(words, asked):
        raise UserError(
            "--cron schedules a single job, not a service or a job array",
            hint="write a pipeline file with a `schedule`, or pass --no-service",
        )
    work = work_of(words, asked)
    earlier = readable(work.name)
    when = pipeline_changes.with_policies(when, earlier)
    job = TitanJob(work.name, **work.how)
    folder = work.folder or (job.source.parent if job.source else Path.cwd())
    labels = {**labels, PROJECT_LABEL: identity_of(folder)}
    given = streams.given_to_stdin() if asked.stdin else None

    async def deploy(client: AsyncClient) -> tuple[PipelineSpec, int, str]:
        project, fields = streams.prepared(work, given, is_attached=False, is_single=True)
        packed = await asyncio.to_thread(pack, [job], project=project)
        with packed.bundle or contextlib.nullcontext():
            packed = await client._session.submitter.sealed(packed)
            jobs = tuple(replace(one, **fields) for one in packed.specs)
            spec = PipelineSpec(name=work.name, jobs=checked(work.name, jobs), schedule=when)
            if not asked.name:
                await _refuse_other_work(client, spec, folder=folder)
            save = save_command(
                spec,
                name=spec.name,
                bundle=digest_of(packed.bundle),
                bundle_times=await client._session.blobs.times_of(packed.bundle),
                labels=labels,
                owner=owner(),
            )
            await client._session.submitter.upload(packed)
        schedule = SetSchedule(name=spec.name, pipeline=spec.name, spec=when, owner=owner())
        settings = await deploy_notes.settings_of(client, spec.name)
        versions = await pipeline_changes.apply(client, [save, schedule], revisions={})
        note = await deploy_notes.change_note(client, spec.name, before=settings)
        return spec, versions[spec.name], note

    spec, version, changes = ask.run(deploy)
    print_kept(spec, version)
    kept = "" if asked.out else ", and what it writes there is not kept without --out"
    output.say(
        f"note: each run starts from a new copy of the folder as it is now{kept}; give an absolute "
        "path to a file that the next run must see",
        err=True,
    )
    if changes:
        output.say(changes, err=True)
    if earlier and (now := readable(spec.name)) and (lost := lost_settings(earlier, now)):
        output.say(f"note: the schedule no longer has {lost}", err=True)


def warn_of_single_run(words: Words, asked: Asked) -> None:
    """After a deploy without a schedule, if one seems to be meant."""
    options = [] if words.is_command else [one.partition("=")[0] for one in words.words[1:]]
    if misplaced := next((one for one in options if one in ("--cron", "--every")), ""):
        output.say(
            f"warning: this runs {words.words[0]} once, with {misplaced} as its own argument; to "
            "schedule it, put Titan's options before it",
            err=True,
        )
    elif schedule := readable(asked.name or default_name(words.words)):
        when = shlex.join(["--cron", schedule.spec.cron, "--timezone", schedule.spec.timezone])
        output.say(
            f"warning: this runs once, and the schedule {schedule.name} keeps its earlier files; to "
            f"update it, deploy with {when} and its other options",
            err=True,
        )


async def _refuse_other_work(client: AsyncClient, spec: PipelineSpec, *, folder: Path) -> None:
    """Different commands and projects can have the same default name, and must not replace each other."""
    try:
        saved = await client.pipelines.get(spec.name)
    except NotFound:
        return
    is_same = list(map(_command_of, saved.jobs)) == list(map(_command_of, spec.jobs))
    if what := await other_project(client, saved, folder=folder) if is_same else "another command":
        raise Conflict(
            f"the pipeline {spec.name} already exists with {what}",
            hint=f"choose another --name, or replace it with --name {spec.name}",
        )


def _command_of(job: JobSpec) -> object:
    return job.file, job.argv, job.shell, job.args
