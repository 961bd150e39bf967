"""Arguments and results arrive as they do in a process pool, whatever their size, or are refused.

The reference is a pickle round trip of all arguments together. Titan's side is the client's encoding and
the function process's decoding, without the cluster between them, which only carries the bytes. A
sample also goes through a cluster. `TITAN_EXAMPLES=N`, as in `make fuzz`, makes all of it longer.
"""

from __future__ import annotations

import dataclasses
import datetime
import enum
import importlib
import json
import operator
import os
import pickle
import random
import subprocess
import sys
import tempfile
import time
import urllib.request
import zoneinfo
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterator, Mapping, Sequence
from fractions import Fraction
from functools import partial
from pathlib import Path
from types import FunctionType, SimpleNamespace
from typing import Any, NamedTuple

import dateutil.tz
import numpy as np
import pandas as pd
import pydantic
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from hypothesis.extra import numpy as st_np
from hypothesis.extra import pandas as st_pd
from msgspec.structs import replace

from tests.sdk.stored_arguments import stored_arguments, stored_value
from titan.calls.exceptions import dump_error, read_error, restore
from titan.calls.values import noted_result
from titan.common import user_log
from titan.exec.functions.codec import CallFailed, Functions, Target
from titan.exec.functions.protocol import CallOrder
from titan.integrations.futures import TitanExecutor
from titan.limits import (
    CALL_BLOB_BYTES_MIN,
    CALL_BLOBS_MAX,
    CALL_MAPPED_BYTES_MIN,
    CALL_VALUE_BYTES_MAX,
    OUTPUT_BYTES_MAX,
    OUTPUT_NOTES_BYTES_MAX,
)
from titan.sdk import OpenRun, Pipeline, TitanClient, ValueRef, task
from titan.sdk.futures import session
from titan.sdk.values import serialized
from titan.spec.call_values import Large
from titan.spec.model import BlobRef, Call

IS_LONG = "TITAN_EXAMPLES" in os.environ
RECEIVED: list[Any] = []


class Tags(list): ...


class Email(str):
    __slots__ = ()


class Folded(dict):
    def __getitem__(self, key: Any) -> Any:
        return super().__getitem__(key.lower() if isinstance(key, str) else key)


class Weights(list):
    def __init__(self, items: list[int], unit: str) -> None:
        super().__init__(items)
        self.unit = unit


class Level(enum.IntEnum):
    LOW = 1


@dataclasses.dataclass
class Point:
    x: float
    tags: list[str]


@dataclasses.dataclass
class Bag(list):
    name: str


@dataclasses.dataclass
class Scored:
    part: Point | Bag
    score: float = dataclasses.field(init=False, default=0.0)


class Mode(enum.Enum):
    FAST = 1


class Word(enum.StrEnum):
    YES = "yes"


class Pair(NamedTuple):
    left: Any
    right: Any = None


@dataclasses.dataclass
class Box:
    content: Any


class Patch(pydantic.BaseModel):
    name: str | None = None
    content: Any = None


def receive(*args):
    RECEIVED[:] = args


def order_of(serializer: str, **fields: Any) -> CallOrder:
    fields = {"module": __name__, "args": b"", "inputs": (), **fields}
    return CallOrder(
        1, 1, 1, "run", "job", name="f", path="", workspace=False, env={},
        serializer=serializer and "pickle", **fields,
    )  # fmt: skip


