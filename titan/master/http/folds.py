"""Rows of a pipeline's grid with each fan-out folded into one.

Folding reads every job of a run, so it yields to the event loop and is cached until the run changes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from itertools import islice

from titan.api.activity import JobHistory
from titan.fsm.activity.cells import Cells, failed_in, fold
from titan.fsm.activity.history import job_history
from titan.fsm.state.model import Run
from titan.ids import JobId, RunId
from titan.limits import FOLDED_RUNS_KEPT, GRID_JOBS_MAX
from titan.master.process.slices import next_turn

_Fill = Callable[[Run], Awaitable[Run | Cells]]


class Folds:
    """The cells of the runs that were shown most recently. One for each master."""

    def __init__(self) -> None:
        self._kept: dict[RunId, tuple[object, Cells]] = {}

    async def rows(
        self, runs: Sequence[Run | None], *, fill: _Fill | None = None
    ) -> tuple[list[JobHistory], bool]:
        """A row for each job or fan-out with a cell for each run, and whether rows were left out.

        `fill` gives an archived run its jobs, or returns its cells.
        """
        columns = [{} if run is None else await self._cells(run, fill) for run in runs]
        names = dict.fromkeys(name for cells in reversed(columns) for name in cells)
        is_cut = len(names) > GRID_JOBS_MAX
        if is_cut:
            names = (
                dict.fromkeys(name for one in reversed(columns) for name in failed_in(one)) | names
            )
        rows = [
            job_history(JobId(name), [cells.get(name) for cells in columns])
            for name in islice(names, GRID_JOBS_MAX)
        ]
        return rows, is_cut

    async def _cells(self, run: Run, fill: _Fill | None) -> Cells:
        stamp = run.created_ms, run.ended_ms, run.revision, dict(run.counts)
        known_stamp, cells = self._kept.pop(run.id, (None, {}))
        if known_stamp != stamp or not run.ended_ms or not cells:
            whole, cells = await fill(run) if fill else run, {}
            if isinstance(whole, dict):
                cells = whole
            else:
                for _ in fold(whole, cells):
                    await next_turn()
        self._kept[run.id] = stamp, cells
        if len(self._kept) > FOLDED_RUNS_KEPT:
            del self._kept[next(iter(self._kept))]
        return cells
