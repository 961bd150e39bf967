"""What `titan deploy` and `titan pipelines sync` share: turning files into one atomic change."""

from __future__ import annotations

import secrets
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import groupby, islice
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from titan.api.commands import encode_command
from titan.api.pipeline_changes import (
    ApplyPipelineChanges,
    PipelinePlan,
    PlanPipelineChanges,
    StagePipelineChanges,
    Step,
    name_of,
)
from titan.api.pipelines import DeletePipeline, PipelineView, SavePipeline
from titan.api.schedules import DeleteSchedule, ScheduleView, SetSchedule
from titan.api.submission import COMMAND_BYTES_MAX
from titan.api.triggers import SetTriggers, TriggerView
from titan.cli.saved import deploy_notes
from titan.errors import TitanError
from titan.sdk.caller import owner
from titan.sdk.setup_check import check_setups
from titan.spec.model import PipelineSpec, Scalar, ScheduleSpec

if TYPE_CHECKING:
    from titan.sdk import AsyncClient

STAGED_PART_BYTES: Final = 64 * 1024  # a master decodes each part without a pause
_LARGE_TIMEOUT_S: Final = 300.0  # a master that is short of CPU can need minutes for a large sync
_REVISIONS_PER_PART: Final = 200  # fit into a log entry, even with the longest names


class Deployed(NamedTuple):
    """What the cluster has, by name; `triggers` by pipeline."""

    pipelines: dict[str, PipelineView]
    schedules: dict[str, ScheduleView]
    triggers: dict[str, list[TriggerView]]

    def has_file_schedule(self, name: str) -> bool:
        """Whether the schedule of this name came from the pipeline's file, and not from a person."""
        schedule, saved = self.schedules.get(name), self.pipelines.get(name)
        was_synced = saved is not None and saved.source is not None and saved.source.is_scheduled
        return (
            schedule is not None
            and schedule.pipeline == name
            and (schedule.from_file or was_synced)
        )

    def note_on(self, spec: PipelineSpec) -> str:
        """A warning about a schedule that stays active although the file has none, or a paused one."""
        schedule = self.schedules.get(spec.name)
        if spec.schedule and spec.schedule.paused and schedule and not schedule.is_paused:
            return (
                f"note: schedule {spec.name} is active, because `paused: true` applies only to a "
                f"new one; to pause it: titan schedules pause {spec.name}"
            )
        if (
            spec.schedule
            or not schedule
            or schedule.pipeline != spec.name
            or self.has_file_schedule(spec.name)
        ):
            return ""
        return (
            f"note: schedule {spec.name} was set separately and stays; see `titan schedules delete`"
        )

    async def warnings_for(self, client: AsyncClient, specs: Sequence[PipelineSpec]) -> list[str]:
        """Warn of the dependencies of and on these pipelines, as they will be once all are deployed."""
        times: dict[str, list[ScheduleSpec]] = {
            name: [] for name in (*self.pipelines, *(spec.name for spec in specs))
        }
        for schedule in self.schedules.values():
            times.get(schedule.pipeline, []).append(schedule.spec)
        old = {(name, when.cron, when.timezone) for name in times for when in times[name]}
        new = {spec.name: [spec.schedule] for spec in specs if spec.schedule}
        retimed = {
            name for name, [when] in new.items() if (name, when.cron, when.timezone) not in old
        }
        affected = list(specs)
        for name in sorted(self.triggers.keys() - {spec.name for spec in specs}):
            triggers = {
                view.name.rpartition(".")[2]: view.spec
                for view in self.triggers[name]
                if retimed.intersection(one.pipeline for one in view.spec.needs)
            }
            if triggers:
                with suppress(TitanError):  # a warning must not fail the deploy
                    jobs = (await client.pipelines.get(name)).jobs
                    affected.append(PipelineSpec(name=name, jobs=jobs, triggers=triggers))
        times |= new
        return [text for spec in affected for text in deploy_notes.dependency_warnings(spec, times)]

    def steps_to_save(
        self, save: SavePipeline, spec: PipelineSpec, parameters: Mapping[str, Scalar]
    ) -> Iterator[Step]:
        """Save the pipeline and make its schedule and triggers match the file."""
        name = save.name
        yield save
        if spec.schedule is not None:
            yield SetSchedule(
                name=name,
                spec=spec.schedule,
                pipeline=name,
                parameters=dict(parameters),
                owner=owner(),
            )
        elif self.has_file_schedule(name):
            yield DeleteSchedule(name=name)
        if spec.triggers or name in self.triggers:
            triggers = {
                short: msgspec.structs.replace(one, parameters={**parameters, **one.parameters})
                for short, one in spec.triggers.items()
            }
            yield SetTriggers(pipeline=name, triggers=triggers, owner=owner())

    def steps_to_delete(self, name: str) -> Iterator[Step]:
        """Delete the pipeline with its file's schedule and its triggers."""
        if self.has_file_schedule(name):
            yield DeleteSchedule(name=name)
        if name in self.triggers:
            yield SetTriggers(pipeline=name, triggers={}, owner=owner())
        yield DeletePipeline(name=name)


