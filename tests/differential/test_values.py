"""Arguments and results arrive as they do in a process pool, whatever their size, or are refused.

The reference is a pickle round trip of all arguments together. Titan's side is the client's encoding and
the function process's decoding, without the cluster between them, which only carries the bytes.
"""

from __future__ import annotations

import dataclasses
import importlib
import pickle
import tempfile
from collections import Counter, OrderedDict, defaultdict
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import numpy as np
import pandas as pd
import pytest
from hypothesis import given
from hypothesis import strategies as st
from hypothesis.extra import numpy as st_np

from titan.exec.functions.codec import CallFailed, Functions, Target
from titan.exec.functions.protocol import CallOrder
from titan.ids import Digest
from titan.limits import (
    CALL_BLOB_BYTES_MIN,
    CALL_VALUE_BYTES_MAX,
)
from titan.sdk import Pipeline, TitanClient, ValueRef, task
from titan.sdk.values import _serialized

RECEIVED: list[Any] = []


def receive(*args):
    RECEIVED[:] = args


def order_of(serializer: str, **fields: Any) -> CallOrder:
    fields = {"module": __name__, "args": b"", "inputs": (), **fields}
    return CallOrder(
        1, 1, 1, "run", "job", name="f", path="", workspace=False, env={},
        serializer=serializer and "pickle", **fields,
    )  # fmt: skip


class Trip:
    """Carries values to a function's process."""

    def __init__(self, serializer: str) -> None:
        self.serializer = serializer
        self.graph = Pipeline("p")
        self.stored: dict[str, bytes] = {}

    def put(self, value: Any) -> ValueRef[Any]:
        content, is_exact = _serialized(value, self.serializer)
        digest = Digest(content.sha256())
        self.stored[digest] = bytes(content)
        return ValueRef(digest, len(content), is_pickled=bool(self.serializer), is_exact=is_exact)

    def arguments(self, args: Any, function: Any = receive) -> list[Any]:
        self.graph.add(task(serializer=self.serializer)(function), args, {})
        call = self.graph.specs()[-1].call
        contents = {**self.stored, **self.graph.blobs()}
        with tempfile.TemporaryDirectory() as folder:
            for blob in call.blobs:
                Path(folder, blob.digest).write_bytes(contents[blob.digest])
            order = order_of(
                self.serializer,
                module=call.module,
                args=call.args,
                notes=call.notes,
                args_are_blob=call.args_are_blob,
                blobs=tuple(f"{folder}/{blob.digest}" for blob in call.blobs),
            )
            Functions(folder).call(Target(function, "f"), order)
        return list(RECEIVED)

    def result(self, value: Any) -> Any:
        def function():
            return value

        made = Functions("").call(Target(function, "f"), order_of(self.serializer))
        return task(function).typed_result(bytearray(bytes(made.data)), made.notes)


def described(value: Any, seen: dict[int, Any] | None = None) -> Any:
    """Type, content and sharing of a value, in a form that `==` compares."""
    seen = {} if seen is None else seen
    kind = type(value)
    if kind.__hash__ is None:
        if id(value) in seen:
            return "the same as", seen[id(value)][0]
        seen[id(value)] = len(seen), value
    if isinstance(value, dict):
        items = [(described(key, seen), described(one, seen)) for key, one in value.items()]
        return kind, getattr(value, "default_factory", None), items
    if isinstance(value, list | tuple):
        return kind, [described(one, seen) for one in value]
    if isinstance(value, set | frozenset):
        return kind, sorted(repr(described(one)) for one in value)
    if isinstance(value, SimpleNamespace) or dataclasses.is_dataclass(value):
        return kind, described(vars(value), seen)
    if isinstance(value, pd.DataFrame | pd.Series):
        columns = [value] if value.ndim == 1 else [one for _, one in value.items()]
        axes = [*value.axes, *(one for axis in value.axes for one in getattr(axis, "levels", ()))]
        return kind, [(str(one.dtype), repr(one.tolist())) for one in (*columns, *axes)]
    if isinstance(value, np.ndarray):
        content = value.tobytes() if value.size > 100 else repr(value.tolist())
        return kind, value.dtype.name, value.shape, content
    return kind, repr(value), getattr(value, "unit", None)


def expected(value: Any) -> Any:
    return described(pickle.loads(pickle.dumps(value, 5)))


SIZES = [size + off for size in (CALL_BLOB_BYTES_MIN, CALL_VALUE_BYTES_MAX) for off in (-400, 8)]
LEAVES = st.sampled_from([8, *SIZES]).flatmap(
    lambda size: st.sampled_from((np.zeros, bytearray, lambda n: ["x" * n])).map(lambda f: f(size))
)
CONTAINERS = (list, tuple, lambda parts: dict(enumerate(parts)), lambda it: SimpleNamespace(it=it))