class Trip:
    """Carries values to a function's process. Without a serializer, they are those of a stored call."""

    def __init__(self, serializer: str) -> None:
        self.serializer = serializer
        self.graph = Pipeline("p")
        self.stored: dict[str, bytes] = {}

    def put(self, value: Any) -> ValueRef[Any] | Large:
        if not self.serializer:
            self.stored[str(len(self.stored))] = stored_value(value)
            return Large(len(self.stored) - 1)
        content, stored = serialized(value, self.serializer)
        self.stored[stored.digest] = bytes(content)
        return stored

    def arguments(self, args: Any, function: Any = receive) -> list[Any]:
        if self.serializer:
            self.graph.add(task(serializer=self.serializer)(function), args, {})
            call = self.graph.specs()[-1].call
        else:
            data, notes = stored_arguments(args)
            blobs = tuple(BlobRef(name, len(blob)) for name, blob in self.stored.items())
            call = Call(module=__name__, name="f", args=data, notes=notes, blobs=blobs)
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

    def result(self, value: Any, hint: Any = None) -> Any:
        def function():
            return value

        function.__annotations__ = {} if hint is None else {"return": hint}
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
    if isinstance(value, list | tuple | deque):
        return kind, getattr(value, "maxlen", None), [described(one, seen) for one in value]
    if isinstance(value, set | frozenset):
        return kind, sorted(repr(described(one)) for one in value)
    if isinstance(value, pydantic.BaseModel):
        return kind, sorted(value.model_fields_set), described(vars(value), seen)
    if isinstance(value, SimpleNamespace) or dataclasses.is_dataclass(value):
        return kind, described(vars(value), seen)
    if isinstance(value, pd.DataFrame | pd.Series):
        columns = [value] if value.ndim == 1 else [one for _, one in value.items()]
        axes = [*value.axes, *(one for axis in value.axes for one in getattr(axis, "levels", ()))]
        axes += [one.dtype.categories for one in columns if one.dtype == "category"]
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


def test_equal_values_that_were_put_are_two_objects_and_one_blob() -> None:
    trip = Trip("pickle")
    first, second = (trip.put(np.zeros(CALL_VALUE_BYTES_MAX)) for _ in range(2))
    weights, momentum, again = trip.arguments([first, second, first])
    weights += 1
    assert (weights[0], momentum[0], again[0], len(trip.stored)) == (1, 0, 1, 1)


DTYPES = st_np.boolean_dtypes() | st_np.integer_dtypes() | st_np.floating_dtypes()
NUMBERS = st_np.arrays(DTYPES, ()).map(lambda array: array[()])
WORDS = st.text("ab", max_size=2)
KEYS = WORDS | st.integers() | st.integers(0, 9).map(np.int16) | WORDS.map(Email)
ENUMS = st.sampled_from((Level.LOW, Word.YES))
ARRAYS = st_np.arrays(DTYPES, st_np.array_shapes(min_dims=0, max_dims=2, min_side=0, max_side=2))


