"""`titan artifacts upload` and `titan artifacts`: files that are kept in the cluster."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from titan.cli import ask, output
from titan.cli.groups import Group
from titan.cli.options import client_options
from titan.cli.paths import EXISTING_FILE
from titan.cli.submit.left_files import download_run
from titan.errors import NotFound
from titan.ids import is_run_id
from titan.sdk.names import resolve_run

if TYPE_CHECKING:
    from titan.api.files import ArtifactView
    from titan.sdk import AsyncClient
    from titan.sdk.artifacts import JobFile

_PATH = click.Path(exists=True, path_type=Path)


@click.command()
@click.argument("path", type=_PATH)
@click.option("--key", default="", help="Publish it under this key.  [default: uploads/<name>]")
@client_options(json=True)
def upload(*, path: Path, key: str) -> None:
    """Upload a file or project folder.

    Prints the digest. A folder is stored as a bundle. Data that the cluster already has is
    skipped, and interrupted uploads resume.

    \b
    Examples:
      titan artifacts upload data.csv --key datasets/latest
    """

    async def work(client: AsyncClient) -> str:
        if path.is_dir():
            return await client.upload_project_folder(path)
        if key:
            return await client.publish_artifact(key, path)
        return await client.upload_file(path)

    digest = ask.run(work)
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


@artifacts.command("list")
@click.argument("what", default="")
@client_options(json=True)
def list_artifacts(*, what: str) -> None:
    """List a run's artifacts or published keys.

    WHAT is a key prefix or a run.
    """

    async def work(client: AsyncClient) -> tuple[list[Any], bool]:
        keys = [] if is_run_id(what) else await client.list_artifacts(what)
        if not keys and is_run_id(run := await resolve_run(client, what)):
            return [_file_row(file) for file in await client.run_artifacts(run)], True
        return [_key_row(key) for key in keys], False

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
    return f"{value[:12]}…" if column == "DIGEST" else str(value)


@artifacts.command()
@click.argument("name")
@click.argument("to", default=".", type=click.Path(path_type=Path))
@click.option("--run", "in_run", default="", metavar="RUN",
              help="The run to use for JOB:PATH.  [default: the latest run with that job]")  # fmt: skip
@client_options()
def get(*, name: str, to: Path, in_run: str) -> None:
    """Download artifacts.

    NAME is a key, a digest, JOB:PATH, or a run for all of a run's artifacts. TO is the
    destination file or folder.

    \b
    Examples:
      titan artifacts get RUN results/
    """

    async def work(client: AsyncClient) -> list[Path]:
        of_job = await resolve_run(client, in_run) or None
        if not is_run_id(name) and (path := await client.fetch_artifact(name, to, of_job)):
            return [path]
        run = await resolve_run(client, name)
        return await download_run(client, run, to=to) if is_run_id(run) else []

    written = ask.run(work)
    if not written:
        raise NotFound(f"no artifact {name!r}", hint="list artifacts with `titan artifacts list`")
    output.print_data("".join(f"{path}\n" for path in written))


@artifacts.command()
@click.argument("key")
@click.argument("file", type=EXISTING_FILE)
@client_options()
def publish(*, key: str, file: Path) -> None:
    """Publish FILE under KEY and print its digest.

    Replaces any existing artifact with that key.
    """
    output.say(ask.run(lambda client: client.publish_artifact(key, file)))
    output.confirm(f"artifact {key} is published")


@artifacts.command()
@click.argument("key")
@client_options()
def delete(*, key: str) -> None:
    """Delete an artifact key.

    The file is deleted once nothing else references it.
    """
    if not ask.run(lambda client: client.delete_artifact(key)):
        raise NotFound(f"no artifact {key!r}")
    output.confirm(f"artifact {key} is deleted")


artifacts.add_command(upload)
