"""D1 to D4: common shapes of programs with futures, for any system. It imports nothing of `bench`."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

ROWS, COLUMNS = 125_000, 5  # A frame has 5 MB.
ARGUMENT_BYTES = 100_000
CHILDREN = 10
_WARM_UP = 4


class System(NamedTuple):
    """`submit` takes the name of a function. Each system supplies its own `parent`: see `sum_below`."""

    submit: Callable[..., Any]
    gather: Callable[[list[Any]], list[Any]]


def load(seed: int) -> Any:
    import numpy as np
    import pandas as pd

    return pd.DataFrame(np.random.default_rng(seed).random((ROWS, COLUMNS)))


def double(frame: Any) -> Any:
    return frame * 2


def length(value: Any) -> int:
    return len(value)


def same(item: int) -> int:
    return item


def sum_below(system: System, first: int) -> int:
    """The body of `parent`, a call that waits for calls."""
    return sum(system.gather([system.submit("same", first + n) for n in range(CHILDREN)]))


def frames(system: System, count: int) -> None:
    submit, seeds = system.submit, range(count, 2 * count)  # The warm-up has other frames.
    ends = [submit("length", submit("double", submit("load", seed))) for seed in seeds]
    assert system.gather(ends) == [ROWS] * count


def arguments(system: System, count: int) -> None:
    calls = [system.submit("length", os.urandom(ARGUMENT_BYTES)) for _ in range(count)]
    assert system.gather(calls) == [ARGUMENT_BYTES] * count


def nested(system: System, count: int) -> None:
    sums = system.gather([system.submit("parent", n) for n in range(count)])
    assert sums == [sum(range(n, n + CHILDREN)) for n in range(count)]


def one_at_a_time(system: System, count: int) -> None:
    for n in range(count):
        assert system.gather([system.submit("same", n)]) == [n]


def in_a_loop(system: System, count: int) -> None:
    assert system.gather([system.submit("same", n) for n in range(count)]) == list(range(count))


SHAPES = {one.__name__: one for one in (frames, arguments, nested, one_at_a_time, in_a_loop)}


def figures(
    system: System, sizes: Mapping[str, Any], *, cpu_s: Callable[[], float]
) -> dict[str, float]:
    """Time the shape that `sizes` names, after a warm-up."""
    shape = SHAPES[sizes["shape"]]
    shape(system, _WARM_UP)
    used_s, start = cpu_s(), time.perf_counter()
    shape(system, sizes["count"])
    return {"took_s": time.perf_counter() - start, "cpu_s": cpu_s() - used_s}
