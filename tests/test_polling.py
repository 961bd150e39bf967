"""Waiting by polling."""

import itertools

import pytest

from titan.common.polling import Poll


@pytest.mark.parametrize("timeout_s", [None, 3600])
async def test_it_looks_until_the_condition_holds(timeout_s):
    looks = itertools.count()
    assert await Poll(0, timeout_s=timeout_s).until(lambda: next(looks) == 4)
    assert next(looks) == 5


async def test_a_timeout_of_zero_looks_once_and_never_pauses():
    answers = iter([False, True])
    assert not await Poll(3600, timeout_s=0).until(answers.__next__)
    assert await Poll(3600, timeout_s=0).until(answers.__next__)


async def test_it_gives_up_at_the_deadline():
    poll = Poll(0.001, timeout_s=0.01)
    assert not await poll.until(lambda: False)
    assert not await poll.again()