def containers(parts: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    mappings = st.sampled_from((dict, OrderedDict, Folded, partial(defaultdict, list)))
    return st.one_of(
        parts.map(lambda one: [one, (one,)]),
        st.lists(parts, max_size=2).map(Tags),
        st.lists(KEYS, max_size=3).map(Counter),
        st.builds(deque, st.lists(parts, max_size=2), st.sampled_from((None, 3))),
        parts.map(Pair),
        st.dictionaries(ENUMS, parts, max_size=2),
        st.builds(operator.call, mappings, st.dictionaries(KEYS, parts, max_size=2)),
    )


COMMON = st.recursive(
    NUMBERS
    | ARRAYS
    | LEAVES
    | st.datetimes()
    | KEYS
    | st.sets(KEYS, max_size=3)
    | ENUMS
    | ENUMS.map(lambda it: {it})
    | st.fractions()
    | st.integers(-3, 9).map(lambda n: range(1, n, 2)),
    containers,
    max_leaves=4,
)


def outcomes(value: Any) -> list[Any]:
    """As an argument, a result and a stored value: "same", "changed", or the text of the refusal."""
    trip, found = Trip(""), []
    for carry in (trip.arguments, trip.result, lambda it: trip.arguments([trip.put(it)])[0]):
        try:
            found.append("same" if described(carry(value)) == expected(value) else "changed")
        except (TypeError, CallFailed) as error:
            found.append(" ".join([str(error), *getattr(error, "__notes__", ())]))
    return found


@given(COMMON)
def test_common_values_are_never_changed_or_refused(value: Any) -> None:
    assert outcomes([value, [value]]) == ["same"] * 3


TIMES = st.datetimes(datetime.datetime(1900, 1, 1), datetime.datetime(2200, 1, 1))
COLUMNS = {
    "int8": st.integers(-9, 9),
    "float32": st.floats(width=32),
    "bool": st.booleans(),
    "datetime64[ns]": TIMES,
    "object": WORDS | st.none(),
}
NULLABLE = {"int8": "Int8", "float32": "Float32", "bool": "boolean", "object": "string"}
RESHAPES = (
    lambda frame: frame,
    lambda frame: frame.astype(frame.dtypes.map(str).replace(NULLABLE).to_dict()),
    lambda frame: frame.astype("category"),
    lambda frame: frame.astype("category").iloc[:0],
    lambda frame: frame.iloc[::-1, 0],
    lambda frame: frame.set_index(frame.columns[0], append=True, drop=False),
    lambda frame: pd.concat([frame, frame], keys=["train", "test"]),
    lambda frame: pd.concat([frame, frame], keys=["y", "x"], axis=1),
    lambda frame: frame.set_axis(pd.date_range("2020", periods=len(frame), tz="Europe/Berlin")),
    lambda frame: frame.assign(bins=pd.cut(range(len(frame)), [-1, 2, 9])),
)


@st.composite
def tables(draw: st.DrawFn) -> Any:
    """With more rows than the sample that the conversion compares."""
    kinds = draw(st.lists(st.sampled_from(list(COLUMNS)), min_size=1, max_size=2))
    columns = [
        st_pd.column(f"c{n}", COLUMNS[one], dtype=np.dtype(one)) for n, one in enumerate(kinds)
    ]
    index = st_pd.range_indexes(max_size=6) | st_pd.indexes(elements=WORDS, max_size=6)
    return draw(st.sampled_from(RESHAPES))(draw(st_pd.data_frames(columns, index=index)))


def test_tables_are_unchanged_and_seldom_refused() -> None:
    counts: Counter[bool] = Counter()

    @settings(max_examples=settings().max_examples // 2)
    @given(tables())
    def check(table: Any) -> None:
        for outcome in outcomes([table]):
            assert outcome == "same" or "[0]: " in outcome
            counts[outcome == "same"] += 1

    check()
    assert counts[False] <= counts.total() // 10


def test_a_table_without_rows_keeps_its_categories() -> None:
    frame = pd.DataFrame({"k": pd.Categorical(["a", "b"], ordered=True), "n": [1, 2]})
    for table in (frame, frame.k, frame.set_index("k"), frame.astype("category")):
        assert outcomes([table.iloc[:0]]) == ["same"] * 3


def test_a_table_keeps_the_class_of_its_time_zone() -> None:
    for zone in (datetime.UTC, zoneinfo.ZoneInfo("UTC"), dateutil.tz.gettz("Europe/Paris")):
        times = pd.date_range("2020", periods=2, tz=zone)
        (table,) = Trip("").arguments([pd.Series(times, index=times)])
        assert repr(table.dt.tz) == repr(table.index.tz) == repr(zone)


def test_a_record_of_numpy_is_refused() -> None:
    record = np.rec.array([(1, 2.0)], names="a,b")[0]
    assert all("[0]" in one for one in outcomes([record]))  # Each refusal names the part.


class Open(pydantic.BaseModel, extra="allow"):
    name: str = ""


class Nested(pydantic.BaseModel):
    first: str = pydantic.Field(validation_alias=pydantic.AliasPath("names", 0))


class Numbers(pydantic.RootModel[list[int]]): ...


class Anything(pydantic.RootModel[dict[str, Any]]): ...


def test_models_arrive_whatever_their_constructor_takes() -> None:
    extra = Open(name="a", **{"x, y": 1})
    for value in (extra, Open(z=1), Nested(names=["a"]), Numbers([1]), Anything({"a": 1})):
        (arrived,) = Trip("").arguments([value], taking(type(value)))
        for one in (arrived, Trip("").result(value, type(value))):
            assert (one, one.model_fields_set) == (value, value.model_fields_set)


def annotated_containers(pairs: st.SearchStrategy[Any]) -> st.SearchStrategy[Any]:
    """Each is an annotation and a value that it accepts."""
    return st.one_of(
        pairs.map(lambda it: (list[it[0]], [it[1], it[1]])),
        pairs.map(lambda it: (list[it[0]], Tags([it[1]]))),
        pairs.map(lambda it: (Sequence[it[0]], (it[1],))),
        pairs.map(lambda it: (tuple[it[0], int], (it[1], 1))),
        *(
            pairs.map(lambda it, kind=kind, hint=hint: (hint[str, it[0]], kind(a=it[1])))
            for kind in (dict, OrderedDict, Folded)
            for hint in (dict, Mapping)
        ),
    )


ANNOTATED = st.recursive(
    st.one_of(
        st.tuples(st.sampled_from((Any, object)), COMMON),
        st.tuples(st.sampled_from((float, float | None)), st.floats() | st.floats().map(np.float64)),
        st.tuples(st.sampled_from((float, complex)), st.sampled_from((1, 2**60 + 1, 2**70 + 1))),
        st.sampled_from(((str, Word.YES), (int, Level.LOW), (tuple, Pair(1)), (Point, Point(1, [])))),
        st.tuples(st.just(Patch), st.sampled_from((Patch(), Patch(name=None)))),
        st.tuples(st.just(Patch), COMMON.map(lambda it: Patch(content=it))),
        st.tuples(st.just(Box), COMMON.map(Box)),
        st.just((Mode, Mode.FAST)),
        st.tuples(st.sampled_from((str, str | int)), WORDS | WORDS.map(Email)),
        st.tuples(st.just(Email), WORDS.map(Email)),
        st.tuples(st.sampled_from((range, Sequence[int])), st.just(range(3))),
        st.sampled_from(((Fraction, Fraction(1, 3)), (deque[int], deque([1], 2)))),
        st.just((deque[Box], deque([Box(1)]))),
        st.tuples(st.just(Level), st.sampled_from(Level)),
        st.tuples(st.just(np.ndarray), ARRAYS),
        st.tuples(st.just(datetime.datetime), TIMES | TIMES.map(pd.Timestamp)),
        st.tuples(st.sampled_from((dict, dict[str, int], Counter[str])), WORDS.map(Counter)),
        st.tuples(st.just(Point), st.builds(Point, st.floats().map(np.float64), WORDS.map(Tags))),
    ),
    annotated_containers,
    max_leaves=3,
)  # fmt: skip


def taking(hint: Any) -> Any:
    function = FunctionType(receive.__code__, globals())
    function.__annotations__ = {"args": hint}
    return function


@given(ANNOTATED)
def test_an_annotation_that_accepts_a_value_leaves_it_as_it_is(pair: tuple[Any, Any]) -> None:
    (hint, value), trip = pair, Trip("")
    assert described(trip.arguments([value], taking(hint))[0]) == expected(value)
    assert described(trip.arguments([trip.put(value)], taking(hint))[0]) == expected(value)
    assert described(trip.result(value, hint)) == expected(value)


@pytest.mark.parametrize(
    "size", [CALL_BLOB_BYTES_MIN, CALL_VALUE_BYTES_MAX, OUTPUT_BYTES_MAX, CALL_MAPPED_BYTES_MIN]
)
def test_values_are_the_same_on_both_sides_of_a_size_limit(size: int) -> None:
    words = Counter("aab")
    large = "x" * (CALL_VALUE_BYTES_MAX if size == CALL_BLOB_BYTES_MIN else 0)
    for padding in range(size - 48, size + 1, 1 if IS_LONG else 6):
        assert outcomes([[words, "x" * padding], words, large]) == ["same"] * 3, padding
    for padding in (size - 400, size):
        array = np.zeros(padding, "u1")
        assert outcomes([array, [array, words], large]) == ["same"] * 3, padding


@pytest.mark.parametrize("count", [CALL_BLOBS_MAX - 2, CALL_BLOBS_MAX + 2])
@pytest.mark.parametrize("serializer", ["", "pickle"])
def test_arguments_share_objects_however_many_blobs_they_need(serializer: str, count: int) -> None:
    words = Counter("aab")
    args = [[words, "x" * CALL_VALUE_BYTES_MAX + str(n)] for n in range(count)]
    assert described(Trip(serializer).arguments(args)) == expected(args)


def test_values_are_the_same_on_both_sides_of_a_limit_of_notes() -> None:
    size = OUTPUT_NOTES_BYTES_MAX

    def zone_with_a_name_of(count: int) -> datetime.timezone:
        return datetime.timezone(datetime.timedelta(0), random.Random(0).randbytes(count).hex())

    for count in (size // 2, size):  # of bytes that cannot be compressed
        value = [datetime.datetime(2027, 1, 1, tzinfo=zone_with_a_name_of(count)), Counter("a")]
        assert outcomes(value) == ["same"] * 3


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
    "subclass with attributes": Weights([1], unit="kg"),
    "object": SimpleNamespace(a=1),
    "fields and items": Bag("b"),
}
AWKWARD["fields and items"].append(1)


def test_awkward_values_are_unchanged_or_refused_with_a_hint() -> None:
    refused: Counter[str] = Counter()
    for name, value in AWKWARD.items():
        for outcome in outcomes([{"part": value}]):
            if outcome != "same":
                assert "['part']" in outcome, name
                assert "of f cannot" not in outcome or "serializer='pickle'" in outcome, name
                refused[name] += 1
    assert refused == {"subclass with attributes": 3, "object": 3, "fields and items": 3}


@pytest.fixture
def warned(caplog: pytest.LogCaptureFixture) -> pytest.LogCaptureFixture:
    user_log.warn_once.cache_clear()
    return caplog


@pytest.mark.parametrize(
    ("hint", "value", "plain", "warns"),
    [
        (int, Level.LOW, Level.LOW, False),
        (float, np.float32(0.5), np.float32(0.5), False),
        (dict[str, int], defaultdict(lambda: 1, a=2), {"a": 2}, False),
        (dict[str, float], Folded(a=1), Folded(a=1), False),
        (list[float], Tags([1]), Tags([1]), False),
        (list[int], Weights([1], unit="kg"), [1], True),
        (tuple, time.gmtime(0), time.gmtime(0), False),
        (Any, defaultdict(lambda: 1, a=2), {"a": 2}, True),
        (dict[str, Any], {"a": time.gmtime(0)}, {"a": time.gmtime(0)}, False),
        (Any, Box(Pair(1)), {"content": (1, None)}, True),  # released tasks index these
        (list, [Patch()], [{"name": None, "content": None}], True),
        (Box, Box(Mode.FAST), Box(1), True),
    ],
)
def test_a_subclass_is_converted_as_annotated_or_with_a_warning(
    hint: Any, value: Any, plain: Any, warns: bool, warned: pytest.LogCaptureFixture
) -> None:
    assert described(Trip("").arguments([value], taking(hint))[0]) == described(plain)
    assert described(Trip("").result(value, hint)) == described(plain)
    # The caller is warned of the argument and of the result, and the job's log has the latter too.
    assert ["arrives as" in one for one in warned.messages] == [True] * 3 * warns


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (list[int], (1, 2)),
        (set[int], [1, 1]),
        (Mode, 1),
        (list[Mode], [1]),
        (int, Mode.FAST),
        (dict, Box(1)),
        (Box, {"content": 1}),
        (Any, enum.Enum("Unimportable", "A").A),
        (Any, {Mode.FAST, 2}),
    ],
)
def test_what_cannot_arrive_as_it_was_is_named_to_the_caller(
    hint: Any, value: Any, warned: pytest.LogCaptureFixture
) -> None:
    Trip("").result(value, hint)
    assert "the result of" in warned.text


