"""Tells which secrets of a worker's function processes are out of date.

Workers name them in every heartbeat and the leader remembers nothing, so a change also reaches a worker
that was disconnected, and survives a failover.
"""

from __future__ import annotations

from collections.abc import Iterable

from titan.fsm.secrets.uses import names_of
from titan.fsm.state.model import Job, Run, State
from titan.spec.namespaces import qualified
from titan.spec.worker_policy import WorkerPolicy
from titan.wire.messages import HeldSecret


def revisions_for(state: State, run: Run, job: Job) -> dict[str, int]:
    """Return the current revision of each secret that the job refers to."""
    return {name: _revision(state, run.namespace, name) for name in names_of(job)}


def changed(
    state: State, held: Iterable[HeldSecret], *, policy: WorkerPolicy | None
) -> tuple[HeldSecret, ...]:
    """Return those that were set again or deleted. A worker learns nothing of other namespaces."""
    return tuple(
        one
        for one in held
        if (policy is not None and not policy.serves(one.namespace))
        or _revision(state, one.namespace, one.name) != one.revision
    )


def _revision(state: State, namespace: str, name: str) -> int:
    secret = state.secrets.get(qualified(namespace, name))
    return -1 if secret is None else secret.revision
