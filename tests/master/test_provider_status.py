"""What the leader makes of a provider's listing, and how providers are found."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import sys
from collections.abc import Collection
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, job
from tests.master.test_autoscaler import CONTEXT, Calls, Leader, states
from titan.api.workers import DisconnectWorker, ListPools, PoolView, RecordLaunch, SetPool
from titan.errors import AccessDenied, UserError
from titan.fsm.queries.views import read
from titan.ids import JobId, WorkerId
from titan.limits import PROVIDER_SWEEP_MS, SATURATED_MS
from titan.master.metrics.figures import pool_figures
from titan.master.providers.registry import Providers, redacted
from titan.providers import (
    LaunchStatus,
    Phase,
    PoolConfig,
    PoolStatus,
    ProviderContext,
    ProviderFailed,
    WorkerOrder,
    run_program,
    worker_command,
)
from titan.sched.why.explain import why
from titan.security.permissions import EVERYBODY, ROLES, Principal
from titan.spec.worker_policy import WorkerPolicy

HOUR_MS = 3_600_000
POLL_MS = 5_000


class Batch(Calls):
    """A system that queues what it is given."""

    def __init__(self) -> None:
        super().__init__()
        self.held: dict[str, LaunchStatus] = {}
        self.ended: list[WorkerOrder] = []
        self.outage = ""

    async def launch(self, order: WorkerOrder) -> None:
        await super().launch(order)
        self.held[order.launch] = LaunchStatus(Phase.QUEUED, "Priority")

    async def end(self, order: WorkerOrder) -> None:
        if self.outage:
            raise ProviderFailed(self.outage)
        self.ended.append(order)
        self.held.pop(order.launch, None)

    async def status(self, pool: PoolConfig, launches: Collection[str]) -> PoolStatus:
        if self.outage:
            raise ProviderFailed(self.outage)
        found = PoolStatus(dict(self.held))
        await self.gate.wait()
        return found


class Site:
    def __init__(self, **settings: Any) -> None:
        self.machine, self.batch = MachineDriver(), Batch()
        self.leader = Leader(self.machine, self.batch)
        self.set_pool(**settings)

    def set_pool(self, **settings: Any) -> None:
        plain = {"workers_max": 3, "idle_ms": 60_000, "cooldown_ms": 0}
        self.leader.submit(SetPool(name="p", **(plain | settings)))

    def submit(self, *jobs: Any) -> Any:
        run = self.machine.submit(list(jobs))
        self.leader.planner.observe(self.machine.events)
        return run

    async def wait(self, time_ms: int = POLL_MS) -> PoolView:
        self.machine.wait(time_ms)
        for after_ms in (250, SATURATED_MS, 250, POLL_MS, 250):
            await self.leader.look(after_ms=after_ms)
        (pool,) = read(self.machine.state, ListPools())
        return pool

    def why(self, run: Any) -> str:
        state, leader = self.machine.state, self.leader
        found = state.runs[run]
        answer = why(
            state, leader.planner, found, found.jobs[JobId("a")],
            now_ms=self.machine.now_ms, standings=leader.scaler.standings,
        )  # fmt: skip
        return answer.pools[0].text


async def test_hours_in_a_queue_are_no_failure_but_a_start_has_a_timeout() -> None:
    site = Site()
    run = site.submit(job("a"))
    await site.wait()
    pool = await site.wait(5 * HOUR_MS)
    assert (pool.queued, pool.failures, pool.message) == (1, 0, "queued: Priority")
    assert "queued: Priority" in site.why(run)
    assert 'titan_pool_launches{pool="p",state="queued"} 1' in "".join(
        pool_figures(site.machine.state)
    )
    site.batch.held[pool.launches[0].id] = LaunchStatus(Phase.STARTING, "pulling the image")
    assert (await site.wait()).failures == 0
    site.machine.wait(60_000)
    assert site.machine.state.pools["p"].last_error.endswith("in time: pulling the image")


async def test_a_failure_shows_the_other_systems_message_without_tokens_and_backs_off() -> None:
    site = Site()
    run = site.submit(job("a"))
    (launch,) = (await site.wait()).launches
    site.batch.held[launch.id] = LaunchStatus(Phase.FAILED, "bad\n\x1btitan-join-worker-ab-l.1-cd")
    await site.leader.look(after_ms=POLL_MS)
    await site.leader.look()
    assert re.fullmatch(r"backing off for .*: bad \?\*\*\*", site.why(run))
    assert site.batch.held == {}
    assert redacted("key hush", PoolConfig(name="p", secret="hush")) == "key ***"


async def test_an_outage_ends_nothing_and_a_failed_end_is_repeated() -> None:
    site = Site(workers_min=1)
    await site.wait()
    site.batch.outage = "controller down"
    pool = await site.wait(HOUR_MS)
    assert (pool.queued, pool.failures) == (1, 0)
    assert "controller down" in pool.message
    site.set_pool(options={"partition": "other"})
    assert (await site.wait()).message.startswith("ending: controller down")
    site.batch.outage = ""
    assert (await site.wait(HOUR_MS)).launches == ()
    assert [order.pool.options for order in site.batch.ended] == [{}]  # where it was launched
    assert site.machine.state.pools["p"].old_options == {}


async def test_queued_launches_are_cancelled_once_nothing_has_needed_them_for_a_while() -> None:
    site = Site(workers_min=3)
    site.leader.submit(RecordLaunch(pool="p", launches=("l-manual",)))
    site.submit(job("a"), job("b"))
    assert (await site.wait()).queued == 3
    site.set_pool()
    assert (await site.wait()).queued == 3
    assert (await site.wait(60_000)).queued == 2
    assert (await site.wait(HOUR_MS)).queued == 2
    assert len(site.batch.held) == 2
    assert "l-manual" in site.batch.held


async def test_an_orphan_is_ended_only_by_a_leader_that_can_commit() -> None:
    site = Site()
    site.batch.held = {"l-1": LaunchStatus(Phase.STARTING), "l-2": LaunchStatus(Phase.GONE)}
    site.leader.refuses = True
    await site.wait(PROVIDER_SWEEP_MS)
    assert site.batch.ended == []
    site.leader = Leader(site.machine, site.batch)
    assert (await site.wait()).failures == 0
    assert [order.launch for order in site.batch.ended] == ["l-1"]


async def test_a_listing_from_before_a_launch_does_not_fail_it() -> None:
    site = Site()
    site.leader.submit(RecordLaunch(pool="p", launches=("l-1",)))
    site.batch.gate.clear()
    await site.leader.look()
    site.batch.gate.set()
    await site.leader.look()
    assert states(site.machine) == ["started"]
    site.batch.held.clear()
    assert (await site.wait()).last_error == "it ended before its worker registered"


async def test_a_disconnected_worker_is_lost_as_soon_as_its_provider_says_that_it_is_gone() -> None:
    site = Site(workers_min=1)
    (launch,) = (await site.wait()).launches
    site.machine.join("w1", launch=launch.id, ephemeral=True, lost_after_ms=HOUR_MS)
    site.machine.assign(site.machine.submit([job("a")]), "a", "w1")
    running = tuple(site.machine.state.attempts)
    site.machine.do(DisconnectWorker(worker=WorkerId("w1"), incarnation=1, running=running))
    site.leader = Leader(site.machine, site.batch)
    await site.wait()
    assert site.machine.state.attempts
    site.batch.held.clear()
    await site.wait()
    assert not site.machine.state.attempts


@pytest.mark.parametrize(
    "policy", [WorkerPolicy(namespaces=("ml",)), WorkerPolicy(requires_isolation=True)]
)
async def test_a_pool_grows_only_for_jobs_that_its_policy_accepts(policy: WorkerPolicy) -> None:
    site = Site()
    run = site.submit(job("a"))
    site.set_pool(policy=policy)
    assert (await site.wait()).launches == ()
    assert site.why(run) == f"its workers accept only {policy}"
    site.set_pool(policy=WorkerPolicy(namespaces=("default",)))
    (launch,) = (await site.wait()).launches
    site.machine.join("w1", launch=launch.id, ephemeral=True)
    site.set_pool(policy=policy)
    assert site.machine.state.workers[WorkerId("w1")].mode == "draining"


# --- options and commands -----------------------------------------------------------------------------


class Options(msgspec.Struct):
    queue: str
    gpus: int = 0
    exclusive: bool = False
    extra: tuple[str, ...] = ()


def test_options_are_converted_from_text() -> None:
    given = {
        "queue": "7",
        "gpus": "2",
        "exclusive": "true",
        "extra": "a,b\r\n\nc",
        "masters": "m:1",
    }
    assert PoolConfig(name="p", options=given).parse(Options) == Options("7", 2, True, ("a,b", "c"))


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"provider": "cloud"}, "'cloud' is not installed.*local"),
        ({"options": {"hosts": "a"}}, "unknown pool option 'hosts'"),
        ({"options": {"worker_args": "'"}}, "No closing quotation"),
        ({"secret": "s"}, "only a webhook"),
        ({"provider": "webhook", "secret": "s"}, "'url' is required"),
        ({"provider": "webhook", "url": "http://a/"}, "needs a secret"),
        ({"provider": "webhook", "url": "http://me:pw@a/", "secret": "s"}, "without a password"),
        ({"provider": "webhook", "url": "http://[::1", "secret": "s"}, "invalid webhook URL"),
        ({"provider": "ssh", "options": {"hosts": "# none"}}, "hosts is empty"),
        ({"provider": "ssh", "options": {"hosts": "a -v"}}, "'-v' is not HOST"),
        ({"provider": "ssh", "options": {"hosts": "a,a"}, "workers_max": 2}, "above the 1 hosts"),
    ],
)
async def test_providers_check_their_pools(settings: dict[str, Any], message: str) -> None:
    with pytest.raises(UserError, match=message):
        await Providers(CONTEXT).check(
            MachineDriver().state, SetPool(name="p", **settings), EVERYBODY
        )


def test_a_workers_command_has_its_policy_and_no_token() -> None:
    options = {"worker_args": "--env 'A B'"}
    pool = PoolConfig(name="p", namespaces=("ml",), requires_isolation=True, options=options)
    order = WorkerOrder(launch="l-1", pool=pool, masters=("m:1",), token="hush")
    command = worker_command(order, data="d")
    assert "--token-file - --namespace ml --require-isolation" in " ".join(command)
    assert command[-2:] == ["--env", "A B"]
    assert "hush" not in f"{command} {order}"


async def test_a_program_fails_with_its_own_words_or_at_its_timeout() -> None:
    assert (await run_program(["cat"], stdin=b"x" * 300_000)).stdout == "x" * 300_000
    with pytest.raises(ProviderFailed, match=r"^no partition$"):
        await run_program(["sh", "-c", "echo no partition >&2; exit 1"], stdin=b"x" * 300_000)
    with pytest.raises(ProviderFailed, match="did not finish"):
        await run_program(["sh", "-c", "sleep 600; :"], timeout_s=0.05)
    daemon = await run_program(["sh", "-c", "sleep 600 & echo $!"])  # it keeps the output open
    os.kill(int(daemon.stdout), signal.SIGKILL)
    with pytest.raises(ProviderFailed, match="No such file"):
        await run_program(["/no/sbatch"])


# --- plug-ins -----------------------------------------------------------------------------------------


async def test_a_broken_plug_in_leaves_the_others_working(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    page = (Path(__file__).parents[2] / "docs/operate/providers.md").read_text()
    (tmp_path / "titan_tmux.py").write_text(page.split("```python\n")[1].split("```")[0])
    (tmp_path / "titan_broken.py").write_text("import no_such_library")
    info = tmp_path / "plug_ins-1.dist-info"
    info.mkdir()
    (info / "METADATA").write_text("Name: plug-ins\nVersion: 1\n")
    (info / "entry_points.txt").write_text(
        "[titan.providers]\ntmux = titan_tmux:TmuxProvider\nbroken = titan_broken:Provider\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    providers, state = Providers(ProviderContext(data_dir=tmp_path)), MachineDriver().state
    with pytest.raises(ProviderFailed, match="failed to load: ModuleNotFoundError"):
        await providers.get("broken")
    assert "titan_tmux" not in sys.modules
    await asyncio.gather(providers.get("local"), providers.get("tmux"))
    del sys.modules["titan_tmux"]
    await providers.check(state, SetPool(name="p", provider="tmux"), EVERYBODY)
    operator = Principal("olga", ROLES["operator"], "certificate")
    with pytest.raises(AccessDenied, match="olga may not set a pool of the tmux provider"):
        await providers.check(state, SetPool(name="p", provider="tmux"), operator)
