"""`titan pipelines sync`: saved pipelines become what a commit of a git repository says.

The cluster compares the files with what it has and checks them. After the plan is confirmed, one command
applies all of it.
"""

from __future__ import annotations

import hashlib
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import click
import msgspec

from titan.api.commands import encode_command
from titan.api.pipeline_changes import PipelinePlan, Step
from titan.cli import ask, output
from titan.cli.options import client_options
from titan.cli.saved import pipeline_changes
from titan.cli.saved.git_checkout import check_out, known_as, origin_of
from titan.cli.submit import dependencies
from titan.common.concurrently import each
from titan.errors import AccessDenied, Conflict, InvalidSpec, TitanError, UserError
from titan.sdk.caller import owner
from titan.spec.model import GitSource
from titan.wire.messages import WriteDone
from titan.wire.refusals import refusal

if TYPE_CHECKING:
    from titan.cli.saved.repository import PipelineFile, Repository
    from titan.sdk import AsyncClient

SAME: Final = "same"
GONE: Final = "gone"
_UPLOADS_AT_ONCE: Final = 8


class Row(NamedTuple):
    """What happens to one pipeline. `file` is None for one that is gone."""

    name: str
    path: str
    change: str  # new | changed | same | gone
    steps: tuple[Step, ...]
    file: PipelineFile | None = None
    details: tuple[str, ...] = ()
    revision: str = ""  # of what the plan was compared with


@click.command()
@click.argument("repo")
@click.option("--ref", default="HEAD", metavar="REF",
              help="A branch, tag or full commit hash.  [default: the default branch]")  # fmt: skip
@click.option(
    "--path", "below", default="", metavar="FOLDER", help="Sync only this folder of the repository."
)
@click.option(
    "--prune", is_flag=True, help="Delete pipelines that were removed from the repository."
)
@click.option("--dry-run", is_flag=True, help="Print the plan without applying it.")
@click.option("--yes", is_flag=True, help="Apply the plan without confirmation.")
@client_options(json=True)
def sync(*, repo: str, ref: str, below: str, prune: bool, dry_run: bool, yes: bool) -> None:
    """Sync pipelines, schedules and triggers from Git.

    REPO is a folder or a URL that `git clone` accepts. Shows a plan and asks for confirmation.
    Active runs keep the version they started with.

    \b
    Examples:
      titan pipelines sync . --path pipelines --dry-run
    """
    from titan.cli.saved.repository import Repository

    may_ask = sys.stdin.isatty() and not output.wants_json()
    if not (dry_run or yes or may_ask):
        raise UserError(
            "cannot prompt for confirmation without a terminal",
            hint="review the plan with --dry-run, then pass --yes",
        )
    with tempfile.TemporaryDirectory(prefix="titan-sync-") as name:
        folder = Path(name).resolve()
        checkout = check_out(repo, ref, folder)
        commit, repository = checkout.commit, Repository(folder, checkout, below=below)
        origin = origin_of(repo)
        source = GitSource(known_as(repo), ref, commit, path="", digest="", origin=origin)
        rows = _plan(repository, source, prune=prune)
        to_do = [row for row in rows if row.change != SAME and (prune or row.change != GONE)]
        if not output.wants_json():
            _show(rows, commit=commit, prune=prune)
        is_wanted = bool(to_do) and not dry_run
        if is_wanted and not yes:
            click.confirm(f"Apply {output.counted(len(to_do), 'change')}?", abort=True, err=True)

        async def work(client: AsyncClient) -> dict[str, int]:
            try:
                return await _apply(client, to_do)
            except (AccessDenied, Conflict, InvalidSpec) as error:
                error.hint = "; ".join(filter(None, ["nothing was changed", error.hint]))
                raise

        versions = ask.run(work) if is_wanted else {}
    if output.wants_json():
        output.print_json(_printed(rows, versions, commit=commit, is_done=not dry_run))
    elif is_wanted:
        output.say(f"{output.counted(len(to_do), 'pipeline')} changed")


def _plan(repository: Repository, source: GitSource, *, prune: bool) -> list[Row]:
    """Raises with everything that the loader or the cluster rejects."""
    deployed = ask.run(pipeline_changes.deployed)
    sources = {
        name: one.source
        for name, one in deployed.pipelines.items()
        if one.source and repository.covers(one.source.path)
    }
    synced = {name: one.path for name, one in sources.items() if _is_same_repository(one, source)}
    own = {name: path for name, path in synced.items() if sources[name].repo == source.repo}
    files = repository.pipelines(synced=set(own.values()))
    if synced.keys().isdisjoint(files):  # another clone may be of a branch with its own pipelines
        synced = own
    elif synced != own:
        files = repository.pipelines(synced=set(synced.values()))
    taken = {sources[name].repo for name in files if name in sources}
    for name, one in sources.items():
        if one.repo in taken and name not in synced and name not in files:
            output.say(
                f"note: {name} stays, since it was synced from {one.repo}; if that is this repository, "
                f"delete it with `titan pipelines delete {name}`",
                err=True,
            )
    notes = [f"note: skipped {path}: {why}" for path, why in repository.skipped.items()]
    specs = [file.loaded.spec for file in files.values()]
    notes += ask.run(lambda client: deployed.warnings_for(client, specs))
    for note in filter(
        None, [*notes, *(deployed.note_on(one.loaded.spec) for one in files.values())]
    ):
        output.say(note, err=True)
    rows = [_row(file, source, deployed) for file in files.values()]
    rows += [
        Row(name, path, GONE, tuple(deployed.steps_to_delete(name)))
        for name, path in synced.items()
        if name not in files
    ]

    async def compare(client: AsyncClient) -> list[Row]:
        faults = [*dependencies.conflicts(specs)]
        faults += dependencies.losses(
            specs,
            deleted={row.name for row in rows if prune and row.change == GONE},
            known=await client.tables.list(),
            triggers={name: [view.spec for view in own] for name, own in deployed.triggers.items()},
        )
        if faults:
            paths = {row.name: row.path for row in rows}
            problems = tuple(f"{paths[name]}: {why}" for name, why in faults)
            raise InvalidSpec(problems=problems, hint="nothing was changed")
        plans = await pipeline_changes.plan(client, (step for row in rows for step in row.steps))
        if refused := {row.path: plans[row.name] for row in rows if plans[row.name].code}:
            raise _error(refused)
        for warning in (
            one for row in rows if row.change != GONE for one in plans[row.name].warnings
        ):
            output.say(f"warning: {warning}", err=True)
        return [_compared(row, plans[row.name]) for row in rows]

    return ask.run(compare)


