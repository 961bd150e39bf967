"""The cluster's own problems are listed while they last, and commands say when there is no quorum."""

import json
from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest

from tests.cluster.cluster import kill, titan
from tests.fsm.driver import MachineDriver, job
from tests.master.problems import HEALTHY, monitor_of, problems_of
from titan.api.channels import SetChannel
from titan.api.fleet import WorkerHealth
from titan.api.jobs import FinishAttempt
from titan.api.masters import no_quorum
from titan.api.runs import SubmitRun
from titan.api.services import SetServiceHealth
from titan.consensus.api import Unready
from titan.errors import NotLeader
from titan.fsm.activity.attention import attention
from titan.fsm.channels.views import notice_view
from titan.fsm.state.objects import ObjectStore
from titan.fsm.state.security import JoinToken
from titan.limits import ATTENTION_OUTAGE_MS
from titan.master.leader.problems import ProblemWatch, Writes
from titan.master.notices.message import compose
from titan.sdk import AsyncClient
from titan.security.install_line import FOR_PEERS
from titan.spec.namespaces import namespace_of
from titan.spec.objects import BucketSettings
from titan.wire.messages import MasterInfo, OwnTrouble

BUCKET = BucketSettings(url="s3://b")
LOW = OwnTrouble(kind="disk-full", about="host:/data", what="0.0 GiB of 9.0 GiB free")
ENDING = OwnTrouble(kind="certificate", about="of worker w", what="until 2027-01-01")


def listed(machine, problems, namespaces=("default",)):
    more = problems.findings()
    found = attention(machine.state, namespaces=namespaces, now_ms=machine.now_ms, more=more)
    return [(one.kind, one.subject, one.namespace) for one in found.items]


@pytest.mark.parametrize(
    ("status", "wanted"),
    [
        ({}, []),
        ({"peers_up": ()}, [("master", "m2")]),
        ({"full": ("m2",)}, [("disk", "m2")]),
        ({"voters": ("m1",), "learners": ("m2",)}, []),
        (
            {"voters": ("m1",), "learners": ("m2",), "unready": {"m2": Unready.SLOW}},
            [("master", "m2")],
        ),
    ],
)
@pytest.mark.parametrize("namespaces", [("default",), ("research",), ("a", "default")])
def test_everybody_sees_a_problem_of_the_masters_once(status, wanted, namespaces):
    machine = MachineDriver()
    problems = problems_of(machine, status=lambda: msgspec.structs.replace(HEALTHY, **status))
    assert listed(machine, problems, namespaces) == [(*one, namespaces[-1]) for one in wanted]


async def test_a_problem_is_as_old_as_the_monitor_knows_it_though_nobody_has_asked():
    machine = MachineDriver()
    problems = problems_of(machine, status=lambda: msgspec.structs.replace(HEALTHY, peers_up=()))
    peers = SimpleNamespace(infos=AsyncMock(return_value=[]))
    await ProblemWatch(SimpleNamespace(state=machine.state), peers, problems).tick()
    began_ms = machine.now_ms
    machine.now_ms += 60_000
    assert [one.since_ms for one in problems.findings()] == [began_ms]


@pytest.mark.parametrize(("delay_s", "wanted"), [(4, []), (14, [("master", "m2", "default")])])
def test_a_voter_that_lags_is_a_problem_until_it_has_caught_up(delay_s, wanted):
    machine, now = MachineDriver(), {}
    problems = problems_of(machine, status=lambda: msgspec.structs.replace(HEALTHY, **now))
    for second in range(100, 130):
        now.update(commit_index=second, held={"m2": second - delay_s})
        machine.now_ms += 1000
        found = listed(machine, problems)
    assert found == wanted
    now.update(held={"m2": second})
    assert listed(machine, problems) == []


@pytest.mark.parametrize(
    ("status", "wanted"),
    [
        ({}, Writes.AT_RISK),
        ({"full": ("m2",)}, Writes.REFUSED),
        ({"full": ("m2",), "stalled_by": ("m2",)}, Writes.STALLED),
        ({"held": {"m2": 0}}, Writes.WAITING),
    ],
)
def test_a_master_that_is_down_is_listed_with_what_happens_to_writes(status, wanted):
    machine = MachineDriver()
    status = msgspec.structs.replace(HEALTHY, voters=("m1", "m2", "m3"), **status)
    problems = problems_of(machine, status=lambda: status)
    problems.look()
    machine.now_ms += 20_000
    causes = {(one.kind, one.subject): one.cause for one in problems.look()}
    assert causes["master", "m3"].endswith(wanted)
    assert any(Writes.AT_RISK in one for one in causes.values()) == (wanted is Writes.AT_RISK)
    advises_deleting = "titan artifacts delete" in causes.get(("disk", "m2"), "")
    assert advises_deleting == (wanted is Writes.REFUSED)


def told(machine):
    notices = [notice_view(machine.state, one) for one in machine.state.notices.values()]
    assert all(compose(one).title for one in notices)
    return [(one.kind, one.what.partition(": ")[0], one.over) for one in notices]


async def test_a_problem_keeps_its_age_under_the_next_leader_and_reaches_a_later_channel():
    machine = MachineDriver()
    down = {"status": lambda: msgspec.structs.replace(HEALTHY, peers_up=())}
    await monitor_of(machine, **down).tick()
    began_ms = machine.now_ms
    machine.wait(60_000)
    monitor = monitor_of(machine, **down)
    assert [one.since_ms for one in monitor.problems.findings()] == [began_ms]
    machine.do(SetChannel(name="ops", address="https://x/"))
    await monitor.tick()
    entries = len(machine.log)
    await monitor.tick()
    assert (told(machine), len(machine.log)) == ([("master-down", "m2", False)], entries)


