"""The ports of services: one holder per machine and port, as long as its attempt is live.

Owns `State.ports`. Workers of one machine share its ports, so the machine and not the worker is what
they are kept by. Whether a stranger uses a port only the worker can see; it looks before the start.
"""

from __future__ import annotations

from collections.abc import Mapping

from titan.fsm.graph import propagation
from titan.fsm.kernel.outcomes import Rejected
from titan.fsm.replicas import routes
from titan.fsm.replicas.counts import name_of, rolling_names
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.rules.worker_policies import accepts
from titan.fsm.state.model import Attempt, Job, Run, State, Worker
from titan.fsm.state.records import Service
from titan.ids import AttemptId
from titan.spec.messages import msg
from titan.spec.replicas import is_exclusive
from titan.spec.version_gates import Since


def holder(state: State, machine: str, port: int) -> Attempt | None:
    """Return the attempt that holds the port, if any."""
    number = state.ports.get(machine, {}).get(port)
    return None if number is None else state.attempts.get(number)


def choose(state: State, worker: Worker, run: Run, job: Job) -> int | Rejected:
    """Return the port that a service, or the first rank of a job, would get on the worker.

    One that may choose keeps the port it had on the same machine, if it is free.
    """
    if not worker.ports[1]:
        return Rejected("no_services", msg("worker {} is too old to run services", worker.id))
    taken = state.ports.get(worker.machine, {})
    refusal = _why_not_known(state, taken)
    if refusal is not None:
        return refusal
    service = run.services.get(job.id) or Service()
    if service.port in taken:
        return Rejected("port_taken", _held(state, worker, service.port))
    withheld = dict(routes.withheld(state, worker, run, job.id))
    if withholder := withheld.get(service.port) or withheld.get(routes.ANY_PORT):
        why, _ = routes.why_withheld(state, [[withholder]], port=service.port)
        return Rejected("port_taken", why)
    if service.port:
        return service.port
    closed = {**taken, **withheld}
    first, last = worker.ports
    kept = service.bound
    if service.machine == worker.machine and first <= kept <= last and kept not in closed:
        return kept
    size = last - first + 1
    for step in range(min(size, len(closed) + 1)):
        port = first + (state.next_attempt + step) % size  # not the one that was used last
        if port not in closed:
            return port
    return Rejected("no_port", f"all ports {first} to {last} of worker {worker.id} are taken")


def _why_not_known(state: State, taken: Mapping[int, AttemptId]) -> Rejected | None:
    """Return a rejection while the taken ports are uncertain, as some holders are being cancelled."""
    if not state.unsettled:
        return None
    for number in taken.values():
        run = state.runs[state.attempts[number].run]
        if propagation.operation_at(state, run) is not None:
            return propagation.why_not_now(state, run)
    return None


def _held(state: State, worker: Worker, port: int) -> str:
    attempt = holder(state, worker.machine, port)
    assert attempt is not None
    who = f"service '{attempt.job}' of run {attempt.run}"
    return f"port {port} of worker {worker.id} is held by {who} (attempt {attempt.id})"


def refusal_everywhere(state: State, service: Service, run: Run, job: Job) -> str:
    """Return why a fixed port is to be had nowhere, naming a holder; "" when some worker may have it, or
    when the holder is a replica of the service itself, or of one that the same rollout replaces."""
    why = ""
    for worker in state.workers.values():
        if not _may_take(state, worker, run, job):
            continue
        if service.port not in state.ports.get(worker.machine, ()):
            return ""
        attempt = holder(state, worker.machine, service.port)
        if attempt is None or state.runs[attempt.run].namespace != run.namespace:
            why = why or f"port {service.port} of worker {worker.id} is held in another namespace"
            continue
        held_by = name_of(state.runs[attempt.run], attempt.job)
        if held_by == name_of(run, job.id) or (
            attempt.run != run.id and held_by in rolling_names(state, run)
        ):
            return ""
        if run.rollout is not None and run.rollout.removed.get(held_by) == attempt.run:
            return ""
        if propagation.operation_at(state, state.runs[attempt.run]) is not None:
            return ""  # it may be about to end
        why = why or _held(state, worker, service.port)
    return why


def wait_everywhere(state: State, service: Service, run: Run, job: Job) -> str:
    """Return why the port is withheld wherever no service holds it, or ""."""
    found = []
    for worker in state.workers.values():
        if _may_take(state, worker, run, job) and service.port not in state.ports.get(
            worker.machine, ()
        ):
            found.append(routes.withholders(state, run, job.id, target=worker, port=service.port))
            if not found[-1]:
                return ""
    return routes.why_withheld(state, found, port=service.port)[0] if found else ""


def others_free(state: State, run: Run, job: Job, *, port: int, machine: str) -> bool:
    """Return whether a worker of another machine could take the job and has the port."""
    return any(
        worker.machine != machine
        and _may_take(state, worker, run, job)
        and port not in state.ports.get(worker.machine, {})
        and not routes.withholders(state, run, job.id, target=worker, port=port)
        for worker in state.workers.values()
    )


def has_other_worker(state: State, attempt: Attempt) -> bool:
    """Return whether an open worker could run the service of an attempt whose own worker is draining."""
    run = state.runs[attempt.run]
    if state.version >= Since.KEPT_FOLDERS and is_exclusive(decode_spec(run.jobs[attempt.job])):
        return False  # its volume is here
    return any(
        _may_take(state, worker, run, run.jobs[attempt.job]) for worker in state.workers.values()
    )


def _may_take(state: State, worker: Worker, run: Run, job: Job) -> bool:
    demand = job.demand
    if not worker.online or worker.mode != "open" or not worker.ports[1]:
        return False
    if any(tag not in worker.capabilities for tag in demand.requirement):
        return False
    return accepts(state, worker, run, job) and all(
        amount <= (worker.slots if name == "slots" else worker.resources.get(name, 0))
        for name, amount in demand.resources
    )


def occupy(state: State, attempt: Attempt) -> None:
    """Count the port of a live attempt, if it has one."""
    if attempt.port:
        state.ports.setdefault(attempt.machine, {})[attempt.port] = AttemptId(attempt.id)


def vacate(state: State, attempt: Attempt) -> None:
    """Release the port of an attempt that has ended."""
    if attempt.port:
        held = state.ports[attempt.machine]
        del held[attempt.port]
        if not held:
            del state.ports[attempt.machine]
