"""The `kubernetes` provider: one Pod per launch, and a Secret with its join token that the Pod owns.

It needs `create`, `list` and `delete` on Pods and `create` on Secrets, as in the Helm chart's Role.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Final

from titan.errors import TitanError
from titan.limits import KUBERNETES_CLIENT_AGE_S, KUBERNETES_POD_CREATION_S
from titan.master.kubernetes.api import KubernetesApi, Manifest, Target
from titan.master.kubernetes.worker_pod import (
    CONTAINER,
    LAUNCH,
    Options,
    pod_name,
    selector,
    token_secret,
    worker_pod,
)
from titan.providers import (
    LaunchStatus,
    Phase,
    PoolConfig,
    PoolStatus,
    Provider,
    ProviderContext,
    ProviderFailed,
    WorkerOrder,
)


@dataclass(eq=False)
class _Client:
    api: KubernetesApi
    created_s: float = field(default_factory=time.monotonic)
    users: int = 0


class KubernetesProvider(Provider):
    """Runs workers as Pods."""

    poll_s = 2.0
    takeover_s = 0.0  # a Pod's name is unique, so a repeated launch cannot create a second one

    def __init__(self, context: ProviderContext) -> None:
        super().__init__(context)
        self._clients: dict[Target, _Client] = {}

    async def validate(self, pool: PoolConfig) -> None:
        """Checks the template, the library and the credentials, without calling the API server."""
        await asyncio.to_thread(worker_pod, WorkerOrder(launch="l-check", pool=pool))
        api = await KubernetesApi.connect(pool.parse(Options).target)
        await api.aclose()

    async def launch(self, order: WorkerOrder) -> None:
        """Creates the Pod and then its Secret, for which the kubelet waits."""
        async with self._api(order.pool) as api:
            # Look first: with a full quota, creating the Pod again fails with "exceeded quota".
            pod = (
                await _find(api, order)
                or await api.create(await asyncio.to_thread(worker_pod, order))
                or await _find(api, order)
            )
            if pod is None:
                raise ProviderFailed(f"the name of Pod {pod_name(order)} is taken")
            if order.token:
                await api.create(token_secret(order, pod_uid=pod["metadata"]["uid"]))

    async def end(self, order: WorkerOrder) -> None:
        """Deletes the Pod with its grace period."""
        async with self._api(order.pool) as api:
            await api.delete("Pod", pod_name(order))

    async def status(self, pool: PoolConfig, launches: Collection[str]) -> PoolStatus:
        """Lists the pool's Pods. Raises if the API server does not answer."""
        async with self._api(pool) as api:
            pods = await api.select("Pod", selector(pool))
        now, known = datetime.now(UTC), set(launches)
        found = {
            launch: launch_status(pod, now=now, is_known=launch in known)
            for pod in pods
            if (launch := _launch_of(pod, pool)) is not None
        }
        return PoolStatus(found)

    async def close(self) -> None:
        """Closes all connections."""
        while self._clients:
            await self._clients.popitem()[1].api.aclose()

    @asynccontextmanager
    async def _api(self, pool: PoolConfig) -> AsyncIterator[KubernetesApi]:
        try:
            client = await self._client(pool.parse(Options).target)
            client.users += 1
            try:
                yield client.api
            finally:
                client.users -= 1
        except TitanError as error:
            raise ProviderFailed(f"{error}; {error.hint}" if error.hint else str(error)) from None

    async def _client(self, target: Target) -> _Client:
        """Idle clients expire, so that changed credential files are read again."""
        oldest_s = time.monotonic() - KUBERNETES_CLIENT_AGE_S
        old = [
            key for key, one in self._clients.items() if one.created_s < oldest_s and not one.users
        ]
        for expired in [self._clients.pop(key) for key in old]:
            await expired.api.aclose()
        if target not in self._clients:
            # If another call was faster, this client has opened no connection and needs no closing.
            self._clients.setdefault(target, _Client(await KubernetesApi.connect(target)))
        return self._clients[target]


