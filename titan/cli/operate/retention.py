"""`titan cluster retention`: how long finished runs and their files are kept."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click
import msgspec

from titan.api.cluster import Retention
from titan.api.masters import version_of
from titan.api.retention import PipelineRetention
from titan.cli import ask, output
from titan.cli.options import json_option, masters_option
from titan.errors import UserError
from titan.limits import BLOB_LEASE_MS_MIN
from titan.spec.byte_sizes import format_size
from titan.spec.durations import in_words, seconds_in
from titan.spec.version_gates import Since

if TYPE_CHECKING:
    from titan.sdk import AsyncClient


def _seconds(_ctx: click.Context, param: click.Parameter, text: str | None) -> float | None:
    """Those of a length of time."""
    if text is None:
        return None
    found, least_s = seconds_in(text), BLOB_LEASE_MS_MIN / 1000 if param.name == "files_s" else 0.0
    if found is None:
        raise click.BadParameter(f"invalid duration {text!r}: use 7d, 12h or 3600")
    if found < least_s:
        raise click.BadParameter(f"{text} is less than {least_s:g} s")
    return found


@click.command()
@click.option("--runs", type=click.IntRange(min=0), help="Maximum number of finished runs to keep.")
@click.option(
    "--jobs", type=click.IntRange(min=0), help="Maximum total number of jobs in retained runs."
)
@click.option("--for", "keep_s", metavar="TIME", callback=_seconds,
              help="How long to keep a run after it finishes.")  # fmt: skip
@click.option("--size", metavar="SIZE",
              help="Maximum total size of the files of finished runs; 0 for no limit.")  # fmt: skip
@click.option("--files-for", "files_s", metavar="TIME", callback=_seconds,
              help="How long to keep unreferenced files after upload.")  # fmt: skip
@click.option("--pipeline", metavar="NAME",
              help="Set --runs, --for and --size for one pipeline; 0 removes a limit.")  # fmt: skip
@masters_option()
@json_option()
def retention(
    *, runs: int | None, jobs: int | None, keep_s: float | None, size: str | None,
    files_s: float | None, pipeline: str | None, masters: ask.Masters, as_json: bool,
) -> None:  # fmt: skip
    """Show or set retention for finished runs and files.

    Omitted settings are unchanged.

    \b
    Examples:
      titan cluster retention --runs 1000 --jobs 100000 --for 7d
      titan cluster retention --pipeline train --runs 20 --size 500GB
    """
    if pipeline is not None and {jobs, files_s} != {None}:
        raise UserError("--jobs and --files-for apply to the cluster, not to one pipeline")

    async def work(client: AsyncClient) -> tuple[Retention, list[PipelineRetention]]:
        is_change = {runs, jobs, keep_s, size, files_s} != {None}
        if is_change and pipeline is not None:
            await client.set_pipeline_retention(pipeline, runs=runs, keep_s=keep_s, size=size)
        elif is_change:
            await client.set_retention(
                runs=runs, jobs=jobs, keep_s=keep_s, files_s=files_s, size=size
            )
        has_own = version_of(await client.cluster_info()) >= Since.PIPELINE_RETENTION
        own = await client.list_pipeline_retention() if has_own else []
        return await client.get_retention(), [one for one in own if pipeline in (None, one.name)]

    policy, pipelines = ask.run(masters, work)
    if as_json:
        output.print_json(
            msgspec.to_builtins(policy) | {"pipelines": msgspec.to_builtins(pipelines)}
        )
    else:
        _print(policy, pipelines)


def _print(policy: Retention, pipelines: list[PipelineRetention]) -> None:
    output.say(
        f"finished runs      the latest {policy.runs_max}, up to {policy.jobs_max} jobs in total"
    )
    output.say(f"kept for           {in_words(policy.keep_ms)}")
    if policy.bytes_max:
        output.say(f"their files        up to {format_size(policy.bytes_max)}")
    output.say(f"unreferenced files {in_words(policy.lease_ms)}")
    rows = [
        (
            one.name,
            str(one.runs_max or "-"),
            in_words(one.keep_ms) if one.keep_ms else "-",
            format_size(one.bytes_max) if one.bytes_max else "-",
        )
        for one in pipelines
    ]
    if rows:
        output.say("")
        output.print_table(("pipeline", "#runs", "kept for", "#size"), rows, empty="")
