"""Computes the durations of runs: actual, usual for a pipeline, and expected."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

from titan.api.states import RunState
from titan.fsm.state.model import Job, Run
from titan.ids import JobId
from titan.limits import USUAL_RUNS


def began_ms(run: Run) -> int:
    """Return when the run was submitted, or replayed after it had ended."""
    return run.reopened.get(JobId(""), run.created_ms)


def took_ms(run: Run) -> int:
    """Return the time from submission to end, without idle time before replays; 0 for a live run."""
    return max(0, run.ended_ms - run.created_ms - run.idle_ms)


def median_ms(durations: Iterable[int]) -> int:
    """Return the lower median, or 0 if there are no durations."""
    ordered = sorted(durations) or [0]
    return ordered[(len(ordered) - 1) // 2]


def good_runs(newest_first: Iterable[Run]) -> list[Run]:
    """Return the last few runs that completed without a replay, which define the usual duration."""
    return list(islice(filter(is_good, newest_first), USUAL_RUNS))


def is_good(run: Run) -> bool:
    return run.state is RunState.COMPLETED and not run.reopened


def usual_ms(newest_first: Iterable[Run]) -> int:
    """Return the median duration of `good_runs`, or 0 if there are none."""
    return median_ms(map(took_ms, good_runs(newest_first)))


def expected_end_ms(running: Iterable[Job], *, earlier: Sequence[Run]) -> int:
    """Estimate when a run will end, by how long earlier runs went on after these jobs had started.

    So a late start or a long wait at a gate moves the end. 0 when no earlier run had such a job.
    """
    ends = [0]
    for job in running:
        alike = ((run, run.jobs.get(job.id)) for run in earlier)
        rests = [run.ended_ms - same.started_ms for run, same in alike if same and same.started_ms]
        if rests:
            ends.append(job.started_ms + median_ms(rests))
    return max(ends)