def test_values_with_hidden_parts_keep_them() -> None:
    scored, huge = Scored(Point(1.0, [])), -(10**5000)
    scored.score = 2.0
    assert Trip("").arguments([scored], taking(Scored)) == [scored]
    assert Trip("").arguments([huge]) == [Trip("").result(huge)] == [huge]
    hard = np.ma.masked_array([1, 2], [0, 1], hard_mask=True)
    for serializer in ("", "pickle", "cloudpickle"):
        one, again = Trip(serializer).arguments([hard, hard])
        assert (one.hardmask, one.tolist(), one is again) == (True, [1, None], True)
    assert hard.hardmask


def raised_again(error: Exception) -> Any:
    data = dump_error(error, traceback="", pickles=False, with_code=False)
    return restore(read_error(data), unpickles=False, modules={})


def test_an_exception_keeps_the_types_of_its_parts_or_warns(
    warned: pytest.LogCaptureFixture,
) -> None:
    error = ValueError(Counter("aab"), np.float32(0.5), float("nan"), np.arange(2))
    error.tags, error.when = Tags([1]), pd.Timestamp("2020")
    arrived = raised_again(error)
    assert described([arrived.args, vars(arrived)]) == expected([error.args, vars(error)])
    assert warned.messages == []
    assert raised_again(KeyError(Level.LOW)).args == (1,)
    assert raised_again(ValueError(Point(1.0, []))).args == ("Point(x=1.0, tags=[])",)
    assert ["without the original args" in one for one in warned.messages] == [True] * 2


