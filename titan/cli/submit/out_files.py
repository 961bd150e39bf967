"""The downloads of `titan run --out`. They replace local files, and keep what exists nowhere else."""

from __future__ import annotations

import contextlib
import os
import stat
import time
from collections import Counter
from collections.abc import Container, Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from titan.cli import output
from titan.cli.submit.local_files import note
from titan.files import fileset
from titan.files.file_metadata import before_edits, restore_times
from titan.ids import RunId
from titan.limits import BUNDLE_FILES_MAX
from titan.project.ignore import walk
from titan.project.layout import is_no_project
from titan.project.stat_index import Status, is_coarse_and_recent
from titan.sdk.replaced_files import keeping_replaced
from titan.spec import globs
from titan.spec.file_names import named, to_name

if TYPE_CHECKING:
    from titan.sdk import AsyncClient
    from titan.sdk.artifacts import JobFile


def sent_files(folder: Path | None, beside: Mapping[str, Path | bytes]) -> dict[str, Status]:
    """The files that a job is about to get, by their place in its folder."""
    found: dict[str, Status] = {}
    with contextlib.suppress(OSError):  # packing reports it
        if folder is not None:
            for name, seen in islice(walk(folder), BUNDLE_FILES_MAX):
                found[name] = Status.of(seen)
        for name, source in beside.items():
            if isinstance(source, Path):
                found[name] = Status.of(source.stat())
    now_ns = time.time_ns()
    return {
        name: one for name, one in found.items() if not is_coarse_and_recent(one, now_ns=now_ns)
    }


def paths_here(patterns: Sequence[str], *, root: Path = Path()) -> list[Path]:
    """What the patterns select before a run, so that its download can tell what was deleted meanwhile."""
    try:
        return [Path(to_name(one.path)) for one in fileset.find(root, patterns, optional=patterns)]
    except (OSError, fileset.Incomplete):
        return []  # the download then names what it restores


async def download_outputs(
    client: AsyncClient,
    run: str,
    *,
    sent: Mapping[str, Status],
    patterns: Sequence[str] = (),
    were_here: Sequence[Path] = (),
) -> None:
    """Download the `--out` files of all copies. If their paths collide, each copy gets a folder."""
    digests: dict[str, str] = {}
    outputs = await _outputs(client, run)
    clash = next(
        (one for one in outputs.files if digests.setdefault(one.path, one.digest) != one.digest),
        None,
    )
    written = await _download(
        client, run, pattern="**", together=clash is None, sent=sent, were_here=were_here
    )
    await keep_edits_newer(client, run, written)
    if clash is not None:
        output.say(
            f"several jobs wrote {clash.path}, so each job's files are in its own folder, "
            f"such as {clash.job}/; put {{}} in the file name to avoid this",
            err=True,
        )
        return
    _note_others(patterns, known=digests.keys() | outputs.removed)
    _note_writers(patterns, outputs)


async def download_matching(
    client: AsyncClient, run: str, patterns: Sequence[str], *, were_here: Sequence[Path]
) -> bool:
    """Download a pipeline's matching artifacts. Returns whether every pattern matched."""
    outputs = await _outputs(client, run)
    is_complete, written = True, list[Path]()
    for pattern in patterns:
        hits = {(one.path, one.digest) for one in outputs.files if globs.matches(pattern, one.path)}
        if not hits:
            note(
                f"no artifact matches --out {pattern}; a job must list it in `artifacts: {{out: …}}`"
            )
            is_complete = False
            continue
        has_clash = len(dict(hits)) < len(hits)
        if has_clash:
            note(
                f"jobs wrote different files for {pattern}; each job's files are in a folder "
                "named after it"
            )
        # A job may have got another job's version of a file, or have come from the cache.
        written += await _download(
            client, run, pattern=pattern, together=not has_clash, sent={}, were_here=were_here
        )
        if not has_clash:
            _note_others([pattern], known={path for path, _ in hits} | outputs.removed)
            _note_writers([pattern], outputs)
    await keep_edits_newer(client, run, written)
    return is_complete


class _Outputs(NamedTuple):
    files: list[JobFile]  # without those of which another job has a later version
    written: set[str]  # the others are the project's
    repeated: set[str]  # several jobs have written the same into these
    removed: set[str]


async def _outputs(client: AsyncClient, run: str) -> _Outputs:
    from titan.sdk.artifacts import current_versions

    sets = current_versions(
        await client._session.artifacts.file_sets(RunId(str(run)), "", to_read=False)
    )
    files = [(file, one.listing.given) for one in sets for file in one.files]
    writers = Counter(it.path for it, given in files if it.size and not given.is_untouched(it.path))
    return _Outputs(
        [file for file, _ in files],
        {file.path for file, given in files if file.path not in given.of_project},
        {path for path, count in writers.items() if count > 1},
        {path for one in sets for path in one.listing.removed},
    )


def _note_writers(patterns: Sequence[str], outputs: _Outputs) -> None:
    """Says where the download may not be what the same commands would have left here."""
    for pattern in patterns:
        paths = sorted({one.path for one in outputs.files if globs.matches(pattern, one.path)})
        if paths and outputs.written.isdisjoint(paths):
            note(f"no job has written {named(paths)}, which the project already had")
        if repeated := [path for path in paths if path in outputs.repeated]:
            note(
                f"several jobs wrote the same {named(repeated)}, each in its own copy of the project; "
                "to collect what they append, give each its own file"
            )


def _note_others(patterns: Sequence[str], *, known: Container[str]) -> None:
    """A program that reads the whole folder would mix old files with the new ones."""
    with contextlib.suppress(OSError, fileset.Incomplete):
        here = fileset.find(Path(), patterns, optional=patterns)
        if others := [one.path for one in here if not (one.is_folder or one.path in known)]:
            note(f"not among the job's output, and left as they are here: {named(others)}")


async def _download(
    client: AsyncClient,
    run: str,
    *,
    pattern: str,
    together: bool,
    sent: Mapping[str, Status],
    were_here: Sequence[Path],
) -> list[Path]:
    async with keeping_replaced(sent=sent, tell=note):
        return await client._session.artifacts.download(
            run, None, pattern, ".", together=together, were_here=were_here
        )


async def keep_edits_newer(client: AsyncClient, run: str, written: Sequence[Path]) -> None:
    """The jobs did not see what was edited here meanwhile, so `make` must not find their files newer."""
    if not written or is_no_project(Path.cwd()):
        return
    view = await client.runs.get(run)
    sent_ns = max(view.created_ms, view.resumed_ms) * 1_000_000
    try:
        times = {os.path.relpath(path): path.lstat().st_mtime_ns for path in written}
        here = islice(walk(Path()), BUNDLE_FILES_MAX)
        project = {name: seen.st_mtime_ns for name, seen in here if stat.S_ISREG(seen.st_mode)}
        restore_times(dict(before_edits(times, project, sent_ns=sent_ns).items() - times.items()))
    except OSError as error:
        note(f"the downloaded files may look newer than your edits during the run: {error}")
