"""The functions and call graphs of W1 to W3. Every system runs this same code."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any, NamedTuple

import numpy as np

FLOATS_PER_MIB = 131_072
HOPS, SHARERS, REDUCERS = 10, 100, 20
Sizes = Mapping[str, Any]


def make(seed: int, mib: float) -> Any:
    return np.arange(int(mib * FLOATS_PER_MIB), dtype="f8") + seed


def bump(array: Any) -> Any:
    return array + 1


def head(array: Any, offset: int = 0) -> float:
    return float(array[0]) + offset


def heads(*arrays: Any) -> float:
    return sum(float(array[0]) for array in arrays)


FUNCTIONS = (make, bump, head, heads)


class System(NamedTuple):
    """`call` adds a call and returns its future; `share` stores an argument of many calls."""

    call: Callable[..., Any]
    share: Callable[[Any], Any]


Graph = tuple[list[Any], list[float]]  # the futures to wait for, and their correct results
Workload = Callable[[System, Sizes], Graph]


def warm_up(system: System, _sizes: Sizes) -> Graph:
    futures = [system.call(head, system.call(make, n, 0.1)) for n in range(20)]
    return futures, list(range(20))


def chain(system: System, sizes: Sizes) -> Graph:
    value = system.call(make, 0, sizes["mib"])
    for _ in range(HOPS):
        value = system.call(bump, value)
    return [system.call(head, value)], [HOPS]


def broadcast(system: System, sizes: Sizes) -> Graph:
    array = make(1000, sizes["mib"])
    shared = system.share(array) if sizes.get("put", True) else array
    futures = [system.call(head, shared, n) for n in range(SHARERS)]
    return futures, [1000 + n for n in range(SHARERS)]


def fan_in(system: System, sizes: Sizes) -> Graph:
    count = sizes["mib"]  # one MiB each
    parts = [system.call(make, n, 1) for n in range(count)]
    futures = [system.call(heads, *parts[n::REDUCERS]) for n in range(REDUCERS)]
    return futures, [sum(range(n, count, REDUCERS)) for n in range(REDUCERS)]


WORKLOADS: Mapping[str, Workload] = {"W1": chain, "W2": broadcast, "W3": fan_in}


def seconds(run: Callable[[Workload, Sizes], Graph], workload: Workload, sizes: Sizes) -> float:
    """Times a workload and checks it. `run` returns the results in place of the futures."""
    time.sleep(sizes.get("rest_s", 0))
    start = time.perf_counter()
    results, correct = run(workload, sizes)
    took_s = time.perf_counter() - start
    assert results == correct, (results, correct)
    return took_s
