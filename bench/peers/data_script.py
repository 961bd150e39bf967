"""A script as data people write them, run by `bench/data_scripts.py` on each system."""

import contextlib
import functools
import operator
import sys
from collections import Counter
from dataclasses import dataclass
from datetime import datetime, timedelta
from importlib.metadata import version
from pathlib import Path
from tempfile import TemporaryDirectory
from zoneinfo import ZoneInfo

import attrs
import joblib
import numpy as np
import pandas as pd
import polars as pl
import pydantic
from sklearn.datasets import load_iris
from sklearn.ensemble import RandomForestClassifier

IRIS = load_iris(return_X_y=True)
SALES = {"shop": ["a", "b", "a"], "euros": [1.5, None, 3.0]}
TIMEOUT_S = 300


@dataclass
class Shape:
    name: str


@dataclass
class Circle(Shape):
    radius: int


@attrs.define
class Line:
    count: int


class Order(pydantic.BaseModel):
    count: int


def in_cents(function):
    return functools.wraps(function)(lambda euros: function(euros) * 100)


@in_cents
def price(euros):
    return euros * 1.25


def total(count: int):
    return np.arange(count).sum()


def tomorrow(day: datetime) -> str:
    return (day + timedelta(days=1)).isoformat()


def ordered(order: Order, line: Line, more: Counter) -> Order:
    return Order(count=order.count + line.count + more.total())


def last(shapes: list[Shape]) -> Shape:
    return shapes[-1]


def in_parallel(count: int):
    return joblib.Parallel(n_jobs=2)(joblib.delayed(total)(n) for n in range(count))


def centred(values):
    values -= values.mean()
    return values


def by_pandas(frame):
    return frame.groupby("shop").agg({"euros": "sum", "at": "max"})


def by_polars(frame):
    return frame.group_by("shop").sum().sort("shop")


def fitted(model):
    return model.fit(*IRIS)


def predict_alike(one, other):
    return np.array_equal(one.predict(IRIS[0]), other.predict(IRIS[0]))


def cases():
    """Name → function, fresh arguments, and how results are compared."""
    times = pd.to_datetime(["2027-10-30", None, "2027-11-01"]).tz_localize("Europe/Berlin")
    noon = datetime(2027, 10, 30, 12, tzinfo=ZoneInfo("Europe/Berlin"))
    frame = pd.DataFrame({**SALES, "at": times})
    forest = RandomForestClassifier(10, n_jobs=2, random_state=0)
    return {
        "a number of numpy": (total, [10], operator.eq),
        "a day across summer time": (tomorrow, [noon], operator.eq),
        "a decorated function": (price, [2], operator.eq),
        "pydantic, attrs, Counter": (
            ordered,
            [Order(count=1), Line(2), Counter("aa")],
            operator.eq,
        ),
        "joblib inside of the call": (in_parallel, [4], operator.eq),
        "a subclass of the annotation": (last, [[Circle("c", 2)]], operator.eq),
        "pandas with zones and NaT": (by_pandas, [frame], pd.DataFrame.equals),
        "polars": (by_polars, [pl.DataFrame(SALES)], pl.DataFrame.equals),
        "an array changed in place": (centred, [np.arange(1e6)], np.array_equal),
        "a fitted scikit-learn model": (fitted, [forest], predict_alike),
        "a closure": (lambda: noon.year, [], operator.eq),
    }


@contextlib.contextmanager
def on_titan(serializer):
    from titan.cli.local import LocalCluster
    from titan.sdk import TitanClient, task

    as_task = task(serializer=serializer, retries=0)
    with TemporaryDirectory() as folder:
        cluster = LocalCluster(Path(folder), masters=1, workers=1, slots=1)
        cluster.workers[0] = cluster.workers[0].with_options("--container-engine", "none")
        cluster.start()
        try:
            with TitanClient(cluster.addresses) as client:
                yield lambda work, args: client.submit(as_task(work), *args).result(
                    timeout=TIMEOUT_S
                )
        finally:
            cluster.stop()


@contextlib.contextmanager
def on_dask():
    from distributed import Client

    with Client(n_workers=1, host="127.0.0.1", dashboard_address="127.0.0.1:0") as client:
        yield lambda work, args: client.submit(work, *args).result(timeout=TIMEOUT_S)


@contextlib.contextmanager
def on_ray():
    import ray

    with (
        TemporaryDirectory() as folder,
        ray.init(num_cpus=1, include_dashboard=False, _temp_dir=folder),
    ):
        yield lambda work, args: ray.get(ray.remote(work).remote(*args), timeout=TIMEOUT_S)


def verdict(call, name):
    from titan.errors import UserError
    from titan.spec.call_values import CannotTravel

    work, args, are_equal = cases()[name]
    try:
        there = call(work, args)
    except Exception as error:
        print(f"{name}: {str(error).splitlines()[-1]}", file=sys.stderr)
        is_refusal = type(error) in (UserError, CannotTravel) or "serializer=" in str(error)
        return "refused" if is_refusal else "fails"
    return "equal" if are_equal(there, work(*cases()[name][1])) else "differs"


def main():
    titan = {f"Titan {way}".strip(): on_titan(way) for way in ("", "pickle", "cloudpickle")}
    peers = {f"Dask {version('dask')}": on_dask(), f"Ray {version('ray')}": on_ray()}
    found = {}
    for system, running in (titan | peers).items():
        with running as call:
            found[system] = [verdict(call, name) for name in cases()]
    for row in (
        ["", *found],
        ["---"] * (1 + len(found)),
        *zip(cases(), *found.values(), strict=True),
    ):
        print(f"| {' | '.join(row)} |")
    is_wrong = any({"fails", "differs"} & set(found[system]) for system in titan)
    return is_wrong or "refused" in found["Titan cloudpickle"]


if __name__ == "__main__":
    sys.exit(main())
