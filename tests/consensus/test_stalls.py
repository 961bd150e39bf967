"""Election timeouts grow with repeated stalls, and shrink again."""

from __future__ import annotations

import pytest

from tests.consensus.sim import Cluster

STEP_S = 0.01
USUAL_S = 0.15


def started(seed: int = 1) -> Cluster:
    cluster = Cluster(seed=seed, rtt_budget_ms=15)
    assert cluster.run(5, until=lambda: cluster.leader() is not None)
    cluster.run(0.2)
    return cluster


def elections_in_stalls(cluster: Cluster, *, count: int, stall_s: float) -> int:
    """Stall whichever member leads, as a load does that moves with the leadership."""
    term = cluster[cluster.leader()].live.core.term
    for _ in range(count):
        leader = cluster[cluster.leader()]
        leader.is_paused = True
        cluster.run(stall_s, step_s=STEP_S)
        leader.is_paused = False
        cluster.run(0.5, step_s=STEP_S)
    return cluster[cluster.leader()].live.core.term - term


def timeouts_s(cluster: Cluster) -> set[float]:
    return {node.live.core.times.election_min_s for node in cluster.nodes.values()}


@pytest.mark.parametrize(("seed", "stall_s"), [(1, 0.4), (2, 0.8), (3, 1.5)])
def test_elections_end_although_every_leader_stalls(seed: int, stall_s: float) -> None:
    cluster = started(seed)
    assert elections_in_stalls(cluster, count=6, stall_s=stall_s) > 0
    assert elections_in_stalls(cluster, count=40, stall_s=stall_s) == 0


def test_timeouts_shrink_when_the_stalls_are_over() -> None:
    cluster = started()
    elections_in_stalls(cluster, count=8, stall_s=0.6)
    assert min(timeouts_s(cluster)) > 0.6
    cluster.run(31, step_s=STEP_S)
    assert timeouts_s(cluster) == {USUAL_S}
    assert elections_in_stalls(cluster, count=1, stall_s=0.6) == 1


@pytest.mark.parametrize(("count", "stall_s"), [(1, 1.0), (5, 3.0)])
def test_a_single_stall_and_outages_change_no_timeout(count: int, stall_s: float) -> None:
    cluster = started()
    elections_in_stalls(cluster, count=count, stall_s=stall_s)
    assert timeouts_s(cluster) == {USUAL_S}


def test_a_killed_leader_is_replaced_without_waiting_for_the_longer_timeout() -> None:
    cluster = started()
    elections_in_stalls(cluster, count=8, stall_s=1.5)
    cluster.crash(cluster.leader())
    assert cluster.run(USUAL_S, until=lambda: cluster.leader() is not None)
