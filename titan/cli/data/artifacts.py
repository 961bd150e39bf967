"""`titan artifacts upload` and `titan artifacts`: files that are kept in the cluster."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from titan.api.operations.names import resolve_run
from titan.cli import ask, output
from titan.cli.derived import VerbCall, reports, takes
from titan.cli.groups import Group
from titan.cli.options import client_options
from titan.cli.paths import EXISTING_FILE
from titan.cli.submit.left_files import download_run
from titan.errors import NotFound, TitanError, UserError
from titan.ids import is_run_id
from titan.sdk.nouns.artifacts import Artifacts
from titan.spec.byte_sizes import format_size
from titan.spec.file_names import readable
from titan.spec.globs import clean

if TYPE_CHECKING:
    from titan.api.files import ArtifactView
    from titan.sdk import AsyncClient
    from titan.sdk.artifacts import JobFile

_PATH = click.Path(exists=True, path_type=Path)


@click.command()
@click.argument("path", type=_PATH)
@click.option(
    "--name",
    "key",
    default="",
    metavar="KEY",
    help="Publish it under this key.  [default: uploads/<its name>]",
)
@client_options(json=True)
def upload(*, path: Path, key: str) -> None:
    """Upload a file or project folder.

    Prints the digest. A folder is stored as a bundle. Data that the cluster already has is
    skipped, and interrupted uploads resume.

    \b
    Examples:
      titan artifacts upload data.csv --name datasets/latest
    """
    digest = ask.run(lambda client: client.artifacts.upload(path, name=key))
    stored_as = key or f"uploads/{path.resolve().name}"
    if output.wants_json():
        output.print_json({"digest": digest, "key": stored_as})
    else:
        output.say(digest)
        output.confirm(f"uploaded as {stored_as}")


@click.group(cls=Group)
def artifacts() -> None:
    """List, download and publish artifacts.

    An artifact is a file that a job produced or that was published under a key.

    \b
    Examples:
      titan artifacts list RUN
      titan artifacts get train:model.pkl
    """


@takes(artifacts, Artifacts.list)
@click.option("--run", "in_run", default="", metavar="RUN", help="List this run's artifacts.")
def list_artifacts(call: VerbCall[list[ArtifactView]], *, in_run: str) -> None:
    """WHAT is a key prefix or a run. With --run, it is a prefix of the files' paths."""
    what = call["prefix"]

    async def work(client: AsyncClient) -> tuple[list[Any], bool]:
        keys = [] if in_run or is_run_id(what) else await call.run(client)
        run = "" if keys else await resolve_run(client._session, in_run or what)
        if not in_run and not is_run_id(run):
            return [_key_row(key) for key in keys], False
        if in_run and is_run_id(what) and what != run:
            raise UserError(f"{what} and --run {in_run} are different runs", hint="give only one")
        if call["since"] or call["until"]:
            raise UserError("--since and --until are for published keys, not a run's files")
        files = [
            one
            for one in await client.runs.artifacts(run)
            if not in_run or what == run or one.path.startswith(what)
        ]
        return [_file_row(file) for file in files[: call["limit"]]], True

    rows, is_run = ask.run(work)
    if output.wants_json():
        output.print_json(rows)
        return
    columns = ("JOB", "PATH", "SIZE", "DIGEST") if is_run else ("KEY", "SIZE", "DIGEST")
    shown = [[_shown(name, row[name.lower()]) for name in columns] for row in rows]
    output.print_table(columns, shown, empty="no artifacts")


def _file_row(file: JobFile) -> dict[str, Any]:
    return {"job": file.job, "path": file.path, "size": file.size, "digest": file.digest}


def _key_row(found: ArtifactView) -> dict[str, Any]:
    row = {"key": found.key, "size": found.size, "digest": found.digest, "name": found.name}
    return {**row, "published_ms": found.published_ms}


def _shown(column: str, value: Any) -> str:
    if column == "SIZE" and sys.stdout.isatty():  # scripts read bytes
        return format_size(value)
    return f"{value[:12]}…" if column == "DIGEST" else str(value)