async def deployed(client: AsyncClient) -> Deployed:
    """Read the pipelines, schedules and triggers of the client's namespace."""
    pipelines = {one.name: one for one in await client.pipelines.list()}
    found = Deployed(pipelines, {one.name: one for one in await client.schedules.list()}, {})
    for one in await client.triggers.list():
        found.triggers.setdefault(one.pipeline, []).append(one)
    return found


async def plan(client: AsyncClient, steps: Iterable[Step]) -> dict[str, PipelinePlan]:
    """Compare the steps with what the cluster has. Nothing is uploaded or changed."""
    plans: dict[str, PipelinePlan] = {}
    for part in _parts(tuple(group) for _, group in groupby(steps, key=name_of)):
        plans |= await client._session.read(
            PlanPipelineChanges(steps=part), dict[str, PipelinePlan]
        )
    return plans


async def apply(
    client: AsyncClient, steps: Sequence[Step], *, revisions: Mapping[str, str]
) -> dict[str, int]:
    """Apply the steps, whose files must be uploaded. Returns the version of each saved pipeline."""
    await check_setups(client._session, (one for one in steps if isinstance(one, SavePipeline)))
    command = ApplyPipelineChanges(steps=tuple(steps), revisions=dict(revisions), owner=owner())
    if len(encode_command(command)) > COMMAND_BYTES_MAX:
        command = await _staged(client, command)
    timeout_s = (
        max(_LARGE_TIMEOUT_S, client._session.transport.deadline_s) if command.parts else None
    )
    results = await client._session.write(command, timeout_s=timeout_s)
    pairs = zip(steps, results, strict=True)
    return {step.name: int(result) for step, result in pairs if isinstance(step, SavePipeline)}


async def _staged(client: AsyncClient, command: ApplyPipelineChanges) -> ApplyPipelineChanges:
    batch, parts = secrets.token_hex(16), _parts((step,) for step in command.steps)
    stages = [
        StagePipelineChanges(batch=batch, part=number, steps=steps)
        for number, steps in enumerate(parts)
    ]
    revisions = iter(command.revisions.items())
    while some := dict(islice(revisions, _REVISIONS_PER_PART)):
        stages.append(StagePipelineChanges(batch=batch, part=len(stages), steps=(), revisions=some))
    for stage in stages:
        await client._session.write(stage)
    return msgspec.structs.replace(command, steps=(), batch=batch, parts=len(stages), revisions={})


def _parts(groups: Iterable[tuple[Step, ...]]) -> Iterator[tuple[Step, ...]]:
    """Join the groups into parts of about `STAGED_PART_BYTES`."""
    part: list[Step] = []
    taken = 0
    for group in groups:
        size = sum(len(encode_command(step)) for step in group)
        if part and taken + size > STAGED_PART_BYTES:
            yield tuple(part)
            part, taken = [], 0
        part += group
        taken += size
    if part:
        yield tuple(part)


def with_policies(when: ScheduleSpec, earlier: ScheduleView | None) -> ScheduleSpec:
    """For a crontab or a script, which say only when to run: the rest stays as it was set."""
    if earlier is None:
        return when
    kept = {name: getattr(earlier.spec, name) for name in ("overlap", "catchup", "jitter_ms")}
    return msgspec.structs.replace(when, **kept)
