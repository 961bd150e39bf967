"""Exponential backoff."""

from titan.common.backoff import Backoff


def test_it_doubles_up_to_the_cap_and_integers_stay_exact():
    delays = [Backoff(10, cap=75).delay(retries) for retries in (0, 1, 2, 3, 10**9)]
    assert delays == [10, 20, 40, 75, 75]
    assert {type(delay) for delay in delays} == {int}
    assert Backoff(3, cap=2**63).delay(60) == 3 << 60
    assert Backoff(0, cap=75).delay(4) == 0


def test_another_factor_does_not_overflow_after_many_retries():
    backoff = Backoff(1.0, cap=3.0, factor=1.5)
    assert [backoff.delay(retries) for retries in (0, 1, 2, 10**9)] == [1.0, 1.5, 2.25, 3.0]


def test_jitter_is_between_half_and_all_of_the_capped_delay():
    assert [Backoff(1, cap=8).jittered(9, draw=draw) for draw in (0, 0.5, 1)] == [4, 6, 8]
