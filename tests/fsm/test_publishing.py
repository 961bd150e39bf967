"""Who owns a published port, and what a deploy waits for."""

from __future__ import annotations

import pytest

from tests.fsm.driver import MachineDriver
from tests.fsm.test_replicas import WEB, Fleet, service
from titan.api.services import DeployServices, GetService, NotePublishedPorts, StopServices
from titan.fsm.queries.views import read
from titan.fsm.services import publishing
from titan.spec.model import JobSpec
from titan.spec.service import PublishedPort


@pytest.fixture
def fleet(machine: MachineDriver) -> Fleet:
    made = Fleet(machine)
    for worker in made.workers:
        machine.state.workers[worker].publish_ports = (8000, 8999)
    opened = PublishedPort(host="127.0.0.1", port=8080, is_open=True)
    machine.do(NotePublishedPorts(worker=made.workers[0], ports=(opened,)))
    made.deploy(service("web", publish=8080), seconds=3)
    return made


def deploy(*jobs: JobSpec) -> DeployServices:
    return DeployServices(run="other", name="other", jobs=jobs, wait_ms=1000, action="deploy")


@pytest.mark.parametrize(
    ("jobs", "code"),
    [
        ([service("db", publish=8080)], "port_taken"),
        ([service("db", port=8080)], "port_taken"),
        ([service("a", publish=8081), service("b", publish=8081)], "port_taken"),
        ([service("a", port=8081), service("b", publish=8081)], "port_taken"),
        ([service("db", publish=80)], "port_not_allowed"),
        ([service("db", publish=8081, listens=False)], "invalid_job"),
    ],
)
def test_a_port_that_cannot_be_had_is_refused(fleet: Fleet, jobs: list[JobSpec], code: str) -> None:
    assert fleet.machine.refuse(deploy(*jobs)) == code


def test_another_namespace_gets_the_port_only_after_a_stop(fleet: Fleet) -> None:
    rival = deploy(service("web", publish=8080))
    assert publishing.why_not(fleet.machine.state, rival, namespace="red") is not None
    fleet.machine.do(StopServices(names=(WEB,)))
    assert publishing.why_not(fleet.machine.state, rival, namespace="red") is None


def test_a_deploy_whose_port_never_opens_is_rolled_back(fleet: Fleet) -> None:
    fleet.deploy(service("web", v="2", publish=8081), seconds=5)
    assert list(publishing.owners(fleet.machine.state)) == [8080, 8081]
    fleet.run(10)
    assert fleet.history() == [(2, "deploy", "failed"), (1, "deploy", "current")]
    assert list(publishing.owners(fleet.machine.state)) == [8080]
    assert read(fleet.machine.state, GetService(name="web")).published == ("127.0.0.1:8080",)
