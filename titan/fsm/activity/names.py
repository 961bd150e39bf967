"""Finding the runs that a word may refer to, in one pass over the runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from titan.api.names import Candidate, MatchName, NameMatches, abbreviates
from titan.fsm.activity.scan import Scan
from titan.fsm.state.model import Run, State
from titan.ids import JobId, strip_v1_prefix
from titan.limits import NAME_CANDIDATES_MAX


class NamesScan(Scan[MatchName, NameMatches]):
    """Answers `MatchName`."""

    def __init__(self, query: MatchName) -> None:
        self._text = query.text
        self._by_id: list[Candidate] = []
        self._by_name: list[Candidate] = []
        names = query.text, strip_v1_prefix(query.text)
        self._by_job: dict[JobId, list[Candidate]] = {JobId(name): [] for name in names}

    def add(self, runs: Iterable[Run]) -> None:
        """Keep the newest candidates of each kind."""
        for run in runs:
            if abbreviates(self._text, run.id):
                self._by_id.append(_of_run(run))
            if run.name == self._text:
                self._by_name.append(_of_run(run))
            for job, candidates in self._by_job.items():
                if job in run.jobs:
                    candidates.append(_of_job(run, job))
        for candidates in (self._by_id, self._by_name, *self._by_job.values()):
            candidates[:] = _bounded(candidates)

    def answer(self, _state: State) -> NameMatches:
        """Return the candidates. A job's exact name hides those that match without the prefix."""
        by_job = next((found for found in self._by_job.values() if found), [])
        return NameMatches(by_id=self._by_id, by_pipeline=self._by_name, by_job=by_job)


def _of_run(run: Run) -> Candidate:
    return Candidate(run.id, run.name, run.state.value, is_active=not run.ended_ms)


def _of_job(run: Run, name: JobId) -> Candidate:
    state = run.jobs[name].state
    return Candidate(run.id, run.name, state.value, is_active=not state.is_over)


def _bounded(found: Iterable[Candidate]) -> list[Candidate]:
    kept: list[Candidate] = []
    counts: Counter[bool] = Counter()
    for one in found:
        counts[one.is_active] += 1
        if counts[one.is_active] <= NAME_CANDIDATES_MAX:
            kept.append(one)
    return kept
