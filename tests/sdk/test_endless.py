"""The iterators of `itertools` that a map over a future takes arrive at their position."""

import pickle
from fractions import Fraction
from itertools import count, cycle, islice, repeat

import pytest

from titan.sdk.futures.endless import travelling

MAKERS = {
    "repeat": lambda: repeat([1]),
    "four times": lambda: repeat("a", 4),
    "count": count,
    "tenths": lambda: count(1000, 0.1),
    "fractions": lambda: count(Fraction(1, 3), Fraction(-1, 7)),
    "large": lambda: count(2**70),
    "cycle": lambda: cycle("abc"),
    "cycle without an end": lambda: cycle(count(5)),
    "cycle of a repeat": lambda: cycle(repeat("a", 2)),
    "empty": lambda: cycle([]),
}


@pytest.mark.parametrize("taken", [0, 1, 3, 4, 8])
@pytest.mark.parametrize("kind", MAKERS)
def test_an_iterator_goes_on_where_it_was(kind, taken):
    sent, local = MAKERS[kind](), MAKERS[kind]()
    assert list(islice(sent, taken)) == list(islice(local, taken))
    arrived = pickle.loads(pickle.dumps(travelling(sent)))
    assert list(islice(arrived, 10)) == list(islice(local, 10))