def _is_same_repository(one: GitSource, other: GitSource) -> bool:
    return one.repo == other.repo or (one.origin or one.repo) == (other.origin or other.repo)


def _error(refused: dict[str, PipelinePlan]) -> TitanError:
    """All problems, with the type and the exit code that the first one has as a refused write."""
    problems = tuple(f"{path}: {plan.problem}" for path, plan in refused.items())
    code = next(iter(refused.values())).code
    error = refusal(WriteDone(index=0, rejected=code, why="; ".join(problems)))
    if error is None or isinstance(error, InvalidSpec):
        error = InvalidSpec(problems=problems)
    error.hint = "nothing was changed"
    return error


def _row(file: PipelineFile, source: GitSource, deployed: pipeline_changes.Deployed) -> Row:
    """The row as far as the digest of the last sync tells."""
    spec = file.loaded.spec
    declared = encode_command(file.save) + msgspec.msgpack.encode([spec.schedule, spec.triggers])
    source = msgspec.structs.replace(
        source,
        path=file.path,
        digest=hashlib.sha256(declared).hexdigest(),
        is_scheduled=spec.schedule is not None,
        code=file.code,
    )
    save = msgspec.structs.replace(
        file.save, source=source, source_file=file.loaded.source.digest, owner=owner()
    )
    row = Row(spec.name, file.path, "new", tuple(deployed.steps_to_save(save, spec, {})), file)
    saved = deployed.pipelines.get(spec.name)
    if saved is None:
        return row
    if saved.source is None:
        return row._replace(change="changed", details=("replaces a version that was not synced",))
    if not _is_same_repository(saved.source, source):
        row = row._replace(details=(f"takes over the name from {saved.source.repo}",))
    return (
        row._replace(change=SAME, details=())
        if saved.source.digest == source.digest
        else row._replace(change="changed")
    )


def _compared(row: Row, plan: PipelinePlan) -> Row:
    row = row._replace(revision=plan.revision)
    if row.change == GONE:
        return row
    if not plan.changes:
        return row._replace(change=SAME, details=())
    change = "changed" if row.change == SAME else row.change
    return row._replace(change=change, details=(*row.details, *plan.changes))


def _show(rows: list[Row], *, commit: str, prune: bool) -> None:
    words = {GONE: "gone: deleted" if prune else "gone; --prune deletes it"}
    output.say(f"commit {commit[:12]}")
    output.print_table(
        ("pipeline", "file", "change"),
        [(row.name, row.path, words.get(row.change, row.change)) for row in rows],
        empty="the repository has no pipelines",
    )
    for row in rows:
        if row.details:
            output.say(f"{row.name}: {'; '.join(row.details)}")


def _printed(
    rows: list[Row], versions: dict[str, int], *, commit: str, is_done: bool
) -> dict[str, Any]:
    return {
        "commit": commit,
        "done": is_done,
        "pipelines": [
            {
                "name": row.name,
                "path": row.path,
                "change": row.change,
                "version": versions.get(row.name),
                "details": row.details,
            }
            for row in rows
        ],
    }


async def _upload(client: AsyncClient, files: list[PipelineFile]) -> None:
    """Upload each project once. The other files then go together, so that they share log entries."""

    async def upload(file: PipelineFile) -> None:
        async with client._session.submitter.bundled(file.loaded) as (bundle, _):
            if bundle != file.save.bundle:
                raise Conflict(
                    f"the files of {file.path} changed after the plan", reason="file_changed"
                )

    async def upload_source(file: PipelineFile) -> None:
        async with client._session.submitter.bundled(
            file.loaded._replace(project_dir=None, files={})
        ):
            pass

    by_project = {file.save.bundle: file for file in files}
    await each(by_project.values(), upload, at_once=1)
    others = [file for file in files if file is not by_project[file.save.bundle]]
    await each(others, upload_source, at_once=_UPLOADS_AT_ONCE)


async def _apply(client: AsyncClient, rows: list[Row]) -> dict[str, int]:
    """Upload all files, then apply all steps. Returns the versions, 0 for a deleted pipeline."""
    await _upload(client, [row.file for row in rows if row.file is not None])
    deletions_first = sorted(rows, key=lambda row: row.change != GONE)  # they make room
    steps = [step for row in deletions_first for step in row.steps]
    revisions = {row.name: row.revision for row in rows if row.revision}
    versions = await pipeline_changes.apply(client, steps, revisions=revisions)
    return {row.name: versions.get(row.name, 0) for row in rows}
