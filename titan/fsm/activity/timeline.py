"""What ran when, a row for each pipeline. The size of the answer does not grow with the number of runs."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from titan.api.activity import GetTimeline, Timeline, TimelineBar, TimelineRow
from titan.api.states import RunState
from titan.fsm.activity.scan import Scan
from titan.fsm.activity.summaries import only_serves
from titan.fsm.rules.durations import began_ms, is_good, usual_ms
from titan.fsm.state.model import Run, State
from titan.limits import TIMELINE_ROWS_MAX, TIMELINE_STEPS

_WEIGHT: Final = {RunState.FAILED: 4, RunState.WAITING: 3, RunState.RUNNING: 2, RunState.PENDING: 1}


@dataclass
class _Bar:
    """The runs of a pipeline that began in one step. It is shown as the one of the greatest weight."""

    shown: Run
    since_ms: int
    until_ms: int  # 0 once a live run is among them
    count: int = 0
    failed: int = 0
    marked: int = 0

    def add(self, run: Run) -> None:
        shown = self.shown.state
        if run.state is not shown and _WEIGHT.get(run.state, 0) > _WEIGHT.get(shown, 0):
            self.shown = run
        self.since_ms = min(self.since_ms, began_ms(run))
        self.until_ms = self.until_ms and run.ended_ms and max(self.until_ms, run.ended_ms)
        self.count += 1
        self.failed += run.state is RunState.FAILED
        self.marked += len(run.marks)

    def view(self) -> TimelineBar:
        return TimelineBar(
            run=self.shown.id,
            state=self.shown.state.value,
            since_ms=self.since_ms,
            until_ms=self.until_ms,
            count=self.count,
            failed=self.failed,
            marked=self.marked,
        )


class TimelineScan(Scan[GetTimeline, Timeline]):
    """Answers `GetTimeline` for the pipelines that have the newest runs."""

    def __init__(self, query: GetTimeline) -> None:
        self._since_ms, self._step_ms = query.since_ms, max(1, query.step_ms)
        self._bars: dict[str, dict[int, _Bar]] = defaultdict(dict)  # by pipeline and step
        self._good: dict[str, list[Run]] = defaultdict(list)
        self._is_cut = False

    def add(self, runs: Iterable[Run]) -> None:
        """Add the runs to bars. Steps count from 1970, so a bar keeps its runs as the window moves."""
        for run in runs:
            if run.ended_ms < self._since_ms and (run.ended_ms or only_serves(run)):
                continue
            if run.name not in self._bars and len(self._bars) >= TIMELINE_ROWS_MAX:
                self._is_cut = True
                continue
            bars, step = self._bars[run.name], max(began_ms(run), self._since_ms) // self._step_ms
            if step not in bars:
                bars[step] = _Bar(run, since_ms=began_ms(run), until_ms=run.ended_ms)
            bars[step].add(run)
            if is_good(run):
                self._good[run.name].append(run)

    def answer(self, _state: State) -> Timeline:
        """Return the rows by name."""
        rows = [
            TimelineRow(
                name=name,
                usual_ms=usual_ms(self._good[name]),
                bars=[bars[step].view() for step in sorted(bars)[-TIMELINE_STEPS - 1 :]],
            )
            for name, bars in sorted(self._bars.items())
        ]
        return Timeline(rows=rows, is_cut=self._is_cut)
