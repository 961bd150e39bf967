"""I14: at any moment, a job's reason and the leader's answer to `titan why` agree.

I25: the leader keeps the capacity of every service that is between attempts, and no other.
"""

from __future__ import annotations

from itertools import islice
from typing import TYPE_CHECKING, Final

from tests.sched.agreement import disagreement
from tests.sched.kept_capacity import wrongly_kept

if TYPE_CHECKING:
    from tests.sim.world import World

JOBS_ASKED_MAX: Final = 12  # at each look


def check_explanations(world: World) -> None:
    """Ask every master that leads about the newest unfinished jobs. Changes nothing."""
    for host in world.all_masters:
        term = None if host.master is None else host.master.leadership.current
        if term is None or not term.is_on or term.planner is None:
            continue
        state, planner = term.state, term.planner
        if planner.fleet.reserved:
            world.happened("worker reserved")
        if problem := wrongly_kept(state, planner):
            world.violate(f"I25 {problem}")
        runs = (run for run in reversed(state.runs.values()) if not run.ended_ms)
        jobs = ((run, job) for run in runs for job in run.jobs.values() if not job.state.is_over)
        for run, job in islice(jobs, JOBS_ASKED_MAX):
            world.happened("job explained")
            if problem := disagreement(state, planner, run, job):
                world.violate(f"I14 {problem}")
