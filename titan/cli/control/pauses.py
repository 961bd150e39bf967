"""`titan pause` and `titan resume`: nothing new starts, what runs may end."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import msgspec

from titan.api.nouns.run_changes import RunChanges
from titan.api.operations.names import Pick
from titan.api.pauses import PauseView, how_to_end, how_to_resume, pause_words, paused_thing
from titan.cli import ask, output
from titan.cli.derived import VerbCall, takes
from titan.cli.targets import run_named
from titan.errors import UserError
from titan.ids import is_run_id
from titan.limits import LIST_PAGE_MAX
from titan.sdk.transport import omissions

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


@takes(None, RunChanges.pause)
def pause(call: VerbCall[bool]) -> None:
    """Without arguments, it lists the active pauses.

    \b
    Examples:
      titan pause RUN
      titan pause --pipeline etl --reason 'database upgrade'
    """
    run, pipeline, everything = call["run"] or "", call["pipeline"], call["all"]
    if not (run or pipeline or everything):
        if call["reason"]:
            raise UserError("specify what to pause: a run, --pipeline NAME or --all")
        _list()
        return
    typed = run

    async def work(client: AsyncClient) -> tuple[str, bool]:
        await call.run(client, run=run or None)
        if pipeline and not (await _look_up(client, pipeline))[0]:
            output.say(f"warning: no saved pipeline or run is named {pipeline} yet", err=True)
        return client.namespace, typed != run and (await client.runs.get(run)).name == typed

    with _offering_pipeline(typed, verb="pause"):
        run = run_named(typed, pick=Pick.ACTIVE)
        namespace, is_by_pipeline = ask.run(work)
    what = paused_thing(run, pipeline, namespace)
    how = how_to_resume(run, pipeline, namespace)
    text = f"{what} is paused: no new jobs start; to resume: {how}"
    output.report(text, run=run, pipeline=pipeline, is_paused=True)
    if is_by_pipeline and not output.wants_json():
        output.say(f"this pauses one run; {_for_pipeline(typed, verb='pause')}")


@takes(None, RunChanges.resume)
def resume(call: VerbCall[bool]) -> None:
    """
    \b
    Examples:
      titan resume RUN
      titan resume --pipeline etl
    """
    run, pipeline, everything = call["run"] or "", call["pipeline"], call["all"]

    async def work(client: AsyncClient) -> tuple[bool, list[PauseView], str]:
        was_paused = await call.run(client, run=run or None)
        return was_paused, await client.runs.pauses(), client.namespace

    with _offering_pipeline(run, verb="resume"):
        run = run_named(run, pick=Pick.ACTIVE)
        was_paused, others, namespace = ask.run(work)
    what = paused_thing(run, pipeline, namespace)
    text = f"{what} is resumed" if was_paused else f"{what} was not paused"
    if everything and others:
        ended = (
            "the pause of all runs has ended" if was_paused else "there was no pause of all runs"
        )
        text = f"{ended}; pauses of single pipelines and runs remain"
    output.report(text, run=run, pipeline=pipeline, is_paused=False)
    for one in others:
        if everything or not (one.run or (pipeline and one.pipeline)):
            output.say(f"{pause_words(one)}; {how_to_end(one)}", err=output.wants_json())


def _for_pipeline(name: str, *, verb: str) -> str:
    return f"to {verb} the pipeline: titan {verb} --pipeline {shlex.quote(name)}{output.here()}"


async def _look_up(client: AsyncClient, name: str) -> tuple[bool, bool]:
    """Whether a pipeline of this name is known, and whether it has an active run."""
    with omissions.said_once(with_deleted=False):
        runs = await client.runs.list(LIST_PAGE_MAX, pipeline=name)
    is_known = bool(runs) or any(one.name == name for one in await client.pipelines.list())
    return is_known, not all(one.over for one in runs)


@contextmanager
def _offering_pipeline(typed: str, *, verb: str) -> Iterator[None]:
    """Whoever names a pipeline that has no single active run probably means `--pipeline`."""
    try:
        yield
    except UserError as error:
        if not typed or is_run_id(typed):
            raise
        is_known, is_active = ask.run(lambda client: _look_up(client, typed))
        if not is_known:
            raise
        hint = _for_pipeline(typed, verb=verb)
        if is_active:
            error.hint = f"{error.hint}; {hint}" if error.hint else hint
        else:
            error.args, error.hint = (f"pipeline {typed} has no active run",), hint
        raise


def _list() -> None:
    found = ask.run(lambda client: client.runs.pauses())
    if output.wants_json():
        output.print_json(msgspec.to_builtins(found))
        return
    output.print_table(
        ("what", "since", "by", "reason"),
        [
            (
                paused_thing(one.run, one.pipeline, one.namespace),
                output.ago(one.since_ms),
                one.by or "-",
                one.reason,
            )
            for one in found
        ],
        empty="nothing is paused",
    )
