"""A service owns its capacity: between attempts, across workers, and beside the jobs that it serves."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from tests.fsm.invariants import validate
from tests.sched.kept_capacity import wrongly_kept
from tests.sched.test_volumes import DB, Disks
from tests.sched.world import job
from titan import limits
from titan.api.blockers import ListDeadlocks
from titan.api.services import DeployServices, ReconcileServices, SetServiceHealth
from titan.api.teams import SetTeam
from titan.api.volumes import FinishSnapshot, SnapshotVolume
from titan.api.waits import LendSlot, RecallSlot, Wait
from titan.api.workers import ConfirmExits
from titan.fsm.queries.views import read
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.services.reconcile import active_runs, next_steps
from titan.fsm.services.steps import Facts
from titan.ids import JobId, RunId
from titan.master.duties.deadlock_monitor import DeadlockMonitor
from titan.sched.explain_types import Why
from titan.sched.planner import Planner
from titan.sched.why.explain import why
from titan.spec.model import JobSpec
from titan.spec.service import HealthSpec, ReplicasSpec


def service(name: str, *parents: str, count: int = 0, v: str = "1", **fields: Any) -> JobSpec:
    """Version `bad` never becomes healthy."""
    replicas = ReplicasSpec(min=count, max=count) if count else None
    health = HealthSpec(min_healthy_ms=1000)
    return job(
        name, *parents, type="service", replicas=replicas, health=health, env={"V": v}, **fields
    )


class Site(Disks):
    """Plays the leader and its workers. Jobs whose names start with `test` end after a step."""

    def __init__(self) -> None:
        super().__init__()
        term: Any = SimpleNamespace(
            attention=SimpleNamespace(), state=self.state, propose=self._propose
        )
        self._monitor = DeadlockMonitor(term, lambda: self.now_ms)

    async def _propose(self, command: Any) -> Any:
        return SimpleNamespace(outcome=self.apply(command))

    def deploy(self, *jobs: JobSpec, **fields: Any) -> RunId:
        run = RunId(f"v{len(self.state.runs)}")
        prints = {one.id: {"env": run} for one in jobs if one.type == "service"}
        fields |= {"wait_ms": 10_000, "action": "deploy", "fingerprints": prints}
        self.must(DeployServices(run=run, name="app", jobs=jobs, **fields))
        return run

    def batch(self, count: int = 8, **fields: Any) -> RunId:
        jobs = (job(f"b{n}", priority=9, **fields) for n in range(count))
        return self.submit(*jobs, name="batch")

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.started()
            for one in list(self.state.attempts.values()):
                run = self.state.runs[one.run]
                if one.job.startswith("test"):
                    self.finish(one.id)
                elif one.port and decode_spec(run.jobs[one.job]).env["V"] != "bad":
                    self.must(SetServiceHealth(attempt=one.id, health="healthy"))
            for worker in self.state.workers.values():
                if worker.online and worker.stopping:
                    self.must(ConfirmExits(worker=worker.id, attempts=tuple(worker.stopping)))
            self.started()
            for run in active_runs(self.state):
                crowded = self.planner.services.crowded(run, now_ms=self.now_ms)
                facts = Facts(
                    self.state, self.now_ms, lambda _: True, heard_ms=lambda _: self.now_ms
                )
                if crowded or next_steps(facts, run):
                    idle = tuple(self.state.attempts)
                    jobs = (one for run in self.state.runs.values() for one in run.jobs.values())
                    exited = tuple(one.history[-1].attempt for one in jobs if one.history)
                    self.must(
                        ReconcileServices(
                            run=run.id,
                            idle=idle,
                            crowded=crowded,
                            exited=exited,
                            heard=dict.fromkeys(idle, self.now_ms),
                        )
                    )
                    self.started()
            self.sleep(1000)

    def started(self) -> list[tuple[str, str]]:
        assert not wrongly_kept(self.state, self.planner)
        return super().started()

    def break_deadlocks(self) -> None:
        for wait_ms in (0, limits.DEADLOCK_GRACE_MS):
            self.sleep(wait_ms)
            asyncio.run(self._monitor.tick())

    def places(self, run: RunId) -> dict[str, int]:
        found = self.state.runs[run]
        live = (found.jobs[name] for name in found.services if found.jobs[name].live)
        return dict(Counter(one.worker for one in live))

    def running(self, run: RunId) -> int:
        return sum(one.run == run for one in self.state.attempts.values())

    def explain(self, run: RunId, name: str) -> Why:
        found = self.state.runs[run]
        return why(self.state, self.planner, found, found.jobs[JobId(name)], now_ms=self.now_ms)


@pytest.fixture
def site() -> Iterator[Site]:
    made = Site()
    yield made
    validate(made.state)


def scarce(site: Site, what: str) -> dict[str, int]:
    """A worker with room for two jobs that ask for the result."""
    site.host("a", slots=2 if what == "slot" else 8, resources={"memory_mb": 200})
    if what == "quota":
        site.must(SetTeam(name="default", quota={"slots": 2}))
    return {"memory_mb": 100} if what == "memory" else {}


# --- between attempts -------------------------------------------------------------------------------


@pytest.mark.parametrize("what", ["slot", "memory", "quota"])
@pytest.mark.parametrize("stop", ["crash", "snapshot", "election"])
def test_nobody_takes_what_a_service_has_left(site: Site, what: str, stop: str) -> None:
    asked = scarce(site, what)
    run = site.deploy(service("db", volumes=DB, resources=asked))
    site.run(3)
    batch = site.batch(resources=asked)
    assert site.started() == [("b0", "a")]
    if stop == "snapshot":
        site.must(SnapshotVolume(name="db", stop=True))
    else:
        site.end(run, "db", exit_code=1)
    if stop == "election":
        site.planner = site.rebuilt()
    assert site.started() == []
    answer = site.explain(batch, "b1")
    assert (answer.code, f"kept for service 'db' of run {run}" in answer.text) == ("reserved", True)
    if stop == "snapshot":
        folder = site.state.volumes["db"].folder.name
        site.must(FinishSnapshot(key="db", number=1, worker="a", folder=folder, error="no"))
    site.sleep(500)
    assert site.started() == [("db", "a")]
    site.end(run, "db", exit_code=1)
    site.cancel(run, "db")
    assert site.started() == [("b1", "a")], "a service that has ended keeps nothing"


def test_a_service_whose_worker_is_lost_goes_before_other_jobs(site: Site) -> None:
    site.host("a", slots=1)
    site.must(SetTeam(name="default", quota={"slots": 2}))
    site.deploy(service("web"))
    site.run(3)
    site.batch()
    site.expire("a")
    site.host("b", slots=4)
    assert site.started() == [("web", "b"), ("b0", "b")]


def test_short_jobs_queued_on_its_worker_do_not_keep_a_service_out(site: Site) -> None:
    site.host("a", slots=2)
    run = site.deploy(service("web"))
    site.run(3)
    site.learn(name="batch")
    site.batch(40)
    site.end(run, "web", exit_code=1)
    assert len(site.started()) > 2
    site.sleep(500)
    assert site.started() == [("web", "a")]


@pytest.mark.parametrize("what", ["slot", "quota"])
def test_a_task_takes_back_its_own_slot_and_not_that_of_a_service(site: Site, what: str) -> None:
    scarce(site, what)
    run = site.deploy(service("web"))
    site.run(3)
    batch = site.batch(2)
    site.started()
    task = site.live(batch, "b0").id
    site.apply_entry(LendSlot(waits=(Wait(),)), by=task)
    assert site.started() == [("b1", "a")]
    site.end(run, "web", exit_code=1)
    site.apply_entry(RecallSlot(), by=task)
    assert site.planner.wakings(limit=9) == []
    site.sleep(500)
    assert site.started() == [("web", "a")]


@pytest.mark.parametrize("what", ["slot", "memory", "quota"])
@pytest.mark.parametrize("version", ["2", "bad"])
def test_the_next_version_inherits_and_gives_back(site: Site, what: str, version: str) -> None:
    asked = scarce(site, what)
    old = site.deploy(service("db", volumes=DB, resources=asked))
    site.run(3)
    batch = site.batch(resources=asked)
    site.started()
    new = site.deploy(service("db", v=version, volumes=DB, resources=asked))
    site.run(20)
    assert site.job(new, "db").attempts == 1
    assert site.places(old if version == "bad" else new) == {"a": 1}
    assert site.running(batch) == 1
    assert not site.planner.kept.watched


@pytest.mark.parametrize("version", ["2", "bad"])
@pytest.mark.parametrize("change", ["migration", "rename", "stop_first"])
def test_a_deploy_on_a_full_worker_loses_no_slot(site: Site, change: str, version: str) -> None:
    count = 3 if change == "stop_first" else 1
    site.host("a", slots=count)
    fields: Any = {"count": 3, "update": "stop_first"} if count > 1 else {"volumes": DB}
    old = site.deploy(service("db", **fields))
    site.run(5)
    batch = site.batch()
    if change == "migration":
        migration = job("test-migrate", volumes=DB)
        new = site.deploy(migration, service("db", migration.id, v=version, **fields))
    elif change == "rename":
        new = site.deploy(service("store", v=version, **fields), removed={"db": old})
    else:
        new = site.deploy(service("db", v=version, **fields))
    site.run(24)
    assert all(one.attempts for one in site.state.runs[new].jobs.values())
    assert (site.places(old if version == "bad" else new), site.running(batch)) == ({"a": count}, 0)
    assert not site.planner.kept.watched


def test_a_version_that_keeps_crashing_gives_way_to_its_fix(site: Site) -> None:
    site.host("a", slots=1)
    old = site.deploy(service("web"))
    site.run(3)
    site.batch()
    site.end(old, "web", exit_code=1)
    new = site.deploy(service("web", v="2"))
    site.run(8)
    assert (site.places(new), site.job(old, "web").state) == ({"a": 1}, "COMPLETED")


def test_a_rollout_needs_its_spare_slot_only_once(site: Site) -> None:
    site.host("a", slots=4)
    site.deploy(service("web", count=3))
    site.run(4)
    new = site.deploy(service("web", count=3, v="2"))
    site.started()
    batch = site.batch()
    site.run(25)
    assert (site.places(new), site.running(batch)) == ({"a": 3}, 1)


# --- spreading --------------------------------------------------------------------------------------


@pytest.mark.parametrize("drained", ["b", "c"])
def test_replicas_are_spread_after_a_drain(site: Site, drained: str) -> None:
    for name in "bc":
        site.host(name, slots=8)
    run = site.deploy(service("web", count=2))
    site.run(4)
    site.host("a", slots=3)
    site.batch(1, requirement=("GENERAL",))
    site.started()
    site.set_mode(drained, "draining")
    site.run(9)
    assert site.places(run) == dict.fromkeys({"a", "b", "c"} - {drained}, 1)


def test_replicas_spread_again_when_a_worker_returns_and_never_drop_below_their_number(
    site: Site,
) -> None:
    site.host("a", slots=8)
    run = site.deploy(service("web", count=4))
    site.run(3)
    site.host("b")
    services = site.state.runs[run].services.values()
    for _ in range(45):
        site.run(1)
        assert sum(one.health == "healthy" and not one.out_ms for one in services) >= 4
    assert site.places(run) == {"a": 2, "b": 2}
    assert sum(one.attempts for one in site.state.runs[run].jobs.values()) == 6


def test_a_replica_stays_if_its_replacement_finds_no_room(site: Site) -> None:
    site.host("a", slots=2)
    run = site.deploy(service("web", count=2))
    site.run(3)
    site.must(ReconcileServices(run=run, crowded=(JobId("web.1"),)))
    site.sleep(limits.REPLICA_MOVE_MS_MAX)
    site.run(6)
    assert site.places(run) == {"a": 2}
    assert site.job(run, "web.1").attempts == 1
    assert site.job(run, "web.2").state.is_over


@pytest.mark.parametrize("returns", [True, False])
def test_a_new_leader_waits_briefly_for_its_workers(site: Site, returns: bool) -> None:
    for name in "ab":
        site.host(name)
    run = site.submit(service("web"), service("api"), job("plain"))
    site.planner = Planner(site.state)
    site.connect("a")
    assert site.started() == [("plain", "a")]
    assert site.explain(run, "web").code == "no_session"
    assert site.planner.wake_at_ms is not None
    if returns:
        site.connect("b")
    else:
        site.sleep(limits.SERVICE_ELECTION_WAIT_MS)
    site.started()
    assert site.places(run) == ({"a": 1, "b": 1} if returns else {"a": 2})


# --- services that end with their run ---------------------------------------------------------------


def ci(site: Site, *, stores: int = 1, tests: int = 1, **fields: Any) -> RunId:
    names = [f"db{n}" for n in range(stores)]
    return site.submit(
        *(service(name, lifetime="run") for name in names),
        *(job(f"test{n}", *names, **fields) for n in range(tests)),
    )


@pytest.mark.parametrize("by_quota", [False, True])
def test_test_databases_leave_room_for_their_tests(site: Site, by_quota: bool) -> None:
    site.host("a", slots=16 if by_quota else 4)
    site.must(SetTeam(name="default", quota={"slots": 4} if by_quota else {}))
    runs = [ci(site) for _ in range(5)]
    assert len(site.started()) == 3
    answer = site.explain(runs[3], "db0")
    assert (answer.code, "lifetime: run" in answer.text) == ("reserved", True)
    site.submit(job("test-other"))
    assert site.started() == [("test-other", "a")], "the room is not kept idle"
    site.run(8)
    assert {site.state.runs[run].state for run in runs} == {"COMPLETED"}


def test_later_test_databases_do_not_starve_a_large_test(site: Site) -> None:
    site.host("a", slots=4)
    ci(site)
    large = ci(site, resources={"slots": 3})
    for _ in range(4):
        ci(site)
        site.run(1)
    assert site.job(large, "test0").state == "COMPLETED"


def test_a_test_database_leaves_the_only_capable_worker_to_its_test(site: Site) -> None:
    site.host("a", slots=1, resources={"gpus": 1})
    site.host("b", slots=1)
    run = ci(site, resources={"gpus": 1})
    assert site.started() == [("db0", "b")]
    site.run(3)
    assert site.state.runs[run].state == "COMPLETED"


@pytest.mark.parametrize("seed", range(12))
def test_runs_that_could_each_finish_alone_all_finish(site: Site, seed: int) -> None:
    rng = random.Random(seed)
    for name in "abc"[: rng.randint(1, 3)]:
        site.host(name, slots=4 if name == "a" else rng.randint(1, 3))
    site.must(SetTeam(name="default", quota=rng.choice([{}, {"slots": 4}])))
    runs = [
        ci(site, stores=rng.randint(1, 2), resources={"slots": rng.randint(1, 2)}) for _ in range(6)
    ]
    for _ in range(20):
        if site.state.attempts or not site.state.runs[runs[-1]].ended_ms:
            site.run(1)
            assert read(site.state, ListDeadlocks()) == []
    assert {site.state.runs[run].state for run in runs} == {"COMPLETED"}


@pytest.mark.parametrize("what", ["slot", "quota"])
def test_a_run_that_can_never_fit_is_named_and_fails(site: Site, what: str) -> None:
    scarce(site, what)
    site.deploy(service("web"))
    run = ci(site, tests=3)
    site.started()
    assert read(site.state, ListDeadlocks()) == [], "its tests may yet be skipped"
    site.run(2)
    (found,) = read(site.state, ListDeadlocks())
    held = "room on a worker" if what == "slot" else "the quota of default"
    assert (
        found.text == f"deadlock: 'test2' waits for {held} held by 'db0', which waits for 'test2'"
    )
    assert site.explain(run, "test0").code == "circle"
    site.break_deadlocks()
    site.run(2)
    assert site.state.runs[run].ended_ms
    assert [site.job(run, f"test{n}").state for n in range(3)] == ["FAILED"] * 3


@pytest.mark.parametrize("other", ["busy", "cordoned", "lost", "too small"])
def test_waiting_for_another_worker_is_no_deadlock(site: Site, other: str) -> None:
    site.host("a", slots=2 if other == "too small" else 1)
    ci(site, resources={"slots": 3 if other == "too small" else 1})
    site.started()
    site.host("b", slots=1)
    if other == "busy":
        site.batch()
    elif other == "cordoned":
        site.set_mode("b", "cordoned")
    elif other == "lost":
        site.expire("b")
    site.run(2)
    assert read(site.state, ListDeadlocks()) == []
    site.sleep(limits.DEADLOCK_ABSENCE_MS)
    assert len(read(site.state, ListDeadlocks())) == (other == "lost")
