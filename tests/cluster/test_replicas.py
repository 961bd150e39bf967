"""Replicas as real processes: deployed, scaled, rolled back and moved."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, titan, wait_until
from tests.cluster.pipelines import write_pipeline
from tests.cluster.test_services import ask, server
from titan.api.services import ServiceStatus
from titan.errors import DeployFailed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(120)]

QUICK = {"health": {"http": "/", "interval": 0.1, "min_healthy": 0}, "drain": 0}


async def test_replicas_are_spread_replaced_rolled_back_and_moved(
    two_workers: Cluster, tmp_path: Path
) -> None:
    client, masters = two_workers.client, ("--masters", ",".join(two_workers.addresses))

    def file(version: str, *, migration: str = "true", replicas: int = 2) -> str:
        db = {**server(tmp_path, "db", **QUICK), "id": "db"}
        migrate = {"id": "migrate", "command": migration, "retries": 0}
        web = server(tmp_path, version, replicas=replicas, depends_on=["db", "migrate"], **QUICK)
        return str(write_pipeline(tmp_path / "shop.yaml", [db, migrate, web]))

    async def status() -> ServiceStatus:
        return await client.services.status("web")

    async def answers() -> list[str]:
        return [ask(one.address) for one in (await status()).replicas]

    await client.services.deploy(file("v1", replicas=1))
    with pytest.raises(DeployFailed, match=r"'migrate' of run \S+ failed: exit code 3"):
        await client.services.deploy(file("v1", replicas=1, migration="exit 3"))
    await client.services.deploy(file("v1"))
    assert (await status()).ready == 2
    db = await client.services.get("db")
    assert len({one.worker for one in (await status()).replicas}) == 2

    code, _, err = await titan("services", "deploy", file("v2"), *masters)
    plan = ["keep     db   unchanged", "replace  web  changed: command"]
    assert (code, err.splitlines()) == (0, [*plan, f"{'':14}order: run migrate, start web"])
    assert await answers() == ["v2", "v2"]

    await client.services.rollback("web")
    assert await answers() == ["v1", "v1"]
    assert (await client.services.get("db")).attempt == db.attempt

    leaving = (await status()).replicas[0].worker
    await client.workers.drain(leaving)

    def has_moved(seen: ServiceStatus) -> bool:
        assert seen.ready >= 2
        return len(seen.replicas) == 2 and all(one.worker != leaving for one in seen.replicas)

    await wait_until(status, has_moved, timeout_s=30)

    async def alive() -> int:
        return sum(one.is_alive for one in two_workers.workers)

    await wait_until(alive, lambda count: count == len(two_workers.workers) - 1, timeout_s=30)