async def _find(api: KubernetesApi, order: WorkerOrder) -> Manifest | None:
    pods = await api.select("Pod", selector(order.pool, order.launch))
    return next((pod for pod in pods if _launch_of(pod, order.pool) == order.launch), None)


def _launch_of(pod: Manifest, pool: PoolConfig) -> str | None:
    """None for a Pod that only has the labels, such as a copy made for debugging."""
    launch: str = pod["metadata"].get("annotations", {}).get(LAUNCH, "")
    is_ours = pod["metadata"]["name"] == pod_name(WorkerOrder(launch=launch, pool=pool))
    return launch if is_ours else None


# Any other reason for a container to wait is an error, such as ErrImagePull or CreateContainerConfigError.
_PROGRESS: Final = (None, "ContainerCreating", "PodInitializing")


def launch_status(pod: Manifest, *, now: datetime, is_known: bool) -> LaunchStatus:
    """The status of a Pod's launch. `is_known`: whether Titan still counts on that launch."""
    metadata, status = pod["metadata"], pod.get("status") or {}
    conditions = {each["type"]: each for each in status.get("conditions") or ()}
    disruption = conditions.get("DisruptionTarget", {})
    disrupted = _explain(disruption) if disruption.get("status") == "True" else ""
    name = f"Pod {metadata['name']}"
    failure = _container_failure(pod)
    if metadata.get("deletionTimestamp"):
        # A worker that drains must keep its jobs, even if a failover disconnects it meanwhile.
        is_draining = is_known and status.get("phase") == "Running" and not failure
        phase = Phase.STARTING if is_draining else Phase.GONE
        return LaunchStatus(phase, f"{name}: {disrupted or 'deleted'}")
    if failure or status.get("phase") in ("Succeeded", "Failed"):
        cause = _explain(status) or disrupted or failure or status["phase"]
        return LaunchStatus(Phase.FAILED, f"{name}: {cause}")
    if status.get("phase", "Pending") != "Pending":
        return LaunchStatus(Phase.STARTING)
    scheduled = conditions.get("PodScheduled", {})
    node = pod["spec"].get("nodeName")
    if not node:  # without the Pod's name, so that the launches of a pool share one message
        return LaunchStatus(Phase.QUEUED, _explain(scheduled) or "waiting for the scheduler")
    # Pulling a large image takes longer than a worker may take to register. A volume that cannot be
    # mounted looks the same here, because only events tell them apart.
    since = scheduled.get("lastTransitionTime") or metadata["creationTimestamp"]
    if (now - datetime.fromisoformat(since)).total_seconds() < KUBERNETES_POD_CREATION_S:
        return LaunchStatus(Phase.QUEUED, f"{name} is being created on node {node}")
    return LaunchStatus(Phase.STARTING, f"{name} is stuck on node {node}; see its events")


def _container_failure(pod: Manifest) -> str:
    status = pod.get("status") or {}
    worker = pod["metadata"].get("annotations", {}).get(CONTAINER)
    is_pending = status.get("phase") == "Pending"
    containers = [
        *(status.get("initContainerStatuses") or ()),
        *(status.get("containerStatuses") or ()),
    ]
    for container in containers:
        state, is_worker = container.get("state") or {}, container["name"] == worker
        # A sidecar's trouble is no reason to end a worker that runs.
        matters = is_worker or is_pending or status.get("phase") == "Failed"
        if matters and (waiting := state.get("waiting", {})).get("reason") not in _PROGRESS:
            return _explain(waiting)
        if matters and (ended := state.get("terminated")) and (is_worker or ended["exitCode"]):
            # The message is the end of the container's log, whose last lines name the error.
            last_lines = " ".join(ended.get("message", "").splitlines()[-2:])
            cause = _explain({"reason": ended.get("reason"), "message": last_lines})
            return f"container {container['name']} exited with code {ended['exitCode']}: {cause}"
    return ""


def _explain(part: Manifest) -> str:
    return ": ".join(filter(None, (part.get("reason"), part.get("message"))))
