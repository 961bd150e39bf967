"""I19: a volume has one writer at a time, and a job finds in it what the last one left, or a snapshot.

Writers in different folders overlap only after a user has allowed two writers, and a folder that a job has
written to disappears only when a user deletes it.
Each job appends its attempt to a file of the volume. Draws from a source of its own.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import os
import random
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tests.sim import open_runs
from tests.sim.children import Execution
from tests.sim.declaring import declare
from titan.api.base import ClientCommand
from titan.api.runs import SubmitRun
from titan.api.volumes import AdoptFolder, DeleteFolder, RestoreVolume, SnapshotVolume
from titan.errors import NotFound, TitanError, UserError
from titan.fsm.state.model import State
from titan.fsm.volumes.folders import kept_of
from titan.ids import JobId, RunId, new_run_id
from titan.sdk.async_client import AsyncClient
from titan.spec.model import VolumeSpec

if TYPE_CHECKING:
    from tests.sim.world import World

_ORDERS_MAX: Final = 10
_NAME: Final = "ledger"
_SETTLE_S: Final = 15


class Volumes:
    def __init__(self, world: World) -> None:
        self._world = world
        self._rng = random.Random(f"volumes {world.seed}")
        self.is_on = world.seed >= open_runs.FIRST_SEED and self._rng.random() < 0.5
        self._orders = 0 if self.is_on else _ORDERS_MAX
        self.runs: dict[RunId, None] = {}
        self._writers: dict[Path, list[Execution]] = {}  # by folder
        self._left: dict[Path, str] = {}
        self._versions: set[str] = set()  # all that jobs have left
        self._may_be_restored = False
        # Drawn orders seldom make a snapshot, a restore and jobs in this order.
        self._planned = [0.0, 0.5, 1.0] if self._rng.random() < 0.6 else []
        self._two_allowed_s = math.inf  # when a user first accepted that risk
        self._deleted: set[str] = set()  # names of folders
        world.executions.on_working.append(self._work)

    async def tend(self, name: str, client: AsyncClient) -> None:
        """Now and then: submit jobs, take or restore a snapshot, or adopt or delete a folder."""
        if self._orders >= _ORDERS_MAX or self._rng.random() >= 0.08:
            return
        self._orders += 1
        order = self._order()
        # The folder that was drawn for deletion may be the volume's current one.
        refusals = (NotFound, UserError) if isinstance(order, DeleteFolder) else (NotFound,)
        try:
            await client._session.write(order)
        except TitanError as error:
            self._world.expect(
                error, *refusals, "volume_unavailable", "volume_in_use", "writer_may_be_running"
            )
            self._world.note(f"{name} has not used the volume, or does not know: {error}")

    def _order(self) -> ClientCommand:
        kind = self._rng.random() if self._versions else 1.0
        if self._versions and self._planned:
            kind = self._planned.pop(0)
        if kind < 0.3:
            return SnapshotVolume(name=_NAME, stop=kind < 0.25)
        if kind < 0.6:
            self._may_be_restored = True
            if allow := kind < 0.35:
                self._two_allowed_s = min(self._two_allowed_s, self._world.loop.time())
            return RestoreVolume(name=_NAME, stop=True, allow_two_writers=allow)
        if kind < 0.7 and len(self._left) > 1:
            folder = self._rng.choice(list(self._left)).parent.name
            if kind < 0.66:
                return AdoptFolder(name=_NAME, folder=folder, stop=True)
            self._deleted.add(folder)
            return DeleteFolder(name=_NAME, folder=folder)
        self.runs[run := new_run_id()] = None
        volumes = (VolumeSpec(name=_NAME, path="data"),)
        jobs = tuple(
            declare(id=JobId(job), argv=(b"/bin/true",), volumes=volumes, retry_backoff_ms=20)
            for job in "abc"
        )
        return SubmitRun(run=run, name="volume", jobs=jobs)

    def _work(self, execution: Execution, cwd: Path) -> None:
        if execution.run not in self.runs or not (folder := (cwd / "data").resolve()).is_dir():
            return  # a fault may have removed it after the worker had looked
        file = folder / "log"
        found = file.read_text() if file.exists() else ""
        if folder in self._left:
            is_right = found == self._left[folder]
        elif self._left:
            is_right = self._may_be_restored and found in self._versions
            self._world.happened("volume restored")
        else:
            is_right = not found
        if not is_right:
            left = list(self._left.values())
            self._world.violate(f"I19 attempt {execution.attempt} found {found!r} after {left}")
        self._left[folder] = text = f"{found}{execution.attempt} "
        self._versions.add(text)
        self._writers.setdefault(folder, []).append(execution)
        file.write_text(text)
        _witness(folder).touch()
        for path in (file, folder):
            os.utime(path, (1, 1))  # snapshots carry modification times

    async def finish(self, client: AsyncClient) -> None:
        """After the heal: jobs wait for a volume with a lost or unknown folder, until somebody decides."""
        for _ in range(_SETTLE_S * 4 if self.runs else 0):
            await asyncio.sleep(0.25)
            leader = self._world.leader()
            if leader is None or leader.master is None or self._world.workload.busy:
                continue
            state = leader.master.replica.state
            runs = state.runs
            waiting = [run for run in self.runs if run in runs and not runs[run].ended_ms]
            if not waiting:
                return
            if any(one.state == "missing" for one in await client.volumes.list()):
                self._world.happened("volume missing")
                for run in waiting:
                    await client.runs.cancel(run)
            elif folder := self._hidden_by_a_double(state):
                self._deleted.add(folder)
                await client._session.write(DeleteFolder(name=_NAME, folder=folder))

    def _hidden_by_a_double(self, state: State) -> str:
        """A worker's double lacks its replaced folders, so they are unknown when the worker returns."""
        if not self._world.faults.count["double_worker"]:
            return ""
        undecided = (one for one in kept_of(state, _NAME) if one.needs_decision)
        return next((one.folder.name for one in undecided), "")

    def judge(self) -> Iterator[str]:
        """What is wrong at the end. A process that died with its worker has no end."""
        for writers in self._writers.values():
            for earlier, later in itertools.pairwise(writers):
                self._world.happened("volume handed over")
                if earlier.ended_s is not None and earlier.ended_s > later.started_s:
                    yield f"I19 a volume had two writers: {earlier} and {later}"
        everywhere = itertools.chain.from_iterable(self._writers.values())
        in_order = sorted(everywhere, key=lambda one: one.started_s)
        for earlier, later in itertools.combinations(in_order, 2):
            overlaps = earlier.ended_s is not None and earlier.ended_s > later.started_s
            if overlaps and later.started_s < self._two_allowed_s:
                yield f"I19 a volume had two writers without consent: {earlier} and {later}"
        for folder in self._left:
            is_asked = folder.parent.name in self._deleted
            if not (folder / "log").exists() and _witness(folder).exists() and not is_asked:
                yield f"I19 the folder {folder.parent.name} was removed unasked"


def _witness(folder: Path) -> Path:
    """A file beside the volume's folder, which a fault that empties the disk removes with it."""
    return folder.parents[1] / f"written {folder.parent.name}"
