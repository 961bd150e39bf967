"""The replicas of a service: which jobs they are, and how many there should be. Changes nothing.

A version of a service is a run, and its replicas are jobs of that run. The declared job, `web`, lives as
long as the version. The others, `web.1` and so on, are added and ended by `services/reconcile.py`.
"""

from __future__ import annotations

from typing import NamedTuple

from titan.api.states import JobState
from titan.fsm.state.model import Job, Run, State
from titan.fsm.state.records import HEALTHY, Service
from titan.fsm.state.watched import read_only
from titan.ids import JobId, RunId
from titan.spec.namespaces import qualified
from titan.spec.version_gates import Since


class Replica(NamedTuple):
    """One service job."""

    run: Run
    job: Job
    service: Service

    @property
    def is_declared(self) -> bool:
        """Return whether this replica is the job that the user declared."""
        return not self.service.of

    @property
    def is_healthy(self) -> bool:
        """Return whether the replica runs and passes its health check."""
        return self.service.health == HEALTHY

    @property
    def is_serving(self) -> bool:
        """Return whether the replica may get new connections."""
        return self.is_healthy and not self.service.out_ms


def name_of(run: Run, job: JobId) -> JobId:
    """Return the service that a job is a replica of, or else the job's own ID."""
    service = run.services.get(job)
    return service.of if service is not None and service.of else job


def all_replicas(run: Run, name: JobId) -> list[Replica]:
    """Return the replicas of a service, also the ended ones, oldest first."""
    return [
        Replica(run, run.jobs[job], service)
        for job, service in run.services.items()
        if (service.of or job) == name
    ]


def live_replicas(run: Run, name: JobId) -> list[Replica]:
    """Return the replicas that have not ended, oldest first."""
    return [one for one in all_replicas(run, name) if not one.job.state.is_over]


def failed_replicas(run: Run, name: JobId) -> int:
    """Count the replicas that used up their restarts or can never start. They are not replaced."""
    states = (one.job.state for one in all_replicas(run, name))
    return sum(state in (JobState.FAILED, JobState.SKIPPED) for state in states)


def siblings(run: Run, job: Job) -> set[tuple[RunId, JobId]]:
    """Return the other replicas of a job's service."""
    found = live_replicas(run, name_of(run, job.id))
    return {(run.id, one.job.id) for one in found if one.job.id != job.id}


def is_running(run: Run, name: JobId) -> bool:
    """Return whether the run has a version of the service that has not ended."""
    return name in run.services and not run.jobs[name].state.is_over


def wanted(service: Service) -> int:
    """Return how many replicas a declared service should have."""
    scale = service.scale
    if service.sleep:
        return 0
    return 1 if scale is None else max(1, scale.min, min(scale.max, service.count))


def may_sleep(service: Service) -> bool:
    """Return whether a declared service has a minimum of no replicas."""
    return service.scale is not None and not service.scale.min


def rolling_names(state: State, run: Run) -> list[JobId]:
    """Return the services that the run is rolling out, or rolling back."""
    names = () if run.rollout is None else run.rollout.revisions
    return [
        name
        for name in names
        if (known := state.services.get(qualified(run.namespace, name)))
        and known.candidate == run.id
    ]


def was_replaced(state: State, run: Run, name: JobId) -> bool:
    """Return whether a run's service has ended because a newer version took over."""
    if name not in run.services:
        return False
    if state.version < Since.REPLACED_SERVICES:  # these versions have nothing but the reason
        return run.jobs[name].reason.startswith("replaced by run ")
    return run.services[name].is_replaced


def record_replaced(state: State) -> None:
    """Fill in `Service.is_replaced` just before the cluster reaches the version that has it."""
    for run in list(read_only(state.runs).values()):
        for name, service in list(run.services.items()):
            if not service.of and was_replaced(state, run, name):
                state.runs[run.id].services[name].is_replaced = True
