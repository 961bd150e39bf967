"""Clusters for the tests of every folder. `shared` costs least; see CONTRIBUTING.md for the choice."""

from __future__ import annotations

import contextlib
import signal
import sys
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest

from tests.cluster.cluster import Cluster, running
from tests.cluster.secure import SecureCluster, running_securely
from tests.exec.other_users import why_no_job_users
from titan.errors import Conflict
from titan.limits import NAMESPACES_MAX

pytest.register_assert_rewrite("tests.cluster.http_steps")

FAILED = pytest.StashKey[bool]()
SHARED = pytest.StashKey["SharedProcesses"]()
UNUSED_S_MAX = 10.0  # idling for so long costs the shared cluster as much CPU time as a new start


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo[None]):
    report = yield
    if report.when == "call":
        item.stash[FAILED] = report.failed
    return report


def pytest_runtest_setup(item: pytest.Item) -> None:
    if processes := item.config.stash.get(SHARED, None):
        processes.before(item)


def _own(request: pytest.FixtureRequest, folder: Path, **shape: int):
    made = Cluster(folder / "cluster", **shape)
    return running(made, has_failed=lambda: request.node.stash.get(FAILED, False))


@pytest.fixture
async def cluster(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    """The test's own three masters and two workers of four slots."""
    async with _own(request, tmp_path, masters=3, workers=2, slots=4) as ready:
        await ready.wait_http()
        yield ready


@pytest.fixture
async def two_workers(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    """The test's own master and two workers of four slots."""
    async with _own(request, tmp_path, masters=1, workers=2, slots=4) as ready:
        yield ready


@pytest.fixture
async def single(tmp_path: Path, request: pytest.FixtureRequest) -> AsyncIterator[Cluster]:
    """The test's own master and worker of two slots."""
    async with _own(request, tmp_path, masters=1, workers=1, slots=2) as ready:
        yield ready


@pytest.fixture(scope="module")
def secure() -> Iterator[SecureCluster]:
    """A cluster with TLS, two users and two namespaces, which the tests of one file share."""
    with running_securely() as ready:
        yield ready


@pytest.fixture(scope="module")
def secure_run_as() -> Iterator[SecureCluster]:
    """Like `secure`, with `--run-as nobody`."""
    if reason := why_no_job_users():
        pytest.skip(reason)
    with running_securely("--run-as", "nobody") as ready:
        yield ready


class SharedProcesses:
    """The processes behind `shared` or `reused`. They start on first use, and again after `stop`."""

    def __init__(self, folders: pytest.TempPathFactory, **shape: int) -> None:
        self._folders = folders
        self._shape = shape
        self._cluster: Cluster | None = None
        self._uses = 0
        self._unused_since: float | None = None

    def before(self, test: pytest.Item) -> None:
        """Stop once the tests have moved on to other things."""
        if "shared_processes" in getattr(test, "fixturenames", ()):
            self._unused_since = None
        elif self._unused_since is None:
            self._unused_since = time.monotonic()
        elif time.monotonic() - self._unused_since > UNUSED_S_MAX:
            self.stop()

    def in_new_namespace(self) -> Cluster:
        if self._uses == NAMESPACES_MAX:
            self.stop()
        if self._cluster is None:
            self._cluster = Cluster(self._folders.mktemp("shared"), **self._shape)
            self._cluster.processes.start()
        self._uses += 1
        return self._cluster.in_namespace(f"test-{self._uses}")

    def stop(self) -> None:
        if self._cluster is not None:
            self._cluster.processes.stop()
        self._cluster, self._uses = None, 0


@pytest.fixture(scope="session")
def shared_processes(
    tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config
) -> Iterator[SharedProcesses]:
    made = pytestconfig.stash[SHARED] = SharedProcesses(
        tmp_path_factory, masters=1, workers=1, slots=2
    )
    yield made
    made.stop()


@pytest.fixture
async def shared(
    shared_processes: SharedProcesses,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> AsyncIterator[Cluster]:
    """A new namespace on an idle master and worker of two slots, which all tests of a process share.

    Clients and commands that the test starts are in that namespace too, by `TITAN_NAMESPACE`.
    """
    async with _in_turn(shared_processes, request, monkeypatch) as made:
        yield made
        if not request.node.stash.get(FAILED, False):
            assert not made.processes.dead(), "a test that ends a member needs another fixture"


@pytest.fixture(scope="module")
def module_processes(
    tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest
) -> Iterator[SharedProcesses]:
    made = SharedProcesses(tmp_path_factory, **request.module.REUSED)
    yield made
    made.stop()


@pytest.fixture
async def reused(
    module_processes: SharedProcesses,
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
) -> AsyncIterator[Cluster]:
    """Like `shared`, on a cluster of the shape `REUSED` that the tests of one file share.

    A test may leave workers and a minority of the masters dead: they start again for the next one.
    """
    async with _in_turn(module_processes, request, monkeypatch) as made:
        await made.wait_whole()
        yield made


@contextlib.asynccontextmanager
async def _in_turn(
    processes: SharedProcesses, request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Cluster]:
    made, is_reusable = processes.in_new_namespace(), False
    try:
        for member in made.processes.dead():
            assert member.exit_code == -signal.SIGKILL, f"{member.name} has ended by itself"
            member.start()
        await made.wait_ready()
        monkeypatch.setenv("TITAN_NAMESPACE", made.client.namespace)
        yield made
        if not request.node.stash.get(FAILED, False):
            await _end_all_work(made)
            is_reusable = True
    finally:
        await made.client.close()
        if not is_reusable:
            made.show_logs()
            processes.stop()


async def _end_all_work(cluster: Cluster) -> None:
    """Leave the next test idle workers. Fails if this test has changed or added a member."""
    client = cluster.client
    for schedule in await client.schedules.list():
        await client.schedules.delete(schedule.name)
    for trigger in await client.triggers.list():
        await client.triggers.delete(trigger.name)

    async def workers() -> list[tuple[str, int]]:
        for run in await client.runs.list(sys.maxsize):
            if not run.over:
                with contextlib.suppress(Conflict):  # it has just ended
                    await client.runs.cancel(run.id)
        return [(one.state, one.running) for one in await client.workers.list()]

    if all(worker.is_alive for worker in cluster.workers):
        idle = [("online", 0)] * len(cluster.workers)
        await cluster.wait_until(workers, idle.__eq__, timeout_s=30)
