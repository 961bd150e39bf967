"""Only rank 0 of a multi-node job has its files stored. This tells users when another rank wrote some."""

from __future__ import annotations

import asyncio

from titan.exec.workspaces.workspace import Workspace, refuse_link
from titan.files import fileset
from titan.ids import AttemptId
from titan.spec.file_names import readable
from titan.wire.messages import RunAttempt


class PeerFiles:
    """What the checkpoint folders of ranks other than 0 held when they started."""

    def __init__(self) -> None:
        self._before: dict[AttemptId, fileset.Look | None] = {}

    def starts(self, order: RunAttempt, workspace: Workspace) -> None:
        """The rank is about to start, or was taken over from an earlier worker process."""
        self._before[order.attempt] = _look(workspace)

    def forget(self, attempt: AttemptId) -> None:
        """The attempt is over."""
        self._before.pop(attempt, None)

    async def remark(self, order: RunAttempt, workspace: Workspace) -> str:
        """What the rank has written in vain; "" if nothing."""
        written = await asyncio.to_thread(_artifacts, order, workspace)
        if await asyncio.to_thread(_look, workspace) != self._before.get(order.attempt):
            written.append("a checkpoint")
        return f"wrote {' and '.join(written)}, but only rank 0's files are kept" if written else ""


def _look(workspace: Workspace) -> fileset.Look | None:
    try:
        refuse_link(workspace.checkpoint)
        return fileset.look_at(workspace.checkpoint)
    except OSError:
        return None  # the job has replaced the folder


def _artifacts(order: RunAttempt, workspace: Workspace) -> list[str]:
    patterns = order.rank_0_artifacts
    try:
        refuse_link(workspace.cwd)
        found = fileset.find(workspace.cwd, patterns, optional=patterns) if patterns else []
    except (OSError, fileset.Incomplete):
        return ["artifacts"]
    paths = [one.path for one in found if not one.is_folder]
    return [f"{readable(paths[0])}{', …' * (len(paths) > 1)}"] if paths else []
