"""Calls as people write them, which Titan and Ray both run."""

import time


def silent(item):
    return item


def prints(item):
    print("item", item)
    return item


def uses_pandas(item):
    import pandas

    return int(pandas.Series([item, 0]).max())


def returns_100_kb(item):
    return str(item).encode().ljust(100_000)


def one_cpu(item):
    return item


def rates(mapper, sizes):
    """Return the calls per second by function. `mapper` makes a function into one of a range."""
    return {name: _rate(mapper, globals()[name], sizes["seconds"]) for name in sizes["functions"]}


def _rate(mapper, function, seconds):
    """The first round starts the processes, and the later ones grow until one takes long enough."""
    run, items = mapper(function), range(8)
    run(items)
    while True:
        start = time.perf_counter()
        results = run(items)
        rate = len(items) / (time.perf_counter() - start)
        assert results == [function(item) if function is returns_100_kb else item for item in items]
        if len(items) > 32 and len(items) >= rate * seconds:
            return rate
        items = range(items.stop, items.stop + max(33, int(1.3 * rate * seconds)))
