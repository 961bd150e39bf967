"""What a deploy says about another application's service, and when it loses the masters."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from titan.api.services import ListExits, ServiceStatus
from titan.errors import Conflict, DeployFailed, NotFound, Unavailable
from titan.ids import JobId, RunId
from titan.sdk.nouns.services import Services
from titan.sdk.session import Session


class Silent(Session):
    """Masters that take a stop, and answer nothing else."""

    def __init__(self) -> None:
        pass

    async def read(self, query: Any, *_: Any, **__: Any) -> Any:
        if isinstance(query, ListExits):
            return []
        raise Unavailable("no master answered")

    async def write(self, command: Any, **_: Any) -> Any:
        return command.names


class Shop(Services):
    """A cluster on which the file named `shop` has started `redis`."""

    def __init__(self, *, is_deployed: bool = True) -> None:
        super().__init__(Silent())
        self.is_deployed = is_deployed

    async def status(self, name: str) -> ServiceStatus:
        replica: Any = SimpleNamespace(run="old", run_name="shop")
        return ServiceStatus(
            name=JobId(name), run=RunId("old"), revision=1, is_deployed=self.is_deployed, wanted=1,
            min=1, max=1, ready=1, rollout="", replicas=[replica],
        )  # fmt: skip


def file(folder: Path, name: str) -> Path:
    path, jobs = folder / "app.yaml", "[{id: redis, type: service, port: 0, command: redis}]"
    path.write_text(f"{{ name: {name}, project: false, jobs: {jobs}}}")
    return path


@pytest.mark.parametrize(("name", "is_deployed"), [("shop", True), ("blog", False)])
def test_the_plan_warns_of_a_service_that_a_run_of_another_file_has_started(
    tmp_path: Path, name: str, is_deployed: bool
) -> None:
    [change] = asyncio.run(Shop(is_deployed=is_deployed).plan(file(tmp_path, name)))
    assert (change.action, "belongs to 'shop'" in change.detail) == ("replace", name == "blog")


def test_a_file_neither_takes_nor_stops_a_service_of_another_file(tmp_path: Path) -> None:
    for act in Shop().deploy, Shop().stop_all:
        with pytest.raises(Conflict) as refused:
            asyncio.run(act(file(tmp_path, "blog")))
        assert refused.value.reason == "foreign_service"
    assert asyncio.run(Shop().stop_all(file(tmp_path, "shop"))) == ["redis"]


def test_a_client_that_loses_the_masters_says_that_the_deploy_continues() -> None:
    with pytest.raises(Unavailable, match="the deploy of run r1 continues"):
        asyncio.run(Shop()._until_rolled_out(RunId("r1")))


@pytest.mark.parametrize("later", ["healthy", "stopped"])
def test_a_deploy_that_starts_nothing_waits_for_its_services(later: str) -> None:
    healths = ["starting", later]

    class Resuming(Shop):
        async def status(self, name: str) -> Any:
            if (health := healths.pop(0)) == "stopped":
                raise NotFound(name)
            replica = SimpleNamespace(health=health, in_rotation=True, since_ms=0, restarts=0)
            return SimpleNamespace(replicas=[replica])

    with pytest.raises(DeployFailed) if later == "stopped" else contextlib.nullcontext():
        asyncio.run(Resuming()._until_steady(JobId("redis"), timeout=30))
    assert healths == []
