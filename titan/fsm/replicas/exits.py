"""Finds what waits for the processes in `Worker.stopping` to exit, however their attempts ended. Pure.

A volume's next writer needs no rule here: it runs on the same worker, which hands the folder over.
"""

from __future__ import annotations

from titan.api.services import ExitView, ListExits
from titan.fsm.replicas import unconfirmed
from titan.fsm.replicas.deployments import is_own_job
from titan.fsm.rules.retry_policy import service_policy_of
from titan.fsm.state.model import Exiting, Job, Run, State
from titan.ids import RunId
from titan.spec.namespaces import namespace_of, plain, qualified
from titan.spec.version_gates import Since


def why_waits(state: State, run: Run, job: Job) -> str:
    """Describe the process that a replica or a deploy's job must not start beside, or return ""."""
    if not run.services or state.version < Since.UNCONFIRMED_STOPS:
        return ""
    service = run.services.get(job.id)
    if service is None and not is_own_job(run, job.id):
        return ""
    stops_first = service is not None and service_policy_of(job).update == "stop_first"
    for worker in unconfirmed.workers(state):
        which = f"worker {worker.name or worker.id}"
        if stops_first and worker.is_awaited and not worker.online:
            return (
                f"waiting for {which}, which may run it and has not connected since the cluster was"
                f" restored; if that machine is off: titan workers confirm-off {worker.id}"
            )
        if stops_first and worker.is_awaited:
            return f"waiting for {which} to report what it runs, because the cluster was restored"
        for one in worker.stopping.values() if worker.online else ():
            if not one.run and stops_first:
                return f"waiting for processes from before the restore to exit on {which}"
            if one.service and _excludes(one, run, job, stops_first=stops_first):
                return f"waiting for '{one.job}' of run {one.run} to exit on {which}"
    if service is not None and not service.ends_with_run:
        key = qualified(run.namespace, service.of or job.id)
        return why_cut_off(state, key, stops_first=stops_first, but=run.id)
    return ""


def why_cut_off(state: State, key: str, *, stops_first: bool, but: RunId) -> str:
    """Describe another version of the service that may still run on an offline worker, or return "".

    The same version may replace it, or losing a machine would stop the service until a user acts. A
    volume has its own rule, and its own way to accept the risk.
    """
    for worker in unconfirmed.workers(state):
        for one in () if worker.online else worker.stopping.values():
            is_other = one.service == key and one.run != but and not one.is_local
            if is_other and (stops_first or one.stops_first) and not one.has_volumes:
                return (
                    f"'{one.job}' of run {one.run} stops first, and may still be running on worker"
                    f" {worker.name or worker.id}; reconnect it, or if that machine is off:"
                    f" titan workers confirm-off {worker.id}"
                )
    return ""


def _excludes(one: Exiting, run: Run, job: Job, *, stops_first: bool) -> bool:
    service = run.services.get(job.id)
    if one.run == run.id:
        return stops_first and one.job == job.id
    if one.is_local or namespace_of(one.service) != run.namespace:
        return False
    if service is None:
        return (one.stops_first or one.has_volumes) and plain(one.service) in run.services
    is_same = one.service == qualified(run.namespace, service.of or job.id)
    return is_same and not service.ends_with_run and (stops_first or one.stops_first)


def list_exits(state: State, query: ListExits) -> list[ExitView]:
    return [
        ExitView(attempt=number, job=one.job, worker=worker.name or worker.id, stop_ms=one.stop_ms)
        for worker in unconfirmed.workers(state)
        if worker.online
        for number, one in worker.stopping.items()
        if one.service
        and namespace_of(one.service) == state.namespace
        and query.run in ("", one.run)
        and (one.job in query.names or plain(one.service) in query.names)
    ]
