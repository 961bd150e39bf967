"""A pipeline's file that says when it starts: saved under its name, with its schedule and its triggers."""

from __future__ import annotations

import time
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from titan.cli import ask, output
from titan.errors import UserError
from titan.sdk.runs import Parameter
from titan.spec.model import GitSource, PipelineSpec, ScheduleSpec
from titan.spec.triggers import in_words

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def starts_by_itself(spec: PipelineSpec) -> bool:
    """Whether `titan deploy` keeps it instead of running it at once."""
    return spec.schedule is not None or bool(spec.triggers)


async def keep(
    client: AsyncClient,
    spec: PipelineSpec,
    file: Path,
    *,
    parameters: Mapping[str, Parameter] | None = None,
    labels: Mapping[str, str] | None = None,
    source: GitSource | None = None,
) -> int:
    """Save the pipeline and let it start as the file says. Answers its version."""
    given = dict(parameters or {})
    version = await client.save_dag(spec.name, file, labels=labels, source=source)
    if spec.schedule is not None:
        await client.set_schedule(spec.name, _fields(spec.schedule), parameters=given)
    if spec.triggers or await _has_triggers(client, spec.name):
        triggers = {
            name: msgspec.structs.replace(one, parameters={**given, **one.parameters})
            for name, one in spec.triggers.items()
        }
        await client.set_triggers(spec.name, triggers)
    return version


async def _has_triggers(client: AsyncClient, pipeline: str) -> bool:
    try:
        return bool(await client.list_triggers(pipeline))
    except UserError:  # the masters are older than triggers
        return False


def _fields(when: ScheduleSpec) -> dict[str, Any]:
    fields = {**msgspec.structs.asdict(when), "jitter": when.jitter_ms / 1000}
    del fields["jitter_ms"]
    return fields


def keep_file(
    spec: PipelineSpec,
    file: Path,
    parameters: dict[str, Parameter],
    labels: dict[str, str],
    *,
    masters: ask.Masters,
    as_json: bool,
) -> None:
    """The same for `titan deploy`, which says what will happen now."""
    from titan.cli.schedules import explained, upcoming

    async def work(client: AsyncClient) -> int:
        return await keep(client, spec, file, parameters=parameters, labels=labels)

    version = ask.run(masters, work)
    when = spec.schedule
    now_ms = time.time_ns() // 1_000_000
    following = [] if when is None else upcoming(when, after_ms=now_ms, count=1)
    if as_json:
        printed = {"schedule": spec.name, "version": version, "next": following[:1]}
        if when is None:
            printed = {"pipeline": spec.name, "version": version}
        if spec.triggers:
            printed["triggers"] = [f"{spec.name}.{name}" for name in spec.triggers]
        output.print_json(printed)
        return
    if when is not None:
        output.say(f"{spec.name} version {version} is scheduled: {explained(when)}")
    else:
        output.say(f"{spec.name} version {version} is saved and waits for events")
    for at in following:
        output.say(f"next  {at}")
    for name, one in spec.triggers.items():
        output.say(f"on    {in_words(one)} ({spec.name}.{name})")
    if any(one.secret for one in spec.triggers.values()):
        output.say(f"addresses of its web hooks: titan triggers list {spec.name}{output.here()}")
