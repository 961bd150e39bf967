"""Records the files that steps declare, and restores them in a replay.

A step's record holds what has changed below each path since the last record of that path, which is its
*base*. A replay usually finds the base on disk. If it does not, it applies the earlier records first.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import threading
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from pathlib import Path, PurePath
from typing import NamedTuple

from titan.errors import Conflict, UserError
from titan.sdk.task.files.places import FOLDER, places
from titan.sdk.task.files.trees import (
    Tree,
    TreeChange,
    apply_change,
    digest_of,
    read_change,
    read_tree,
)
from titan.spec.file_names import readable

_Order = tuple[int, int]  # the attempt, and a count within it


class WithFiles(NamedTuple):
    """The value of a step with files. Recorded steps refer to this class by name."""

    result: bytes  # as it would be recorded without files
    order: _Order
    changes: dict[str, TreeChange]  # by declared path
    bases: dict[str, str]  # the key of the step with each path's base; "" if it has none


def declared_paths(given: Iterable[str]) -> set[str]:
    """Return the paths relative to the job's folder. Raises `UserError` for one that is elsewhere."""
    found = set()
    for text in given:
        path = Path(text).resolve()
        if not text or "*" in text:
            why = f"a step cannot declare {readable(text)!r} in files="
            raise UserError(why, hint="name a file or a folder, without wildcards")
        if not path.is_relative_to(_job_folder()):
            why = f"a step cannot declare {readable(text)}, which is outside the job's folder"
            raise UserError(why, hint="use a relative path; a volume keeps its files by itself")
        found.add(os.fspath(path.relative_to(_job_folder())))
    return found


def _job_folder() -> Path:
    return Path(places().get(FOLDER) or Path.cwd())


class DeclaredFiles:
    """The declared files of one attempt. Its coroutines run in the client's event loop."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._restoring = asyncio.Lock()
        self._writers: dict[str, Collection[str]] = {}  # the paths of each running step
        self._bases: dict[str, tuple[str, Tree]] = {}  # by path, with the key of the step
        self._unconfirmed: dict[str, dict[str, Tree]] = {}  # by the key of the step
        self._count = itertools.count(1)
        self._latest_at: dict[PurePath, _Order] = {}
        self._latest_within: dict[PurePath, _Order] = {}

    def claim(self, paths: Collection[str], lineage: Sequence[str]) -> None:
        """Reserve the paths for a step, whose key is followed by those of the steps around it.

        Raises `UserError` if another step is writing one, since neither record would be complete.
        """
        with self._lock:
            others = [held for key, held in list(self._writers.items()) if key not in lineage]
            for path, other in itertools.product(paths, itertools.chain(*others)):
                if PurePath(path).is_relative_to(other) or PurePath(other).is_relative_to(path):
                    raise UserError(
                        f"two steps that run at the same time declare {readable(path)}",
                        hint="give each its own file or folder, or run them one after the other",
                    )
            self._writers[lineage[0]] = paths

    def release(self, key: str) -> None:
        """End the reservation of a step."""
        with self._lock:
            self._writers.pop(key, None)
            self._unconfirmed.pop(key, None)

    async def record(
        self, key: str, paths: Iterable[str], *, attempt: int, find_secret: Callable[[bytes], str]
    ) -> WithFiles:
        """Read the paths for a step's record. Raises `UserError` if one cannot be recorded."""
        record, trees = WithFiles(b"", (attempt, next(self._count)), {}, {}), {}
        for path in sorted(paths):
            record.bases[path], base = self._bases.get(path, ("", {}))
            try:
                trees[path], record.changes[path] = await asyncio.to_thread(
                    read_change, _job_folder() / path, base, find_secret=find_secret
                )
            except OSError as error:
                raise UserError(f"cannot record {readable(path)}: {error}") from error
            self._advance(PurePath(path), record.order)
        self._unconfirmed[key] = trees
        return record

    def confirm(self, key: str) -> None:
        """Let later records build on this step's, which the cluster has committed."""
        for path, tree in self._unconfirmed.pop(key, {}).items():
            self._bases[path] = key, tree

    async def restore(
        self, key: str, record: WithFiles, *, read: Callable[[str], Awaitable[WithFiles]]
    ) -> None:
        """Make the paths as the step left them, or raise `Conflict`. `read` gives other records."""
        async with self._restoring:
            for path in record.changes:
                if not self._advance(PurePath(path), record.order):
                    raise _refusal(path, "the steps that declare it come in another order now")
                try:
                    self._bases[path] = key, await self._restore_path(path, record, read)
                except OSError as error:
                    raise _refusal(path, str(error)) from error

    async def _restore_path(
        self, path: str, record: WithFiles, read: Callable[[str], Awaitable[WithFiles]]
    ) -> Tree:
        root, chain = _job_folder() / path, [record]
        _, known = self._bases.get(path, ("", {}))

        def apply_chain() -> Tree:
            for link in reversed(chain):
                apply_change(root, link.changes[path], is_whole=not link.bases[path])
            return read_tree(root, known)

        while (
            digest_of(tree := await asyncio.to_thread(apply_chain)) != record.changes[path].digest
        ):
            if not chain[-1].bases[path]:
                raise _refusal(path, "other code is changing it")
            for _ in range(len(chain)):  # doubling keeps the work proportional to the gap
                if base := chain[-1].bases[path]:
                    chain.append(await read(base))
        return tree

    def _advance(self, path: PurePath, order: _Order) -> bool:
        """Note the path's version. Return False if a newer one overlaps it, and would be overwritten."""
        overlapping = self._latest_within.get(path), *map(self._latest_at.get, path.parents)
        self._latest_at[path] = order
        for folder in path, *path.parents:
            self._latest_within[folder] = max(order, self._latest_within.get(folder, order))
        return all(other is None or other <= order for other in overlapping)


def _refusal(path: str, why: str) -> Conflict:
    text = f"{readable(path)} cannot be restored: {why}"
    return Conflict(text, hint="start a new run", reason="step_not_replayable")
