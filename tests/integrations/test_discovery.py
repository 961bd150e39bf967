"""Real Traefik, Caddy and Prometheus follow a service through deploys and a stop."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
import urllib.error
from collections.abc import Callable
from pathlib import Path

import pytest

from chaos.shop_load import proxy_command
from tests.cluster.cluster import Cluster, running, wait_until
from tests.cluster.pipelines import write_pipeline
from tests.cluster.test_services import ask, server
from titan.cli.local import quiet_ports
from titan.sdk import AsyncClient

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(180)]

ROUTERS = """
http:
  routers:
    web: {rule: "PathPrefix(`/`)", service: web@http, middlewares: [titan-retry@http], entryPoints: [web]}
tcp:
  routers:
    web: {rule: "HostSNI(`*`)", service: web@http, entryPoints: [tcp]}
"""


async def until(port: int, wanted: object, *, path: str = "", read: Callable = str) -> None:
    async def look() -> object:
        try:
            return read(await asyncio.to_thread(ask, f"127.0.0.1:{port}", path))
        except urllib.error.HTTPError as error:
            with error:
                return error.code

    await wait_until(look, lambda seen: seen == wanted, timeout_s=60)


def targets(text: str) -> list[tuple[str, str, str]]:
    labels = [one["labels"] for one in json.loads(text)["data"]["activeTargets"]]
    return [(one["namespace"], one["service"], one["instance"]) for one in labels]


async def test_proxies_and_prometheus_follow_a_service(
    need: Callable[[str, str], str], tmp_path: Path
) -> None:
    for program in ("traefik", "caddy", "prometheus"):
        need(program, program)
    async with contextlib.AsyncExitStack() as stack:
        made = Cluster(tmp_path / "cluster", masters=1, workers=1, slots=4)
        cluster = await stack.enter_async_context(running(made))
        await cluster.wait_http()
        client = await stack.enter_async_context(AsyncClient(cluster.addresses, namespace="team"))
        (traefik, tcp), (caddy, prometheus) = quiet_ports(2)
        master = f"http://{cluster.masters[0].http}"

        def start(*command: str) -> None:
            env = {"PATH": os.environ["PATH"], "HOME": str(tmp_path)}
            process = stack.enter_context(subprocess.Popen(command, env=env, cwd=tmp_path))
            stack.callback(process.kill)

        async def deploy(version: str) -> None:
            web = server(tmp_path, version, health={"interval": 0.1, "min_healthy": 0})
            await client.services.deploy(write_pipeline(tmp_path / "web.yaml", [web]))
            for port in (traefik, tcp, caddy):
                await until(port, version)
            wanted = [("team", "web", (await client.services.get("web")).address)]
            await until(prometheus, wanted, path="api/v1/targets", read=targets)

        await cluster.client.services.deploy(
            write_pipeline(tmp_path / "other.yaml", [server(tmp_path, "other namespace")])
        )
        await client.store.set("exists", "yes")
        (tmp_path / "routers.yml").write_text(ROUTERS)
        where = {"discovery": master, "namespace": "team", "example": tmp_path}
        command = await proxy_command("traefik", port=traefik, **where)
        start(*command, f"--entrypoints.tcp.address=127.0.0.1:{tcp}")
        start(*await proxy_command("caddy", port=caddy, **where))
        url = f"{master}/api/v1/discovery/prometheus?namespace=team&service=web"
        scrape = {"job_name": "web", "http_sd_configs": [{"url": url, "refresh_interval": "1s"}]}
        (tmp_path / "prometheus.yml").write_text(json.dumps({"scrape_configs": [scrape]}))
        start(
            "prometheus",
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            f"--web.listen-address=127.0.0.1:{prometheus}",
        )
        await until(caddy, 503)
        await deploy("v1")
        await deploy("v2")
        await client.services.stop("web")
        await until(traefik, 404)
        await until(caddy, 503)
        await until(prometheus, [], path="api/v1/targets", read=targets)
