"""The scenarios `shop` and `shop-caddy`: `examples/shop` behind Traefik or Caddy, at 200 requests a second.

No request may fail in a good deploy, a bad deploy, a drain or a leader kill. When a web worker is killed,
only requests in flight may. No acknowledged write may be lost when the stores restart.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import aiohttp
import yaml

from chaos.control import Member
from chaos.faults import processes
from chaos.faults.base import World
from chaos.network.base import free_ports, repository
from chaos.shop_load import Load, Phase, proxy_command, session_for
from titan.errors import DeployFailed, TitanError
from titan.sdk import AsyncClient

NAMESPACE: Final = "shop"
REPLICAS: Final = 3
CHANGE_TIMEOUT_S: Final = 180
CALM_S: Final = 2.0  # of load before and after each change
IN_FLIGHT_S: Final = 0.25  # a killed worker's processes outlive it by a moment
_PROGRAMS: Final = ("redis-server", "redis-cli", "initdb", "postgres", "pg_ctl", "pg_isready")


async def play(world: World, *, proxy: str = "traefik") -> None:
    """Deploy the example on workers of its own, and change one thing after the other under load."""
    if missing := [name for name in (proxy, *_PROGRAMS) if shutil.which(name) is None]:
        raise SystemExit(f"this scenario needs {', '.join(missing)} on the PATH")
    async with contextlib.AsyncExitStack() as stack:
        port = free_ports(1)[0]
        example = _copy_example(world.cluster.home, caddy_port=port)
        workers = await stack.enter_async_context(_workers(world, has_edge=proxy == "caddy"))
        client = await stack.enter_async_context(
            AsyncClient(list(world.cluster.addresses), namespace=NAMESPACE)
        )
        stack.push_async_callback(_stop_services, client)
        await client.services.deploy(example / "stores.yaml", CHANGE_TIMEOUT_S)
        await client.services.deploy(example / "web/pipeline.yaml", CHANGE_TIMEOUT_S)
        if proxy == "caddy":
            await client.services.deploy(example / "caddy/pipeline.yaml", CHANGE_TIMEOUT_S)
        else:
            await stack.enter_async_context(_traefik(world, example, port=port))
        session = await stack.enter_async_context(session_for(port))
        await Shop(world, client, example, workers, session, Load(session)).play()


@dataclass
class Shop:
    """The deployed example."""

    world: World
    client: AsyncClient
    example: Path
    workers: dict[str, Member]
    session: aiohttp.ClientSession
    load: Load

    async def play(self) -> None:
        """Every phase, then the comparison of the stores with what was acknowledged."""
        await self._until_ready()
        await self._phase("good deploy", self._deploy_good, versions={1, 2})
        await self._phase("bad deploy", self._deploy_bad)
        await self._phase("drain", self._drain)
        await self._phase("leader kill", self._kill_leader)
        await self._phase("web worker kill", self._kill_web_worker)
        await self._phase("store restart", self._restart_stores)
        await self._phase("store worker kill", self._kill_store_worker)
        await self._check_stores()

    async def _phase(
        self,
        name: str,
        change: Callable[[], Awaitable[tuple[float, float] | None]],
        *,
        versions: frozenset[int] | set[int] = frozenset({2}),
    ) -> None:
        """`change` returns the times between which requests that were sent may fail."""
        until = asyncio.Event()
        sending = asyncio.create_task(self.load.run(until), name="load")
        try:
            await asyncio.sleep(CALM_S)
            first_s, last_s = await asyncio.wait_for(change(), CHANGE_TIMEOUT_S) or (0, 0)
            await asyncio.sleep(CALM_S)
        finally:
            until.set()
            phase = await sending
        self.world.recorder.event("shop", phase=name, **_figures(phase))
        if wrong := [why for sent_s, why in phase.failures if not first_s <= sent_s <= last_s]:
            kinds = [f"{count} times {why}" for why, count in Counter(wrong).most_common(5)]
            self.world.broken("no request fails", f"{len(wrong)} failed in: {name}", *kinds)
        if phase.versions != versions:
            self.world.broken("the right version answers", f"{name}: {sorted(phase.versions)}")

    async def _deploy_good(self) -> None:
        _edit(self.example / "web/app.py", "VERSION = 1", "VERSION = 2")
        await self.client.services.deploy(self.example / "web/pipeline.yaml", CHANGE_TIMEOUT_S)

    async def _deploy_bad(self) -> None:
        _edit(self.example / "web/app.py", "VERSION = 2", "VERSION = 3\nimport missing_module")
        with contextlib.suppress(DeployFailed):
            await self.client.services.deploy(self.example / "web/pipeline.yaml", 10)
            self.world.broken("a bad deploy fails", "it succeeded")
        await self._until_ready()

    async def _drain(self) -> None:
        ident, worker = await self._web_worker()
        await self.client.workers.drain(ident)
        while worker.is_alive:
            await asyncio.sleep(0.1)
        await self._until_ready()

    async def _kill_leader(self) -> None:
        killed = await processes.kill_leader(self.world)
        await asyncio.sleep(CALM_S)
        await killed.heal()
        await self._until_ready()

    async def _kill_web_worker(self) -> tuple[float, float]:
        ident, worker = await self._web_worker()
        began_s = time.monotonic()
        await worker.kill()
        killed_s = time.monotonic()
        await self._until_ready(not_on=ident)
        return began_s - CALM_S / 2, killed_s + IN_FLIGHT_S

    async def _restart_stores(self) -> tuple[float, float]:
        began_s = time.monotonic()
        await self.client.services.deploy(self.example / "stores.yaml", force=True)
        await self._until_ready()
        return began_s, time.monotonic()

    async def _kill_store_worker(self) -> tuple[float, float]:
        began_s = time.monotonic()
        await self.workers["stores"].kill()
        await asyncio.sleep(1)
        self.workers["stores"].start()
        await self._until_ready()
        return began_s - CALM_S / 2, time.monotonic()

    async def _check_stores(self) -> None:
        async with self.session.get("/orders") as response:
            lost = sorted(self.load.orders - set(await response.json()))
        visits = self.load.visits
        repeated = len(visits) - len(set(visits))
        self.world.recorder.event(
            "shop", phase="end", orders=len(self.load.orders), lost=len(lost), repeated=repeated
        )
        if lost or repeated:
            what = f"{len(lost)} orders are lost, {repeated} visits were counted again"
            self.world.broken("no acknowledged write is lost", what, str(lost[:20]))

    async def _web_worker(self) -> tuple[str, Member]:
        """One that runs a replica."""
        ident = (await self.client.services.get("web")).worker
        names = {one.id: one.name for one in await self.client.workers.list()}
        return ident, self.workers[names[ident]]

    async def _until_ready(self, *, not_on: str = "") -> None:
        """Until exactly the wanted replicas run and the shop answers."""
        async with asyncio.timeout(CHANGE_TIMEOUT_S):
            while True:
                with contextlib.suppress(TitanError, aiohttp.ClientError, TimeoutError):
                    views = [v for v in await self.client.services.list() if v.name != "caddy"]
                    ready = [v for v in views if v.health == "healthy" and v.worker != not_on]
                    if len(ready) == len(views) == REPLICAS + 2:
                        for path in ("/", "/orders") * REPLICAS * 2:
                            async with self.session.get(path) as response:
                                await response.read()
                        return
                await asyncio.sleep(0.25)


def _figures(phase: Phase) -> dict[str, Any]:
    cuts = statistics.quantiles(phase.latencies_s or [0, 0], n=100)
    return {
        "answered": len(phase.latencies_s),
        "failed": len(phase.failures),
        "p50_ms": round(cuts[49] * 1000, 1),
        "p99_ms": round(cuts[98] * 1000, 1),
    }


def _edit(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    assert old in text, f"{path} lacks {old!r}"
    path.write_text(text.replace(old, new))


def _copy_example(home: Path, *, caddy_port: int) -> Path:
    """The example, with its services tied to the scenario's workers."""
    example = Path(shutil.copytree(repository() / "examples" / "shop", home / "shop"))
    _edit(example / "caddy/pipeline.yaml", "port: 8080", f"port: {caddy_port}")
    tags = {"stores.yaml": "STORES", "web/pipeline.yaml": "WEB", "caddy/pipeline.yaml": "EDGE"}
    for name, tag in tags.items():
        pipeline = yaml.safe_load((example / name).read_text())
        for job in pipeline["jobs"]:
            job["requirement"] = tag
        (example / name).write_text(yaml.safe_dump(pipeline))
    return example