@pytest.mark.parametrize("version", [7, 8])
@pytest.mark.parametrize(
    ("status", "kind", "about"),
    [
        ({"full": ("m2",)}, "disk-full", "m2"),
        ({"voters": ("m1",), "learners": ("m2",), "unready": {"m2": Unready.SLOW}}, "problem", "master m2"),
    ],
)  # fmt: skip
async def test_every_problem_of_a_master_is_an_alert(version, status, kind, about):
    machine = MachineDriver(version=version)
    machine.do(SetChannel(name="ops", address="https://x/"))
    await monitor_of(machine, status=lambda: msgspec.structs.replace(HEALTHY, **status)).tick()
    machine.wait(300_000)
    await monitor_of(machine, masters=[]).tick()
    wanted = [] if (version, kind) == (7, "problem") else [False, True]
    assert told(machine) == [(kind, about, is_over) for is_over in wanted]


async def test_a_detached_bucket_is_an_alert():
    machine = MachineDriver()
    machine.do(SetChannel(name="ops", address="https://x/", on={"problem": 0}))
    machine.state.object_stores["old"] = ObjectStore(id="old", bucket=BUCKET, is_detached=True)
    await monitor_of(machine).tick()
    assert told(machine) == [("problem", f"bucket {BUCKET.url}", False)]


async def test_a_service_without_a_replica_alerts_its_namespace_and_the_cluster():
    machine = MachineDriver()
    machine.host()
    web = SubmitRun(run="r-web", name="web", jobs=(job("web", type="service", port=80),))
    machine.do(web, namespace="team")
    for namespace in ("default", "team", "other"):
        machine.do(SetChannel(name="ops", address="https://x/"), namespace=namespace)
    attempt = machine.assign("r-web", "web")
    machine.do(SetServiceHealth(attempt=attempt, health="healthy"))
    machine.do(FinishAttempt(attempt=attempt, exit_code=1))
    machine.wait(ATTENTION_OUTAGE_MS)
    await monitor_of(machine).tick()
    machine.wait(60_000)
    machine.do(SetServiceHealth(attempt=machine.assign("r-web", "web"), health="healthy"))
    await monitor_of(machine).tick()
    about = "web in namespace team"
    assert told(machine) == [("service", about, over) for over in (False, False, True, True)]
    channels = {namespace_of(one.channel) for one in machine.state.notices.values()}
    assert channels == {"default", "team"}


def test_processes_that_share_a_disk_report_it_once_and_a_lost_worker_reports_nothing():
    machine = MachineDriver()
    machine.join("w")
    health = WorkerHealth(
        worker="w", last_seen_ms=0, load_milli=0, memory_free_mb=0, disk_free_mb=0,
        troubles=(LOW, ENDING),
    )  # fmt: skip
    problems = problems_of(
        machine,
        status=lambda: msgspec.structs.replace(HEALTHY, full=("m2",)),
        workers=lambda: {"w": health},
        masters=[MasterInfo(id="", address="m2", troubles=(LOW,))],
    )
    disk, certificate = ("disk", LOW.about, "default"), ("certificate", ENDING.about, "default")
    assert listed(machine, problems) == [disk, certificate]
    machine.state.workers["w"].online = False
    assert listed(machine, problems) == [disk]


@pytest.mark.parametrize(
    ("voters", "up", "has_quorum"),
    [("a", "a", True), ("ab", "a", False), ("abc", "ab", True), ("abc", "a", False), ("abcd", "ab", False)],
)  # fmt: skip
def test_a_quorum_is_more_than_half(voters, up, has_quorum):
    assert (not no_quorum(voters, up=set(up))) == has_quorum


@pytest.mark.cluster
async def test_a_lost_master_and_a_lost_quorum_are_named(cluster):
    async def subjects():
        items = (await cluster.client.get_attention()).items
        return [one.subject for one in items if one.kind != "disk"]  # that of the test's machine

    first, second, survivor = cluster.masters
    kill(first)
    await cluster.wait_until(subjects, [first.address].__eq__, timeout_s=20)
    kill(second)
    await cluster.wait_until(
        cluster.client.cluster.status, lambda info: not info.leader, timeout_s=20
    )
    code, out, err = await titan("cluster", "status", "--json", "--masters", survivor.address)
    assert (code, json.loads(out)["workers"]) == (69, None)
    assert "titan cluster restore" in err
    async with AsyncClient([survivor.address], deadline=5) as client:
        with pytest.raises(NotLeader, match=second.address) as refused:
            await client.runs.list()
    assert "titan cluster restore" in refused.value.hint


def test_an_overloaded_leader_is_a_problem():
    assert problems_of(MachineDriver(), is_overloaded=lambda: False).look() == []
    (problem,) = problems_of(MachineDriver(), is_overloaded=lambda: True).look()
    (refusing,) = problems_of(MachineDriver(), is_refusing=lambda: True).look()
    assert refusing.about == problem.about
    assert (problem.kind, problem.subject) == ("master", "m1")


def test_a_peer_is_absent_only_until_the_leader_has_it_as_a_member():
    machine = MachineDriver()
    token = JoinToken(role="master", digest=b"", expires_ms=0, uses=2, about=FOR_PEERS)
    machine.state.trust.tokens["t"] = token
    members = [HEALTHY]
    problems = problems_of(machine, peers=("m1", "m2", "m3"), status=lambda: members[-1])
    assert listed(machine, problems) == [("master", "m3", "default")]
    members.append(msgspec.structs.replace(HEALTHY, learners=("m3",), peers_up=("m2", "m3")))
    assert listed(machine, problems) == []