def test_a_reader_that_lacks_a_class_imports_nothing(
    monkeypatch: pytest.MonkeyPatch, warned: pytest.LogCaptureFixture
) -> None:
    tags, folded = (noted_result([one]) for one in (Tags([1]), Folded(a=1)))
    monkeypatch.delitem(sys.modules, __name__)
    assert described(task(receive).typed_result(tags.data, tags.notes)) == described([[1]])
    assert "Tags arrives as list" in warned.text
    with pytest.raises(TypeError, match=r"\[0\]: Folded would arrive as dict"):
        task(receive).typed_result(folded.data, folded.notes)


ECHO = """
from collections import Counter
from titan.sdk import TitanClient, step, task
from titan.sdk.task.context import identity

def same(value):
    return value

@task(retries=0)
def echo(value):
    return value

@task(retries=0)
def items(value):
    yield value

@task(retries=0)
def nested(value):
    with TitanClient() as client:
        return client.submit(echo, value).result()

@task
def passes_on(value):
    return echo.submit(value)

@task(retries=1, retry_backoff=0.001)
def replayed(value):
    is_first = identity().number == 1
    kept = step("keep", same, value if is_first else None, key="once")
    assert not is_first
    return kept

class Weights(list):
    pass

@task
def count():
    return Counter("aab")

@task(retries=0)
def weigh():
    weights = Weights([1])
    weights.unit = "kg"
    return weights
"""


