"""`titan run NAME` and `titan deploy NAME`, where NAME is a saved pipeline."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from titan.cli import ask
from titan.cli.submit.work import PIPELINES, Words
from titan.errors import Unavailable, UserError

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def saved_pipeline(given: Words, masters: ask.Masters) -> str:
    """The saved pipeline that the words name, or "". A file or program of that name comes first."""
    file = given.pipeline
    if file is None or file.suffix in PIPELINES or file.exists():
        return ""
    name = given.words[0]

    async def is_saved(client: AsyncClient) -> bool:
        return any(one.name == name for one in await client.list_saved_dags())

    try:
        if not ask.run(masters, is_saved):
            return ""
    except Unavailable:
        if masters is not None:
            raise
        return ""  # without a cluster, the missing file is the error
    if len(given.words) > 1:
        raise UserError(
            f"{name} is a saved pipeline and takes no argument {given.words[1]!r}",
            hint="--param NAME=VALUE",
        )
    return name


def run_saved(ctx: click.Context, name: str, *, unsupported: str, detach: bool) -> int:
    """Do as `titan pipelines run`. `unsupported` is a given option that it lacks."""
    from titan.cli.saved import pipelines

    if unsupported:
        raise UserError(f"{unsupported} cannot be used with the saved pipeline {name}")
    shared = {key: ctx.params[key] for key in ("pairs", "labels", "no_cache", "masters", "as_json")}
    code: int = ctx.invoke(pipelines.run, name=name, detach=detach, version=None, **shared)
    return code
