"""Every workspace of a worker: which is taken, filled, kept for the next attempt, or removed.

Owns `work/`, which it empties first: what is there was left by a kill. A workspace that its attempt left as
it was serves again, with the bundle's files in it: on ext4 removing three folders costs more than running
a small job, and copying a project costs more still. Whether it was left so is for `fingerprint.py` to say;
in doubt it is removed.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Coroutine
from pathlib import Path
from typing import Any, Final

from titan.errors import TitanError
from titan.exec.files.cache import FileCache
from titan.exec.workspaces.bundles import BundleCache
from titan.exec.workspaces.fingerprint import MappingProbe
from titan.exec.workspaces.plain_paths import PlainPaths
from titan.exec.workspaces.trees import remove_tree
from titan.exec.workspaces.workspace import Workspace
from titan.ids import Digest
from titan.limits import (
    WORKSPACE_KEPT_BYTES_MAX,
    WORKSPACES_FREE_BYTES_MAX,
    WORKSPACES_FREE_MAX,
)
from titan.spec.file_metadata import decode

_EMPTY: Final = Digest("")


class WorkspacePool:
    """See the module."""

    def __init__(
        self, root: Path, *, bundles: BundleCache, files: FileCache, kept: Collection[str] = ()
    ) -> None:
        self._root = root
        self._bundles = bundles
        self._files = files
        self._free: list[Workspace] = []  # the one that was used last is at the end
        self._made = max(map(int, kept), default=0)
        self._spare: asyncio.Task[None] | None = None
        self._leaving: set[asyncio.Task[None]] = set()
        for path in root.glob("*") if kept else (root,):  # adopted attempts run in `kept`
            if path.name not in kept and path.is_dir():
                remove_tree(path)
        root.mkdir(parents=True, exist_ok=True)
        self._mappings = MappingProbe(root / "probe")
        self.told = PlainPaths(root)  # how jobs are told where things are

    def is_ready(self, bundle: Digest, times: Digest = _EMPTY) -> bool:
        """Whether `take` would give one that has the bundle's files in it."""
        return not bundle or any(one.bundle == bundle and one.times == times for one in self._free)

    def take(self, bundle: Digest = _EMPTY, times: Digest = _EMPTY) -> Workspace:
        """A workspace that is nobody else's, with the bundle's files if there is such a one, else empty."""
        for wanted in dict.fromkeys(((bundle, times), (_EMPTY, _EMPTY))):
            for at in range(len(self._free) - 1, -1, -1):
                if (self._free[at].bundle, self._free[at].times) == wanted:
                    workspace = self._free.pop(at)
                    workspace.settle()
                    return workspace
        self._made += 1
        workspace = Workspace(self._root / str(self._made))
        workspace.make()
        return workspace

    def adopt(self, name: str, *, names: Collection[bytes] = ()) -> Workspace:
        """The workspace of an attempt that an earlier worker process started."""
        workspace = Workspace(self._root / name)
        workspace.resume(names)
        return workspace

    async def fill(self, workspace: Workspace, bundle: Digest, times: Digest = _EMPTY) -> None:
        """Put the bundle's files into it, which are fetched if need be. Raises `TitanError`, `OSError`."""
        if workspace.bundle == bundle:
            return
        mtimes = decode(await self._files.read(times), dict[bytes, int]) if times else None
        async with self._bundles.use(bundle) as files:
            workspace.times = times
            copying = asyncio.ensure_future(
                asyncio.to_thread(workspace.fill, files, bundle, mtimes)
            )
            try:
                await asyncio.shield(copying)
            except asyncio.CancelledError:
                await asyncio.wait({copying})  # the folder is removed next: let the thread leave it
                raise

    def fill_spare(self, bundle: Digest, times: Digest = _EMPTY) -> None:
        """Begin to fill one more, for an attempt that is queued; of small bundles that are here."""
        is_filling = self._spare is not None and not self._spare.done()
        if not is_filling and self._bundles.size_of(bundle) in range(1, WORKSPACE_KEPT_BYTES_MAX):
            self._spare = asyncio.create_task(
                self._fill_spare(bundle, times), name="spare workspace"
            )

    async def _fill_spare(self, bundle: Digest, times: Digest) -> None:
        with contextlib.suppress(TitanError, OSError):  # the attempt meets the same, and tells it
            workspace = self.take()
            try:
                await self.fill(workspace, bundle, times)
            except (TitanError, OSError, ValueError):
                await asyncio.to_thread(workspace.remove)
            else:
                self._keep(workspace)

    def give_back(self, workspace: Workspace) -> None:
        """Its attempt is over: keep it for another, or have it removed."""
        if workspace.is_pristine():
            self._keep(workspace)
        else:
            self._put_away(self._settle(workspace), workspace)

    async def evict(self) -> bool:
        """Delete the oldest idle copy of a bundle. Returns whether there was one."""
        oldest = next((one for one in self._free if one.bundle), None)
        if oldest is not None:
            self._free.remove(oldest)
            await asyncio.to_thread(oldest.remove)
        return oldest is not None

    def look_again(self) -> None:
        """Folders may have been removed by somebody else."""
        self._free = [one for one in self._free if one.cwd.is_dir() and one.tmp.is_dir()]

    async def close(self) -> None:
        """Wait for what is being filled or removed."""
        if self._spare is not None:
            await asyncio.wait({self._spare})
        await asyncio.gather(*self._leaving, return_exceptions=True)
        self.told.close()

    def _keep(self, workspace: Workspace) -> None:
        self._free.append(workspace)
        size_bytes = sum(self._bundles.size_of(one.bundle) for one in self._free)
        while len(self._free) > WORKSPACES_FREE_MAX or size_bytes > WORKSPACES_FREE_BYTES_MAX:
            oldest = self._free.pop(0)
            size_bytes -= self._bundles.size_of(oldest.bundle)
            self._put_away(asyncio.to_thread(oldest.remove), oldest)

    def _put_away(self, work: Coroutine[Any, Any, None], workspace: Workspace) -> None:
        task = asyncio.create_task(work, name=f"put away {workspace.root}")
        self._leaving.add(task)
        task.add_done_callback(self._leaving.discard)

    async def _settle(self, workspace: Workspace) -> None:
        """Where time stamps are too young to tell, contents do."""
        if self._bundles.size_of(workspace.bundle) in range(1, WORKSPACE_KEPT_BYTES_MAX):
            async with self._bundles.use(workspace.bundle) as files:
                if await asyncio.to_thread(self._is_copy, workspace, files):
                    self._keep(workspace)
                    return
        await asyncio.to_thread(workspace.remove)

    def _is_copy(self, workspace: Workspace, files: Path) -> bool:
        return self._mappings.is_noted() and workspace.is_copy_of(files)
