"""Published ports: which service owns each, which workers open it, and what a deploy waits for.

A port belongs to the deployed versions that declare it, so ownership needs no table. Every worker that
may open it tries to. Of several on one machine, one succeeds and the others stand by.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from titan.api.services import DeployServices, NotePublishedPorts
from titan.config import join_address
from titan.fsm.kernel.handlers import Stamp, handles
from titan.fsm.kernel.outcomes import Applied, Outcome, Rejected
from titan.fsm.services.steps import Action, Facts, Step
from titan.fsm.state.model import Run, State, Worker
from titan.fsm.state.records import Rollout
from titan.ids import JobId
from titan.limits import PUBLISH_PATIENCE_MS, PUBLISHED_PORTS_MAX
from titan.spec.replicas import is_deployed
from titan.spec.service import PublishedPort

_EVERY_ADDRESS: Final = ("0.0.0.0", "::")  # noqa: S104 - only compared
_SHOWN_MAX: Final = 8

Owner = tuple[str, JobId]  # a namespace, and a service in it


def _versions(state: State) -> Iterator[tuple[Run, JobId]]:
    for known in state.services.values():
        yield from (
            (state.runs[one], known.name) for one in (known.current, known.candidate) if one
        )


def port_of(run: Run, name: JobId) -> int:
    """Return the published port of a version, or 0. Only a rollout has checked it for conflicts."""
    is_checked = run.rollout is not None and name in run.rollout.revisions
    return run.services[name].publish if is_checked and name in run.services else 0


def owners(state: State) -> dict[int, Owner]:
    """Return all published ports. A rollout that changes a service's port has both."""
    return {
        port: (run.namespace, name)
        for run, name in _versions(state)
        if (port := port_of(run, name))
    }


def may_publish(worker: Worker, port: int, *, namespace: str) -> bool:
    """Return whether the worker's operator allows it. Its service ports are reserved for replicas."""
    first, last = worker.publish_ports
    is_allowed = first <= port <= last and not worker.ports[0] <= port <= worker.ports[1]
    return is_allowed and (worker.policy is None or worker.policy.serves(namespace))


def why_not(state: State, cmd: DeployServices, *, namespace: str) -> Rejected | None:
    """Return why the deploy's published or fixed ports cannot be had."""
    specs, published = list(filter(is_deployed, cmd.jobs)), owners(state)
    fixed = {run.services[name].port: (run.namespace, name) for run, name in _versions(state)}
    for spec in (one for one in specs if one.publish):
        port, own = spec.publish, (namespace, spec.id)
        if not cmd.action:
            return Rejected("invalid", "a published port needs `titan services deploy`")
        if published.setdefault(port, own) != own:
            return _taken(port, "published by", published[port], namespace=namespace)
        if port in fixed:
            return _taken(port, "the fixed port of", fixed[port], namespace=namespace)
        workers = [one for one in state.workers.values() if not one.is_gone]
        if workers and all(
            one.reads and not may_publish(one, port, namespace=namespace) for one in workers
        ):
            why = "it must be within a worker's --publish-ports, and outside its --service-ports"
            return Rejected("port_not_allowed", f"no worker may publish port {port}: {why}")
    for spec in specs:
        if spec.port in published:
            return _taken(spec.port, "published by", published[spec.port], namespace=namespace)
    if len(published) > PUBLISHED_PORTS_MAX:
        return Rejected("too_large", f"at most {PUBLISHED_PORTS_MAX} ports can be published")
    return None


def _taken(port: int, how: str, owner: Owner, *, namespace: str) -> Rejected:
    who = f"service '{owner[1]}'" if owner[0] == namespace else "a service of another namespace"
    return Rejected("port_taken", f"port {port} is {how} {who}; stop it, or choose another port")


@handles(NotePublishedPorts)
def note_published_ports(state: State, cmd: NotePublishedPorts, _at: Stamp) -> Outcome:
    if (worker := state.workers.get(cmd.worker)) is not None:
        worker.published = cmd.ports
    return Applied()


def _reports(state: State, port: int) -> list[tuple[Worker, PublishedPort]]:
    present = (one for one in state.workers.values() if one.published and not one.is_gone)
    return [(worker, one) for worker in present for one in worker.published if one.port == port]


def addresses(state: State, port: int) -> tuple[str, ...]:
    """Return some addresses at which the port is open."""
    hosts = dict.fromkeys(
        (worker.found_host or worker.host) if one.host in _EVERY_ADDRESS else one.host
        for worker, one in _reports(state, port)
        if one.is_open
    )
    return tuple(join_address(host, port) for host in hosts)[:_SHOWN_MAX]


def problems(state: State, port: int) -> tuple[str, ...]:
    """Return why the port does not work on some workers, apart from those that stand by."""
    reports = _reports(state, port)
    if not reports:
        return (f"no worker has opened port {port}",)
    opened = {(worker.machine, one.host) for worker, one in reports if one.is_open}
    return tuple(
        f"port {port} of worker {worker.name or worker.id}: {one.problem}"
        for worker, one in reports
        if one.problem
        if one.is_open
        or opened.isdisjoint((worker.machine, host) for host in (one.host, *_EVERY_ADDRESS))
    )[:_SHOWN_MAX]


def awaited(facts: Facts, run: Run, rollout: Rollout) -> list[Step] | None:
    """Return None if each port of the rollout is open somewhere. Otherwise it waits, and then fails."""
    state = facts.state
    for name in rollout.revisions:
        if not (port := port_of(run, name)) or addresses(state, port):
            continue
        tried = {worker.id for worker, _ in _reports(state, port)}
        have_all_failed = tried and all(
            one.id in tried
            for one in state.workers.values()
            if one.online and may_publish(one, port, namespace=run.namespace)
        )
        wait_ms = min(PUBLISH_PATIENCE_MS, rollout.wait_ms) if have_all_failed else rollout.wait_ms
        if facts.now_ms < rollout.progress_ms + wait_ms:
            return []
        why = f"it cannot be published: {'; '.join(problems(state, port))}"
        return [Step(Action.FAIL, run, name, why)]
    return None
