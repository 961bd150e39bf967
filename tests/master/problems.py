"""The problems of a leader whose cluster is healthy, but for what a test gives."""

from types import SimpleNamespace

from titan.consensus.api import RaftStatus, Role
from titan.master.leader.problems import ClusterProblems
from titan.master.notices.alert_monitor import AlertMonitor

HEALTHY = RaftStatus(
    role=Role.LEADER, term=1, leader="m1", is_ready=True, commit_index=1, applied_index=1,
    last_index=1, heard_ms_ago=0, peers_up=("m2",), voters=("m1", "m2"),
)  # fmt: skip


def problems_of(machine, **given):
    sources = {"status": lambda: HEALTHY, "own": tuple, "workers": dict, "storage": list}
    sources |= {"storage_users": dict, "service_errors": tuple, "now_ms": lambda: machine.now_ms}
    return ClusterProblems(address="m1", state=lambda: machine.state, **sources | given)


def monitor_of(machine, **given):
    async def propose(command):
        machine.do(command)

    fleet = SimpleNamespace(workers={})
    term = SimpleNamespace(propose=propose, state=machine.state, planner=None, fleet=fleet)
    return AlertMonitor(term, problems_of(machine, **given))
