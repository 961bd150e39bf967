"""Finding runs and jobs among all that are kept. One pass for each condition; there is no index to keep."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable
from itertools import islice

from titan.api.activity import RunsFound, SearchJobs, SearchRuns
from titan.api.names import Candidate, MatchName, NameMatches, abbreviates
from titan.errors import UserError
from titan.fsm.activity.scan import Scan
from titan.fsm.activity.summaries import by_pipeline, newest_first, summary
from titan.fsm.jobs.reasons import Reasons
from titan.fsm.rules.origin import started_as, wanted_parameters
from titan.fsm.rules.pauses import is_in_state
from titan.fsm.state.model import Job, Run, State
from titan.ids import JobId
from titan.limits import (
    NAME_CANDIDATES_MAX,
    SEARCH_JOBS_MAX,
    SEARCH_JOBS_READ_MAX,
    SEARCH_PAGE_MAX,
    SEARCH_WORDS_MAX,
)
from titan.spec.labels import Wanted, has_labels, read_filters
from titan.spec.shown_values import has_parameter


def found_runs(state: State, runs: list[Run], query: SearchRuns) -> list[Run]:
    """Return those of the runs that match the query."""
    if len(query.words) > SEARCH_WORDS_MAX:
        raise UserError(
            f"a search can have at most {SEARCH_WORDS_MAX} words, not {len(query.words)}"
        )
    runs = narrowed(state, runs, query)
    for word in query.words:
        runs = _with_word(runs, word)
    return runs


def search_runs(state: State, query: SearchRuns) -> RunsFound:
    """Answers `SearchRuns`."""
    runs = found_runs(state, list(newest_first(state)), query)
    offset, reasons = max(0, query.offset), Reasons(state)
    page = runs[offset : offset + max(1, min(query.limit, SEARCH_PAGE_MAX))]
    items = [summary(run, reasons=reasons) for run in page]
    return RunsFound(total=len(runs), offset=offset, items=items)


def search_jobs(state: State, query: SearchJobs) -> list[tuple[Run, Job]]:
    """The jobs that `SearchJobs` asks for; the shortest ids are the nearest to the word."""
    part = query.word.casefold()
    runs = list(newest_first(state)) if part else []
    own = [run for run in runs if run.id == query.run]
    last = [alike[0] for alike in by_pipeline(runs).values() if alike[0].id != query.run]
    jobs = ((run, job) for run in own + last for job in run.jobs.values())
    found = (pair for pair in islice(jobs, SEARCH_JOBS_READ_MAX) if part in pair[1].id.casefold())
    return heapq.nsmallest(SEARCH_JOBS_MAX, found, key=lambda pair: len(pair[1].id))


def wanted_labels(filters: tuple[str, ...]) -> Wanted:
    """What a query asks of labels. Raises `UserError`."""
    try:
        return read_filters(filters)
    except ValueError as why:
        raise UserError(f"label: {why}") from None


def narrowed(state: State, runs: list[Run], query: SearchRuns) -> list[Run]:
    """Those of the runs that match the query, apart from its words."""
    if query.name:
        runs = [run for run in runs if run.name == query.name]
    if query.state:
        runs = [run for run in runs if is_in_state(state, run, query.state)]
    if query.since_ms:
        runs = [run for run in runs if run.created_ms >= query.since_ms]
    if query.until_ms:
        runs = [run for run in runs if run.created_ms < query.until_ms]
    if labels := wanted_labels(query.labels):
        runs = [run for run in runs if run.labels and has_labels(run.labels, labels)]
    for key, value in wanted_parameters(query.tags):
        runs = [
            run
            for run in runs
            if has_labels(run.labels, ((key, value),)) or has_parameter(run.parameters, key, value)
        ]
    return list(started_as(runs, query))


def _with_word(runs: list[Run], word: str) -> list[Run]:
    part = word.casefold()
    # Ids are random letters: among thousands, some hold any short word by chance.
    may_be_id = len(part) >= 6
    return [
        run
        for run in runs
        if part in run.name.casefold()
        or (may_be_id and part in run.id)
        or part in run.agent_run_id.casefold()
        or word in run.labels
        or (run.date and word == run.date)
        or (word in run.parameters.values() and _has_value(run, word))
    ]


def _has_value(run: Run, word: str) -> bool:
    return any(has_parameter(run.parameters, name, word) for name in run.parameters)


class NamesScan(Scan[MatchName, NameMatches]):
    """Answers `MatchName`."""

    def __init__(self, query: MatchName) -> None:
        self._text = query.text
        self._by_id: list[Candidate] = []
        self._by_name: list[Candidate] = []
        self._by_job: list[Candidate] = []

    def add(self, runs: Iterable[Run]) -> None:
        """Keep the newest candidates of each kind."""
        for run in runs:
            if abbreviates(self._text, run.id):
                self._by_id.append(_of_run(run))
            if run.name == self._text:
                self._by_name.append(_of_run(run))
            if self._text in run.jobs:
                self._by_job.append(_of_job(run, JobId(self._text)))
        for candidates in (self._by_id, self._by_name, self._by_job):
            candidates[:] = _bounded(candidates)

    def answer(self, _state: State) -> NameMatches:
        """Return the candidates. A job's exact name hides those that match without the prefix."""
        return NameMatches(by_id=self._by_id, by_pipeline=self._by_name, by_job=self._by_job)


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