@pytest.fixture
def module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    (tmp_path / "value_echo.py").write_text(ECHO)
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.chdir(tmp_path)
    yield importlib.import_module("value_echo")
    del sys.modules["value_echo"]


def through_every_way(client: TitanClient, module: Any, value: Any) -> dict[str, Any]:
    echo = module.echo
    with Pipeline("p") as graph:
        last = echo(echo.options(isolated=True)(value))
    run = graph.submit(client)
    with OpenRun("values", client=client) as open_run, TitanExecutor(1, client=client) as executor:
        return {
            "pipeline": run.result(last),
            "job id": run.result(last.id),
            "map": client.map(echo, [value])[0],
            "put": client.submit(echo, client.put(value)).result(),
            "stream": [*client.submit(module.items, value).stream()].pop(),
            "open run": open_run.submit(echo, value).result(),
            "nested": client.submit(module.nested, value).result(),
            "step": client.submit(module.replayed, value).result(),
            "executor": executor.submit(module.same, value).result(),
            "future": echo.submit(echo.submit(value)).result(),
            "map of a future": echo.map(echo.submit([value]))[0].result(),
            "nested future": module.passes_on.submit(value).result(),
        }


@pytest.mark.cluster
@pytest.mark.timeout(7200 if IS_LONG else 300)
def test_a_cluster_keeps_values_through_every_way_to_submit(
    shared: Any, module: Any, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    monkeypatch.setattr("titan.sdk.open_runs.run._calling_module", lambda: "value_echo")
    request.addfinalizer(session.finish)
    words, array = Counter("aab"), np.zeros(CALL_MAPPED_BYTES_MIN, "u1")
    small = [words, words, np.float32(0.5), module.Weights([1])]

    def check(value: Any) -> None:
        found = through_every_way(client, module, value)
        assert [way for way, one in found.items() if described(one) != expected(value)] == []

    with TitanClient(shared.addresses) as client:
        check(small)
        check([small, array, {"again": array}])
        if IS_LONG:
            # Workers lack the classes of this module.
            values = st.recursive(
                NUMBERS | ARRAYS | LEAVES | tables().filter(lambda it: outcomes([it])[0] == "same"),
                lambda parts: st.dictionaries(WORDS, parts).map(OrderedDict),
                max_leaves=4,
            )
            few = settings(
                max_examples=max(3, settings().max_examples // 100),
                suppress_health_check=list(HealthCheck),
            )
            few(given(values.map(lambda one: [one, [one]]))(check))()


@pytest.mark.cluster
@pytest.mark.parametrize("isolated", [False, True])
def test_exceptions_of_any_size_arrive_whole(
    shared: Any, tmp_path: Path, isolated: bool, warned: pytest.LogCaptureFixture
) -> None:
    def fail(error: Exception) -> None:
        raise error

    with (
        TitanClient(shared.addresses) as client,
        TitanExecutor(1, client=client, project=tmp_path, isolated=isolated) as executor,
    ):
        for size in (OUTPUT_BYTES_MAX,) if isolated else (3000, 20_000, 200_000):
            text = random.Random(size).randbytes(size // 2).hex()
            error = subprocess.CalledProcessError(1, text, output=text.encode())
            arrived = executor.submit(fail, error).exception()
            assert (type(arrived), str(arrived), vars(arrived)) == (
                type(error),
                str(error),
                vars(error),
            )
    assert warned.messages == []


@pytest.mark.cluster
def test_no_reader_gets_a_changed_result_without_a_word(
    shared: Any, module: Any, warned: pytest.LogCaptureFixture
) -> None:
    with Pipeline("p") as graph:
        weights, counts = module.weigh(), module.count()
    for node, function in (weights, module.weigh), (counts, module.count):
        node.task = function
    # Saved tasks and stored calls return their results without pickle.
    graph.revise_jobs(
        lambda job: replace(job, call=replace(job.call, serializer="", returns_plain=False))
    )
    with TitanClient(shared.addresses) as client:
        run = graph.submit(client)
        with pytest.raises(TypeError, match="Weights would arrive as list"):
            run.result(weights)
        assert run.result(counts) == run.get_output(counts.id) == {"a": 2, "b": 1}
        assert warned.messages == []
        for read in (run.result, run.get_output, client.jobs.output):
            user_log.warn_once.cache_clear()
            assert read(weights.id) == [1]
        assert ["Weights would arrive as list" in one for one in warned.messages] == [True] * 3
    for node in (weights, counts):
        url = f"http://{shared.masters[0].http}/api/v1/runs/{run}/jobs/{node.id}/output"
        with urllib.request.urlopen(f"{url}?namespace={client.namespace}") as answer:
            assert "plain form" in json.load(answer)["warning"]
        with urllib.request.urlopen(f"{url}/raw?namespace={client.namespace}") as answer:
            assert "plain form" in answer.headers["Titan-Warning"]
