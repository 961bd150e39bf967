"""Leases: who has been silent too long."""

import pytest

from titan.ids import WorkerId
from titan.sched.workers.liveness import LeaseConfig, Leases

A, B = WorkerId("a"), WorkerId("b")
CONFIG = LeaseConfig(silence_ms=6000, closed_ms=2000, grace_ms=8000, step_ms=10**9)


@pytest.fixture
def leases() -> Leases:
    return Leases([], now_ms=0, config=CONFIG)


def test_a_silent_worker_expires_after_the_silence(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    assert leases.expired(5999) == []
    assert leases.expired(6000) == [A]


def test_a_heartbeat_renews_the_lease(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    leases.heard(A, now_ms=5000)
    assert leases.expired(10_999) == []
    assert leases.expired(11_000) == [A]


def test_a_closed_connection_expires_sooner(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    leases.closed(A, now_ms=1000)
    assert leases.next_due_ms == 3000
    assert leases.expired(3000) == [A]


def test_closing_never_prolongs_a_lease(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    leases.closed(A, now_ms=5000)
    assert leases.expired(6000) == [A]


def test_a_worker_that_reconnects_in_time_stays(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    leases.closed(A, now_ms=1000)
    leases.opened(A, now_ms=2500)
    assert leases.expired(8499) == []


def test_after_an_election_workers_have_the_grace_period() -> None:
    leases = Leases([A, B], now_ms=100, config=CONFIG)
    leases.opened(B, now_ms=200)
    leases.heard(B, now_ms=8000)
    assert leases.expired(8099) == []
    assert leases.expired(8100) == [A]


def test_an_expired_worker_is_named_again_until_it_is_forgotten(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    assert leases.expired(6000) == [A]
    assert leases.expired(6001) == []
    assert leases.expired(8000) == [A]
    leases.forget(A)
    assert leases.expired(20_000) == []
    assert leases.next_due_ms is None


def test_a_heartbeat_of_an_unknown_worker_is_no_lease(leases: Leases) -> None:
    leases.heard(A, now_ms=0)
    assert leases.expired(10**6) == []


def first_expiry_ms(leases: Leases, *, since_ms: int) -> int:
    """Return how long a leader that runs on time from `since_ms` takes to expire a worker."""
    return next(ms for ms in range(0, 60_000, 50) if leases.expired(since_ms + ms))


@pytest.mark.parametrize("stalls_ms", [[3_600_000], [4000, 1500, 1500, 1500, 1500], [500] * 30])
def test_nobody_expires_because_the_leader_stood_still(stalls_ms: list[int]) -> None:
    leases, now_ms = Leases([], now_ms=0), 0
    leases.opened(A, now_ms=0)
    for stall_ms in stalls_ms:
        now_ms += stall_ms
        leases.closed(A, now_ms=now_ms)  # the worker has given up on the leader
        assert leases.expired(now_ms) == []
    assert 3000 < first_expiry_ms(leases, since_ms=now_ms) <= 8000


def test_leases_shrink_again_when_the_lag_is_over() -> None:
    leases = Leases([], now_ms=0)
    for now_ms in range(60_000, 90_001, 50):
        leases.expired(now_ms)
    leases.opened(A, now_ms=90_000)
    assert first_expiry_ms(leases, since_ms=90_000) == 6000


def test_a_leader_that_stays_slow_still_expires_a_dead_worker() -> None:
    leases, expired = Leases([A, B], now_ms=0), set()
    for now_ms in range(0, 180_000, 1000):
        leases.heard(A, now_ms=now_ms)
        expired.update(leases.expired(now_ms))
    assert expired == {B}


def test_no_worker_expires_while_a_crowd_is_being_admitted() -> None:
    crowd = [WorkerId(f"w{number}") for number in range(400)]
    leases = Leases([A, *crowd], now_ms=0)
    for number, worker in enumerate(crowd):
        leases.opened(worker, now_ms=number * 100)
        leases.heard(worker, now_ms=number * 100, quiet_ms=100_000)
        assert leases.expired(number * 100) == []
    assert {worker for ms in range(40_000, 50_100, 100) for worker in leases.expired(ms)} == {A}


def test_a_large_fleet_may_take_minutes_to_return() -> None:
    crowd = [WorkerId(f"w{number}") for number in range(5000)]
    leases = Leases(crowd, now_ms=0)
    for number, worker in enumerate(crowd):
        leases.opened(worker, now_ms=number * 50)
        leases.heard(worker, now_ms=number * 50, quiet_ms=300_000)
        assert leases.expired(number * 50) == []


def test_a_worker_that_keeps_reconnecting_does_not_hide_a_dead_one_forever() -> None:
    leases, expired = Leases([A, B], now_ms=0), set()
    for now_ms in range(0, 133_000, 100):
        leases.opened(A, now_ms=now_ms)
        expired.update(leases.expired(now_ms))
    assert expired == {B}


def test_heartbeats_do_not_grow_the_table(leases: Leases) -> None:
    leases.opened(A, now_ms=0)
    for now_ms in range(0, 100_000, 10):
        leases.heard(A, now_ms=now_ms)
        leases.closed(A, now_ms=now_ms)
        leases.opened(A, now_ms=now_ms)
        assert leases.expired(now_ms) == []
    assert len(leases._heap) < 100


@pytest.mark.parametrize(("is_slow", "expected_ms"), [(False, 2000), (True, 12_000)])
def test_many_short_stalls_give_a_worker_time_to_reconnect(is_slow, expected_ms):
    leases = Leases([A], now_ms=0)
    leases.closed(A, now_ms=0)
    times = range(125, 60_000, 125)  # No single turn is long enough to count as lag.
    assert next(ms for ms in times if leases.expired(ms, is_slow=is_slow)) == expected_ms
