"""What each attempt adds to its environment: the project's own packages, and the files of `setup`.

The first attempt runs the command in its own folder. What that created is saved as a snapshot, which later
attempts on this worker copy. This module has what `project_installs.py` and `setups.py` share.
"""

from __future__ import annotations

import contextlib
import errno
import hashlib
import json
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, TypeVar

import msgspec

from titan.exec.host.job_user import JobUser
from titan.exec.host.trees import copy_paths, remove_tree
from titan.exec.python import snapshots
from titan.exec.python.builds import Builder, Contents, JobLog
from titan.exec.python.layers import Layer
from titan.exec.python.setup_traces import Trace
from titan.exec.python.virtualenvs import FILES, Virtualenv, Virtualenvs
from titan.exec.workspaces.workspace import Workspace, refuse_link
from titan.wire.in_threads import undisturbed
from titan.wire.messages import RunAttempt

T = TypeVar("T")

PACKAGES: Final = "packages"  # in a project's snapshot: what goes into the layer

TMP: Final = "tmp"  # in a setup's snapshot: what it left in TMPDIR


_NAMES_SHOWN: Final = 5


@dataclass(frozen=True, kw_only=True, slots=True)
class Target:
    """The attempt that is being prepared."""

    order: RunAttempt
    workspace: Workspace
    log: JobLog
    layer: Layer | None
    user: JobUser | None  # of its namespace
    hand_over: Callable[[], None]  # gives the folder to the job's user; blocks
    report: Callable[[str], None]  # what the attempt is waiting for
    take_left: Callable[[], list[str]]  # the programs that outlived a step in its sandbox; blocks

    async def looking(self, work: Callable[[], T]) -> T:
        """Examine files outside the workspace under the paths by which its setup knows them."""
        return await undisturbed(work if self.user is None else partial(self.user.seeing, work))


@dataclass(frozen=True, kw_only=True, slots=True)
class Capture:
    """The recipe of a snapshot. `packages`: a folder of installed packages to save as well."""

    digest: str
    source: str
    folder: Path
    paths: Sequence[str]
    origins: Sequence[str]
    packages: Path | None = None
    trace: Trace | None = None
    tmp: Path | None = None

    async def build(self, root: Path, builder: Builder) -> Contents:
        """Save the files below `root`."""
        return await undisturbed(self._save, root)

    def _save(self, root: Path) -> Contents:
        root.chmod(0o700)
        (root / FILES).mkdir()
        copy_paths(self.folder, root / FILES, self.paths)
        if self.packages is not None:
            refuse_link(self.packages)
            names = [one.name for one in self.packages.iterdir() if one.name != ".lock"]
            copy_paths(self.packages, root / PACKAGES, names)
        if self.tmp is not None:
            copy_paths(self.tmp, root / TMP, temporary_names(self.tmp))
        relocated = tuple(snapshots.find_mentions(root, self.origins))
        if self.trace is not None:
            self.trace.save(root)
        return Contents(
            kind="snapshot",
            source=self.source,
            paths=tuple(self.paths),
            relocated=relocated,
            origins=tuple(self.origins),
        )


@contextlib.asynccontextmanager
async def running(target: Target, store: Virtualenvs, *, scratch: Path) -> AsyncIterator[Builder]:
    """A builder whose output goes to the attempt's log."""
    log = scratch / f"{target.order.attempt}.log"
    try:
        async with target.log.following(log):
            yield store.builder(log, user=target.user)
    finally:
        log.unlink(missing_ok=True)


def temporary_names(tmp: Path) -> list[str]:
    """Without the caches that Node.js fills for every program."""
    return [one.name for one in tmp.iterdir() if "-compile-cache" not in one.name]


def move_in(found: Virtualenv, copy: Path, cwd: Path, places: Sequence[str]) -> None:
    """Move a private copy of a snapshot into `cwd`, with `places` instead of its origins. Blocks."""
    moves = list(zip(found.contents.origins, places, strict=False))
    for name in found.contents.relocated:
        if name.startswith(f"{FILES}/"):
            snapshots.relocate(copy / name.removeprefix(f"{FILES}/"), moves)
    for name in found.contents.paths:
        path = cwd / name
        if path.is_dir() and not path.is_symlink():
            remove_tree(path)
        try:
            (copy / name).replace(path)
        except OSError as error:
            if error.errno != errno.EXDEV:
                raise
            path.unlink(missing_ok=True)
            copy_paths(copy, cwd, [name])


def inputs_digest(order: RunAttempt) -> str:
    """Of the artifacts in the job's folder: `inputs` has all of its parents', and the patterns choose."""
    taken = msgspec.msgpack.encode((order.inputs, order.spec.artifacts_in))
    return hashlib.sha256(taken).hexdigest()


def digest_of(*parts: object) -> str:
    """Of values that JSON can hold."""
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()


def shown(names: Sequence[str]) -> str:
    """The first few, for a message."""
    more = f" and {len(names) - _NAMES_SHOWN} more" if len(names) > _NAMES_SHOWN else ""
    return ", ".join(names[:_NAMES_SHOWN]) + more
