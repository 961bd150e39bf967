"""Which files in its workspace a rank of a multi-node job has written itself, and which it resumes from.

Functions that take a workspace block.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from typing import NamedTuple

from titan.exec.attempt_errors import CannotStart
from titan.exec.files.checkpoints import SaveCounter
from titan.exec.files.inputs import Placed
from titan.exec.workspaces.workspace import Workspace, refuse_link
from titan.files import fileset, given_files
from titan.files.fileset import Found
from titan.files.given_files import GIVEN_ARTIFACTS, GIVEN_CHECKPOINT, RECORD
from titan.spec.file_names import named, readable
from titan.spec.version_gates import Since
from titan.wire.attempt_details import ONLY_RANK_0
from titan.wire.messages import RunAttempt


def keeps_checkpoint(order: RunAttempt) -> bool:
    """Whether the cluster can store the attempt's checkpoint."""
    return not order.rank or order.version >= Since.RANK_CHECKPOINTS


def shares_checkpoint(order: RunAttempt) -> bool:
    """Whether its checkpoint folder can hold files of other ranks."""
    return bool(order.rank) or (order.is_rank and order.version >= Since.RANK_CHECKPOINTS)


class Resumed(NamedTuple):
    """The checkpoint folder of a rank."""

    files: list[Placed]
    given: set[str]  # the paths that other ranks have saved
    remark: str
    count_saves: Callable[..., SaveCounter] | None = None  # only in editions 1 and 2


def resume(order: RunAttempt, saved: Mapping[int, Sequence[Placed]]) -> Resumed:
    """Merge the checkpoints of all ranks into one folder, which is the same for every rank.

    A path that several ranks have saved has the version of the lowest. Raises `CannotStart`.
    """
    versions: dict[str, dict[int, Placed]] = {}
    for rank, files in saved.items():
        for file in files:
            if not file.target.startswith(RECORD):
                versions.setdefault(file.target, {})[rank] = file
    placed, given, differing = [], set(), []
    for path, by_rank in sorted(versions.items()):
        if len({file.entry.is_folder for file in by_rank.values()}) > 1:
            raise CannotStart(f"ranks saved {path!r} as a file and as a folder")
        source = min(by_rank)
        chosen = by_rank[source]
        placed.append(chosen._replace(inode=chosen.inode and f"{source}/{chosen.inode}"))
        owners = [
            rank for rank, file in by_rank.items() if file.entry.digest == chosen.entry.digest
        ]
        if order.rank not in owners:
            given.add(path)
        if len(owners) < len(by_rank):
            differing.append(path)
    remark = (
        f"ranks saved different versions of {named(differing)}; all got that of the lowest rank"
    )
    return Resumed(placed, given, remark if differing else "")


def note_checkpoint(workspace: Workspace, given: Container[str]) -> None:
    """These paths in the checkpoint folder came from other ranks."""
    found = given_files.checkpoint_entries(fileset.look_at(workspace.checkpoint))
    given_files.note(workspace.root / GIVEN_CHECKPOINT, (one for one in found if one.path in given))


def note_artifacts(order: RunAttempt, workspace: Workspace) -> None:
    """Record the files that match the job's `out` before it starts."""
    given_files.note(workspace.root / GIVEN_ARTIFACTS, _found(workspace, order.spec.artifacts_out))


def artifacts_of(
    order: RunAttempt, workspace: Workspace, found: list[Found]
) -> tuple[list[Found], set[str]]:
    """The files to store, and the unchanged ones among them. Only rank 0 stores unchanged files."""
    note = workspace.root / GIVEN_ARTIFACTS
    if not order.rank:
        return found, given_files.unchanged(note, (one for one in found if not one.is_folder))
    own = given_files.own_paths(note, found)
    return [one for one in found if one.path in own], set()


def dropped_by_old_masters(order: RunAttempt, workspace: Workspace) -> str:
    """The remark about files that a cluster of version 7 does not keep; "" if there are none."""
    files = (one for one in _found(workspace, order.rank_0_artifacts) if not one.is_folder)
    if (first := next(files, None)) is not None:
        return f"wrote {readable(first.path)}, but {ONLY_RANK_0}"
    try:
        refuse_link(workspace.checkpoint)
        look = fileset.look_at(workspace.checkpoint)
        has_saved = given_files.own_checkpoint(workspace.root / GIVEN_CHECKPOINT, look)
    except OSError:
        return ""
    return f"wrote a checkpoint, but {ONLY_RANK_0}" if has_saved else ""


def _found(workspace: Workspace, patterns: tuple[str, ...]) -> list[Found]:
    try:
        refuse_link(workspace.cwd)
        return fileset.find(workspace.cwd, patterns, optional=patterns, keeps_links=True)
    except (OSError, fileset.Incomplete):
        return []  # storing the files reports it