@artifacts.command()
@click.argument("name")
@click.argument("to", required=False, type=click.Path(path_type=Path))
@click.option("--output", "-o", "path", type=click.Path(path_type=Path), help="The same as TO.")
@click.option("--run", "in_run", default="", metavar="RUN",
              help="The run to use for JOB:PATH.  [default: the latest run with that job]")  # fmt: skip
@client_options(json=True)
def get(*, name: str, to: Path | None, path: Path | None, in_run: str) -> None:
    """Download artifacts.

    NAME is a key, a digest, JOB:PATH, or a run for all of a run's artifacts. TO is the
    destination file or folder. If PATH is a folder, its files keep their paths below TO.

    \b
    Examples:
      titan artifacts get RUN results/
    """
    if to and path:
        raise click.UsageError("give either TO or --output")
    place = to or path or Path()

    async def work(client: AsyncClient) -> list[Path]:
        from titan.cli.submit.local_files import note
        from titan.cli.submit.out_files import keep_edits_newer
        from titan.sdk.replaced_files import keeping_replaced

        async with keeping_replaced(tell=note):
            files = await download(client)
        job, is_of_job, _ = name.partition(":")
        with contextlib.suppress(TitanError):  # a key belongs to no run
            run = (
                await resolve_run(client._session, in_run or name)
                if in_run or not is_of_job
                else None
            )
            await keep_edits_newer(client, run or (await client._session.job(job)).run, files)
        return files

    async def download(client: AsyncClient) -> list[Path]:
        chosen = (
            await client.runs.get(await resolve_run(client._session, in_run)) if in_run else None
        )
        if (
            chosen
            and ":" in name
            and (one := await client.artifacts._fetch_named(name, place, chosen.id))
        ):
            return [one]
        of_job = chosen.id if chosen else None
        if not is_run_id(name) and (
            one := await client._session.artifacts.fetch(name, place, of_job)
        ):
            if chosen:
                output.say(f"warning: --run is ignored: {name} belongs to no run", err=True)
            return [one]
        if files := await _download_folder(client, name, run=of_job, to=place):
            return files
        run = (
            chosen.id
            if chosen and chosen.name == name
            else await resolve_run(client._session, name)
        )
        if chosen and is_run_id(run) and run != chosen.id:
            raise UserError(f"{name} and --run {in_run} are different runs", hint="give only one")
        return await download_run(client, run, to=place) if is_run_id(run) else []

    written = ask.run(work)
    if not written:
        raise NotFound(f"no artifact {name!r}", hint="list artifacts with `titan artifacts list`")
    if output.wants_json():
        output.print_json({"paths": [str(one) for one in written]})
    else:
        output.print_data("".join(f"{one}\n" for one in written))


async def _download_folder(
    client: AsyncClient, name: str, *, run: str | None, to: Path
) -> list[Path]:
    """The files below JOB:PATH; none if the name is no such folder."""
    job, _, inside = readable(name).partition(":")
    try:
        folder = clean(inside)
        view = await client._session.job(job, run)
    except (ValueError, NotFound):
        return []
    return await client._session.artifacts.download(view.run, view.id, folder, to)


@artifacts.command()
@click.argument("key")
@click.argument("file", type=EXISTING_FILE)
@client_options(json=True)
def publish(*, key: str, file: Path) -> None:
    """Publish FILE under KEY and print its digest.

    Replaces any existing artifact with that key.
    """
    size = f" ({format_size(file.stat().st_size)})" if file.is_file() else ""
    digest = ask.run(lambda client: client.artifacts.publish(key, file))
    output.report(digest, digest=digest, key=key)
    output.confirm(
        f"artifact {key} is published{size}; to fetch it: titan artifacts get {key}{output.here()}"
    )


@reports(artifacts, Artifacts.delete)
def delete(existed: bool, /, *, key: str) -> None:
    if not existed:
        raise NotFound(f"no artifact {key!r}")
    if output.wants_json():
        output.print_json({"name": key, "deleted": True})
    output.confirm(f"artifact {key} is deleted")


artifacts.add_command(upload)