@contextlib.asynccontextmanager
async def _workers(world: World, *, has_edge: bool) -> AsyncIterator[dict[str, Member]]:
    base = [sys.executable, "-m", "titan.cli.main", "worker", "--namespace", NAMESPACE]
    base += ["--masters", ",".join(world.cluster.addresses), "--slots", "4"]
    found = {}
    tags = {f"web-{number + 1}": "WEB" for number in range(REPLICAS)}
    for name, tag in (tags | ({"edge": "EDGE"} if has_edge else {})).items():
        command = [*base, "--name", name, "--tag", tag]
        found[name] = Member(name, command, home=world.cluster.home, env={"TITAN_RUN_AS": "root"})
    with tempfile.TemporaryDirectory(prefix="titan-shop-") as folder:
        command = [*base, "--name", "stores", "--tag", "STORES"]
        if os.geteuid() == 0:  # PostgreSQL does not run as root
            Path(folder).chmod(0o711)
            command += ["--run-as", "nobody"]
        found["stores"] = Member("stores", command, home=Path(folder), env={})
        found["stores"].log = world.cluster.home / "stores.log"
        try:
            for member in found.values():
                member.start()
            yield found
        finally:
            await asyncio.gather(*(member.stop() for member in found.values()))


@contextlib.asynccontextmanager
async def _traefik(world: World, example: Path, *, port: int) -> AsyncIterator[None]:
    """It polls the master that will be killed."""
    home = world.cluster.home
    master = world.cluster.network.places[world.number(await world.leader())]
    command = await proxy_command(
        "traefik",
        discovery=f"http://{master.http}",
        namespace=NAMESPACE,
        port=port,
        example=example,
    )
    with (home / "traefik.log").open("wb") as log:
        process = await asyncio.create_subprocess_exec(
            *command, stdout=log, stderr=log, env={"PATH": os.environ["PATH"], "HOME": str(home)}
        )
    try:
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            process.kill()
        await process.wait()


async def _stop_services(client: AsyncClient) -> None:
    for name in ("caddy", "web", "redis", "postgres"):
        with contextlib.suppress(TitanError):
            await client.services.stop(name)
