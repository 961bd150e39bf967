"""Which service a stable address leads to, and what workers and reverse proxies are told of it."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import msgspec
import pytest

from tests.fsm.driver import MachineDriver, job
from titan.api.services import DeployServices, SetServiceHealth, StopService
from titan.api.workers import DescribeWorker, ExpireWorker
from titan.errors import InvalidSpec, UserError
from titan.ids import RunId
from titan.master.discovery.routes import all_routes, route_of
from titan.master.dispatch.orders import run_message
from titan.master.http import discovery
from titan.master.leader.route_publisher import RoutePublisher
from titan.master.leader.service_load import ServiceLoad
from titan.master.leader.worker_sessions import WorkerSession, WorkerSessions
from titan.sched.workers.heartbeats import are_plain_jobs
from titan.sdk import TitanJob
from titan.spec.operations import ExpressionError
from titan.spec.service import HealthSpec
from titan.spec.worker_policy import WorkerPolicy
from titan.wire.messages.discovery import ServiceEndpoint, ServiceKey, ServiceRoute, WatchServices

DB = job("db", type="service", health=HealthSpec(min_healthy_ms=0))


@pytest.fixture
def machine() -> MachineDriver:
    made = MachineDriver()
    made.host("w1")
    return made


def start(machine: MachineDriver, run: RunId) -> int:
    attempt = machine.assign(run, "db")
    machine.do(SetServiceHealth(attempt=attempt, health="healthy"))
    return attempt


def deploy(machine: MachineDriver, run: str, *more: Any) -> int:
    machine.do(DeployServices(run=RunId(run), name="db", jobs=(DB, *more), wait_ms=60_000))
    return start(machine, RunId(run))


def key_for(machine: MachineDriver, run: RunId) -> ServiceKey:
    attempt = machine.state.attempts[machine.assign(run, "user")]
    return run_message(machine.state, attempt, epoch=1).services["TITAN_SERVICE_DB"].key


def user_key(machine: MachineDriver) -> ServiceKey:
    return key_for(machine, machine.submit([job("user", uses=("db",))]))


def reached(machine: MachineDriver, key: ServiceKey) -> list[int] | None:
    route = route_of(machine.state, key)
    return None if route.is_stopped else [one.attempt for one in route.endpoints]


def publisher_for(machine: MachineDriver, sessions: list[WorkerSession]) -> RoutePublisher:
    term = SimpleNamespace(state=machine.state, epoch=1, service_load=ServiceLoad(lambda: 0))
    term.sessions = WorkerSessions(term, masters=())
    term.sessions.watchers = dict.fromkeys(sessions)
    return RoutePublisher(term)


def test_the_address_of_a_deployed_service_follows_a_stop_and_a_new_deploy(
    machine: MachineDriver,
) -> None:
    first = deploy(machine, "v1", job("user", "db"))
    keys = [key_for(machine, RunId("v1")), user_key(machine)]
    assert [reached(machine, key) for key in keys] == [[first], [first]]
    machine.do(StopService(run="v1", job="db"))
    second = deploy(machine, "v2")
    assert [reached(machine, key) for key in keys] == [[second], [second]]


def test_a_test_database_and_the_deployed_one_never_get_each_others_clients(
    machine: MachineDriver,
) -> None:
    deployed = deploy(machine, "v1")
    tests = [machine.submit([DB, job("user", "db")]) for _ in range(2)]
    own = [start(machine, run) for run in tests]
    tester, production = key_for(machine, tests[0]), user_key(machine)
    assert (reached(machine, tester), reached(machine, production)) == ([own[0]], [deployed])
    machine.do(StopService(run=tests[0], job="db"))
    assert reached(machine, tester) is None
    machine.do(StopService(run="v1", job="db"))
    assert reached(machine, production) is None
    assert all_routes(machine.state, namespace="default") == []


def test_the_service_of_an_ordinary_run_is_followed_to_the_deploy_that_replaces_it(
    machine: MachineDriver,
) -> None:
    run = machine.submit([DB, job("user", "db")])
    start(machine, run)
    key = key_for(machine, run)
    new = deploy(machine, "v1")
    machine.wait(60_000)
    assert reached(machine, key) == [new]


def test_an_unhealthy_replica_is_better_than_none(machine: MachineDriver) -> None:
    db = deploy(machine, "v1")
    machine.do(SetServiceHealth(attempt=db, health="unhealthy"))
    assert reached(machine, user_key(machine)) == [db]


def test_uses_needs_exactly_one_service(machine: MachineDriver) -> None:
    with pytest.raises(ExpressionError, match="'db' is not running in namespace default"):
        user_key(machine)
    machine.submit([DB])
    assert reached(machine, user_key(machine)) == []
    machine.submit([DB])
    with pytest.raises(ExpressionError, match="'db' is ambiguous"):
        user_key(machine)


def test_another_namespace_finds_nothing(machine: MachineDriver) -> None:
    deploy(machine, "v1")
    for run in ("", "v1"):
        assert reached(machine, ServiceKey(namespace="other", name="db", run=run)) is None
    assert all_routes(machine.state, namespace="other") == []


async def test_a_worker_hears_of_its_namespaces_only_and_of_replicas_that_were_lost(
    machine: MachineDriver,
) -> None:
    db, key = deploy(machine, "v1"), ServiceKey(namespace="default", name="db")
    (endpoint,) = route_of(machine.state, key).endpoints
    own, foreign = sessions = [WorkerSession(None, None), WorkerSession(None, None)]
    for number, session in enumerate(sessions):
        session.is_open, session.worker = True, f"user{number}"
        session.watch = WatchServices(keys=(key,), connections=((endpoint, 2),))
    foreign.offers = SimpleNamespace(policy=WorkerPolicy(namespaces=("other",)))
    publisher = publisher_for(machine, sessions)
    await publisher.tick()
    assert publisher.term.service_load.connections(db) == 4
    assert (own.routes.routes[0].endpoints, own.routes.lost) == ((endpoint,), ())
    assert foreign.routes.routes == ()
    machine.do(ExpireWorker(worker="w1", incarnation=machine.state.workers["w1"].incarnation))
    await publisher.tick()
    assert (own.routes.routes[0].endpoints, own.routes.lost) == ((), (db,))


@pytest.mark.parametrize("has_addresses", [True, False])
async def test_the_first_table_of_a_worker_with_addresses_has_their_routes(
    machine: MachineDriver, has_addresses: bool
) -> None:
    """A table with an index ends the routes that it omits, and the leader may not live to send more."""
    described = {"host": "10.0.0.1", "machine": "m-w1", "ports": (31_000, 31_009)}
    machine.do(DescribeWorker(worker="w1", reads=machine.state.version, **described))
    deploy(machine, "v1")
    key = user_key(machine)
    machine.do(StopService(run="v1", job="db"))
    machine.confirm_exits()
    second, session = deploy(machine, "v2"), WorkerSession(None, None)
    session.is_open, session.worker = True, "w1"
    session.offers = SimpleNamespace(policy=None, has_addresses=has_addresses)
    publisher = publisher_for(machine, [session])
    await publisher.tick()
    if has_addresses:
        assert session.routes is None
        session.watch = WatchServices(keys=(key,))
        await publisher.tick()
    found = [one.attempt for route in session.routes.routes for one in route.endpoints]
    assert found == [second] * has_addresses
    assert session.routes.index == machine.state.route_holders["w1"].stale[-1].index


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"uses": ["my-db", "my.db"]}, "both set TITAN_SERVICE_MY_DB"),
        ({"uses": "db", "isolation": "sandbox"}, "network: true"),
        ({"uses": "a b"}, "must be 1 to 128 characters"),
    ],
)
def test_uses_that_cannot_work_is_rejected(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidSpec, match=message):
        TitanJob("user", command="true", **fields)


ROUTES = [
    ServiceRoute(
        key=ServiceKey(namespace="default", name="web"),
        endpoints=(ServiceEndpoint(attempt=1, worker="w1", address="[fd00::1]:31000"),),
    ),
    ServiceRoute(key=ServiceKey(namespace="default", name="down")),
]


def test_traefik_gets_services_without_routers_or_empty_sections() -> None:
    config = discovery.traefik_config(ROUTES)
    assert config["http"]["services"] == {
        "web": {
            "loadBalancer": {
                "serversTransport": "titan",
                "servers": [{"url": "http://[fd00::1]:31000"}],
            }
        },
        "down": {"loadBalancer": {"serversTransport": "titan"}},
    }
    assert config["tcp"] == {
        "services": {"web": {"loadBalancer": {"servers": [{"address": "[fd00::1]:31000"}]}}}
    }
    assert list(discovery.traefik_config([])["http"]) == ["middlewares"]


def test_caddy_gets_the_requested_routes_in_order() -> None:
    wanted = ["web@a.example/api/*", "down@b.example", "unknown"]
    config = discovery.caddy_config(ROUTES, listen=":80", wanted=wanted, loader={})
    web, down, unknown = config["apps"]["http"]["servers"]["titan"]["routes"]
    assert web["match"] == [{"host": ["a.example"], "path": ["/api/*"]}]
    assert web["handle"][0]["upstreams"] == [{"dial": "[fd00::1]:31000"}]
    assert [one["handle"][0]["status_code"] for one in (down, unknown)] == [503, 503]
    assert "match" not in unknown


@pytest.mark.parametrize(
    ("listen", "wanted"),
    [(":80", []), (":80", ["web@{env.HOME}"]), ("unix//tmp/x", ["web"]), (":99999", ["web"])],
)
def test_caddy_gets_no_configuration_that_it_would_misread(listen: str, wanted: list[str]) -> None:
    with pytest.raises(UserError):
        discovery.caddy_config(ROUTES, listen=listen, wanted=wanted, loader={})


@pytest.mark.parametrize(
    ("listens", "beside", "elsewhere"),
    [
        ({"host": "127.0.0.1"}, "127.0.0.1", None),
        ({"host": "127.0.0.1", "remote_host": "10.0.0.1"}, "127.0.0.1", "10.0.0.1"),
        ({"host": "10.0.0.1", "remote_host": "10.0.0.1"}, "10.0.0.1", "10.0.0.1"),
        ({}, "127.0.0.1", None),  # a worker that has found no address, without --advertise
    ],
)
def test_a_loopback_address_never_leaves_its_machine(machine, listens, beside, elsewhere) -> None:
    stored = msgspec.structs.replace(DB, edition=1)
    for number in "12":
        found = f"10.0.0.{number}" if listens else ""
        described = {"host": "127.0.0.1", "machine": f"m{number}", "ports": (31_000, 31_009)}
        machine.do(DescribeWorker(worker=machine.host(f"w{number}"), found_host=found, **described))
    machine.do(DeployServices(run=RunId("v1"), name="db", jobs=(stored,), wait_ms=60_000))
    db = machine.state.attempts[start(machine, RunId("v1"))]
    assert run_message(machine.state, db, epoch=1).found_host == ("10.0.0.1" if listens else "")
    machine.do(SetServiceHealth(attempt=db.id, health="healthy", **listens))
    for worker, host in (("w1", beside), ("w2", elsewhere)):
        run = machine.submit([job("user", uses=("db",))])
        order = run_message(
            machine.state, machine.state.attempts[machine.assign(run, "user", worker)], epoch=1
        )
        route, direct = order.services["TITAN_SERVICE_DB"], order.env["TITAN_SERVICE_DB"]
        assert [one.address for one in route.endpoints] == [f"{host}:{db.port}"] * bool(host)
        assert (route.is_stopped, len(order.warnings)) == (not host, not host)
        nowhere = "10.0.0.1" if listens else "unreachable.invalid"
        assert direct == f"{host or nowhere}:{db.port}"


@pytest.mark.parametrize(("edition", "host"), [(1, "127.0.0.1"), (3, "10.0.0.1")])
def test_a_service_stored_with_edition_1_keeps_its_loopback_address(machine, edition, host) -> None:
    stored = msgspec.structs.replace(DB, edition=edition)
    machine.do(DeployServices(run=RunId("v1"), name="db", jobs=(stored,), wait_ms=60_000))
    db = machine.state.attempts[machine.assign(RunId("v1"), "db")]
    listens = {"host": "127.0.0.1", "remote_host": "10.0.0.1"}
    machine.do(SetServiceHealth(attempt=db.id, health="healthy", **listens))
    run = machine.submit([job("user", uses=("db",), edition=3)])
    order = run_message(machine.state, machine.state.attempts[machine.assign(run, "user")], epoch=1)
    assert order.env["TITAN_SERVICE_DB"] == f"{host}:{db.port}"


def test_only_workers_without_services_may_send_fewer_heartbeats(machine: MachineDriver) -> None:
    service = deploy(machine, "v1", job("user", "db"))
    plain = machine.assign(RunId("v1"), "user")
    ended = machine.state.next_attempt
    verdicts = [are_plain_jobs(machine.state, (plain, other)) for other in (plain, service, ended)]
    assert verdicts == [True, False, False]
