"""How long runs take: one that has ended, those of a pipeline usually, and one that goes on."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice

from titan.api.states import RunState
from titan.fsm.state.model import Job, Run
from titan.ids import JobId
from titan.limits import USUAL_RUNS


def began_ms(run: Run) -> int:
    """When it was submitted, or replayed after it had ended."""
    return run.reopened.get(JobId(""), run.created_ms)


def took_ms(run: Run) -> int:
    """From its submission to its end, without the time before replays; 0 while it is live."""
    return max(0, run.ended_ms - run.created_ms - run.idle_ms)


def median_ms(durations: Iterable[int]) -> int:
    """The median; 0 of nothing."""
    ordered = sorted(durations) or [0]
    return ordered[(len(ordered) - 1) // 2]


def good_runs(newest_first: Iterable[Run]) -> list[Run]:
    """The last few that completed without a replay: what is usual is measured on them."""
    return list(islice(filter(is_good, newest_first), USUAL_RUNS))


def is_good(run: Run) -> bool:
    """Whether the run completed without a replay."""
    return run.state is RunState.COMPLETED and not run.reopened


def usual_ms(newest_first: Iterable[Run]) -> int:
    """How long such runs take; 0 when none has completed."""
    return median_ms(map(took_ms, good_runs(newest_first)))


def expected_end_ms(running: Iterable[Job], *, earlier: Sequence[Run]) -> int:
    """When a run will probably end, by how long earlier ones went on after these jobs had started.

    So a late start or a long wait at a gate moves the end. 0 when no earlier run had such a job.
    """
    ends = [0]
    for job in running:
        alike = ((run, run.jobs.get(job.id)) for run in earlier)
        rests = [run.ended_ms - same.started_ms for run, same in alike if same and same.started_ms]
        if rests:
            ends.append(job.started_ms + median_ms(rests))
    return max(ends)