@st.composite
def graphs(draw: st.DrawFn) -> list[Any]:
    """Arguments that are picked from a pool in which each container holds earlier members."""
    pool = draw(st.lists(LEAVES, min_size=1, max_size=3))
    members = st.lists(st.integers(0, 7).map(lambda n: pool[-1 - n % len(pool)]), max_size=3)
    for _ in range(draw(st.integers(0, 4))):
        pool.append(draw(st.sampled_from(CONTAINERS))(draw(members)))
    return [pool[-1], *draw(members)]


@pytest.mark.parametrize("serializer", ["pickle", "cloudpickle"])
@given(graphs())
def test_arguments_share_what_they_share_locally(serializer: str, args: list[Any]) -> None:
    assert described(Trip(serializer).arguments(args)) == expected(args)


@pytest.mark.parametrize("serializer", ["", "pickle"])
def test_equal_values_that_were_put_are_two_objects_and_one_blob(serializer: str) -> None:
    trip = Trip(serializer)
    first, second = (trip.put(np.zeros(CALL_VALUE_BYTES_MAX)) for _ in range(2))
    weights, momentum, again = trip.arguments([first, second, first])
    weights += 1
    assert (weights[0], momentum[0], again[0], len(trip.stored)) == (1, 0, 1, 1)


DTYPES = st_np.boolean_dtypes() | st_np.integer_dtypes() | st_np.floating_dtypes()
NUMBERS = st_np.arrays(DTYPES, ()).map(lambda array: array[()])
KEYS = st.text("ab", max_size=2) | st.integers() | st.integers(0, 9).map(np.int16)
COMMON = st.recursive(
    NUMBERS | st_np.arrays(DTYPES, ()) | LEAVES | st.datetimes() | st.sets(KEYS, max_size=3),
    lambda parts: st.one_of(
        parts.map(lambda one: [one, (one,)]),
        st.lists(KEYS, max_size=3).map(Counter),
        st.dictionaries(KEYS, parts, max_size=2).map(OrderedDict),
        st.dictionaries(KEYS, parts, max_size=2).map(lambda items: defaultdict(list, items)),
    ),
    max_leaves=4,
)


class Tags(list): ...


AWKWARD = {
    "masked": np.ma.masked,
    "masked array": np.ma.masked_array([1, 2], [0, 1]),
    "nanoseconds": pd.Timestamp("2020-01-01 10:00:00.123456789", tz="Europe/Berlin"),
    "nanoseconds apart": pd.Timedelta(1),
    "nan": pd.Series(pd.arrays.FloatingArray(np.array([1, 2, 3, np.nan]), np.zeros(4, "?"))),
    "bins": pd.DataFrame({"age": pd.cut(range(9), 3), "n": range(9)}),
    "row": pd.DataFrame({"a": [1]}, index=pd.date_range("2020", periods=1)).iloc[0],
    "levels": pd.concat([pd.Series([1, 2])] * 3, keys=["train", "valid", "test"]),
    "subclass": Tags([1]),
    "object": SimpleNamespace(a=1),
}


@given(COMMON)
def test_common_values_are_never_changed_or_refused(value: Any) -> None:
    args, trip = [value, [value]], Trip("")
    assert described(Trip("").arguments(args)) == expected(args)
    assert described(trip.result(args)) == expected(args)
    assert described(trip.arguments([trip.put(args)])[0]) == expected(args)


def test_awkward_values_are_unchanged_or_refused_with_a_hint() -> None:
    refused: Counter[str] = Counter()
    for name, value in AWKWARD.items():
        sent = [{"part": value}]
        for carry in (Trip("").arguments, Trip("").result):
            try:
                assert described(carry(sent)) == expected(sent), name
            except (TypeError, CallFailed) as error:
                said = " ".join([str(error), *getattr(error, "__notes__", ())])
                assert "['part']" in said, name
                assert "serializer='pickle'" in said, name
                refused[name] += 1
    assert refused == {"subclass": 2, "object": 2}


ECHO = """
from titan.sdk import task

@task(retries=0)
def echo(value):
    return value

@task(retries=0)
def items(value):
    yield value
"""


@pytest.mark.cluster
def test_a_cluster_carries_the_notes(shared: Any, tmp_path: Path, monkeypatch: Any) -> None:
    (tmp_path / "value_echo.py").write_text(ECHO)
    monkeypatch.syspath_prepend(tmp_path)
    module = importlib.import_module("value_echo")
    echo, words = module.echo, Counter("aab")
    value = [words, words, np.float32(0.5)]
    with TitanClient(shared.addresses) as client:
        with Pipeline("p") as graph:
            last = echo(echo.options(isolated=True)(value))
        run = graph.submit(client)
        found = [run.result(last), *client.map(echo, [value])]
        found += client.submit(module.items, value).stream()
        assert run.get_output(last.id) == [{"a": 2, "b": 1}, {"a": 2, "b": 1}, 0.5]
    assert [described(one) for one in found] == [expected(value)] * 3
