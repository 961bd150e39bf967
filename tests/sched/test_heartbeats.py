"""The heartbeats of a large fleet are rarer and evenly spread."""

from collections import Counter

import pytest

from titan.sched.workers import heartbeats


@pytest.mark.parametrize(
    ("workers", "wanted_ms"),
    [(199, 0), (200, 2000), (500, 5000), (2999, 5000), (5000, 10_000), (20_000, 10_000)],
)
def test_only_a_large_fleet_has_longer_intervals(workers, wanted_ms):
    assert heartbeats.interval_ms(workers) == wanted_ms


def test_heartbeats_that_arrive_together_are_spread_again():
    pauses_ms = Counter(
        heartbeats.until_slot_ms(f"w{number}", every_ms=5000, now_ms=1234, workers=1000)
        for number in range(1000)
    )
    assert 0 < min(pauses_ms) < max(pauses_ms) <= 5000
    assert max(pauses_ms.values()) < 100


@pytest.mark.parametrize(("late_ms", "wanted_ms"), [(-2, 5000), (0, 5000), (300, 4700)])
def test_a_worker_keeps_its_place_in_the_interval(late_ms, wanted_ms):
    slot_ms = heartbeats.until_slot_ms("w", every_ms=5000, now_ms=0)
    assert heartbeats.until_slot_ms("w", every_ms=5000, now_ms=slot_ms + late_ms) == wanted_ms


def test_few_heartbeats_of_a_large_fleet_share_a_slot():
    pauses_ms = Counter(
        heartbeats.until_slot_ms(f"w{number}", every_ms=10_000, now_ms=1234, workers=5000)
        for number in range(5000)
    )
    del pauses_ms[10_000]  # Their slot is too near, so they keep the time at which they arrived.
    assert max(pauses_ms.values()) < 20
