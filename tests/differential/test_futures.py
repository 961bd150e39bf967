"""Graphs of `task.submit` and `task.map` give what the same calls give one after the other."""

from __future__ import annotations

import asyncio
import collections
import concurrent.futures
import dataclasses
import functools
import itertools
import json
import os
import random
import subprocess
import sys
import threading
import time
import traceback
import types
import urllib.error
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.cluster.cluster import titan
from titan.errors import Conflict
from titan.integrations.futures import TitanExecutor
from titan.limits import BLOB_CACHED_BYTES_MAX, CALL_INPUTS_BYTES_MAX, OUTPUT_BYTES_MAX
from titan.sdk import TaskFuture, TitanClient, TitanJob, task
from titan.sdk.blobs import Blobs
from titan.sdk.futures import session
from titan.sdk.futures.fixed_code import FixedCode
from titan.sdk.futures.submitting import sent_form
from titan.sdk.graph.node import NotThereYet
from titan.sdk.open_runs import sender
from titan.sdk.runtime import default_client

pytestmark = pytest.mark.cluster

SEEDS = int(os.environ.get("TITAN_FILE_SEEDS", "0"))


@pytest.fixture
def cluster(shared, tmp_path, monkeypatch):
    monkeypatch.setenv("TITAN_MASTERS", shared.addresses[0])
    monkeypatch.setattr("titan.sdk.open_runs.run.CallerProject.layout", lambda *_, **__: None)
    with TitanClient() as client:
        yield client
        session.finish(cancels=True)


def tasks():
    """Local, so that they travel by value."""

    @dataclasses.dataclass
    class Box:
        content: Any

    def number(value):
        if type(value).__name__ == "Box":
            return number(value.content)
        if isinstance(value, dict | list | tuple):
            parts = value.values() if isinstance(value, dict) else value
            return sum(at * number(one) for at, one in enumerate(parts, 1)) % 1009
        return int(np.sum(value)) % 1009

    @task
    def mix(value, salt=0):
        return (number(value) * 31 + salt) % 1009

    @task
    def spread(value, size):
        return [np.full(size, number(value) + at) for at in range(3)]

    @task
    def fail(value, salt):
        raise KeyError(salt)

    return Box, mix, spread, fail


class Failed(Exception):
    """The keys of the `KeyError`s of which a cluster may raise any."""


def program(seed, *, is_local):
    """Each entry is a future, or locally a function that computes its value."""
    box, mix, spread, fail = tasks()
    rng, made, lists = random.Random(seed), [], []

    def later(function, *parts):
        if not is_local:
            return function(*parts)
        failures = {key for one in parts if isinstance(one, Failed) for key in one.args}
        try:
            return Failed(*failures) if failures else function(*parts)
        except KeyError as error:
            return Failed(*error.args)

    def call(which):
        return which if is_local else which.submit

    def each(items, salt):
        return [mix(one, salt=salt) for one in items] if is_local else mix.map(items, salt=salt)

    for step in range(30):
        a, b = (rng.choice(made) if made else step for _ in range(2))
        kind = rng.choice(("mix", "nest", "spread", "index", "map", "pairs")) if lists else "spread"
        if step == 20:
            one = later(call(fail), a, step)
        elif kind == "mix":
            one = later(call(mix), a, step)
        elif kind == "nest":
            one = later(lambda x, y: call(mix)({"k": [box((x, y)), x]}), a, b)
        elif kind == "spread":
            lists.append(one := later(call(spread), a, rng.choice((2, 20_000))))
        elif kind == "index":
            at = rng.randrange(-2, 2)
            one = later(lambda x, at=at: x[at], rng.choice(lists))
        elif kind == "map":
            lists.append(one := later(each, rng.choice(lists), step))
        else:
            lists.append(one := later(lambda x, y, n=step: each([x, y], n), a, b))
        made.append(one)
    return [later(call(mix), one) for one in made]


@pytest.mark.parametrize("seed", range(SEEDS or 1))
def test_random_graphs_give_the_local_values_across_runs(cluster, monkeypatch, seed):
    monkeypatch.setattr(sender, "OPEN_RUN_JOBS_MAX", 16)
    monkeypatch.setattr(sender, "STAGE_JOBS_MAX", 8)
    futures, wanted = program(seed, is_local=False), program(seed, is_local=True)
    for future, value in zip(futures, wanted, strict=True):
        if isinstance(value, Failed):
            assert (type(error := future.exception(60)), error.args) == (KeyError, value.args)
        else:
            assert future.result(60) == value
    assert len({one.run_id for one in futures}) > 1


def test_a_large_result_is_downloaded_only_on_request(cluster, monkeypatch):
    _, mix, spread, _ = tasks()
    fetched, fetch = [], Blobs.fetch_value
    monkeypatch.setattr(Blobs, "fetch_value", lambda *it: (fetched.append(1), fetch(*it))[1])
    first, _, last = parts = spread.submit(1, 50_000)
    assert (mix.submit([first, last]).result(), fetched) == (mix(spread(1, 50_000)[::2]), [])
    assert (last.result()[0], len(parts.result()), fetched) == (3, 3, [1])
    assert type(parts[7].exception()) is IndexError


def test_a_map_downloads_each_medium_result_once_and_keeps_their_order(cluster, monkeypatch):
    _, _, spread, _ = tasks()
    fetched, fetch = [], Blobs.fetch_value
    monkeypatch.setattr(Blobs, "fetch_value", lambda *it: (fetched.append(it[1]), fetch(*it))[1])
    monkeypatch.setattr("titan.sdk.futures.future.SMALL_RESULTS_AT_ONCE", 2)
    sizes = [6000, 1, 6001, 6002, 6003]
    results = spread.map(range(5), sizes).result()
    for result, expected in zip(results, map(spread, range(5), sizes), strict=True):
        assert list(map(list, result)) == list(map(list, expected))
    assert [blob.size <= BLOB_CACHED_BYTES_MAX for blob in fetched] == [True] * 4


def test_a_large_result_comes_from_where_its_call_ran(cluster, monkeypatch):
    _, _, spread, _ = tasks()
    parts = spread.submit(1, 50_000)
    monkeypatch.setenv("TITAN_MASTERS", "127.0.0.1:1")
    default_client.cache_clear()
    try:
        assert parts.result()[2][0] == 3
    finally:
        default_client.cache_clear()


def test_a_decorator_may_supply_an_argument(cluster):
    def query(connection, number):
        return connection, number

    connected = functools.wraps(query)(lambda *args: query("db", *args))
    assert task(connected).submit(1).result() == ("db", 1)


def test_futures_of_the_other_ways_are_arguments_too(cluster):
    _, mix, _, _ = tasks()
    handle = cluster.submit(mix.options(serializer="cloudpickle"), 1)
    with TitanExecutor(client=cluster) as executor:
        other = executor.submit(abs, executor.submit(int, "-2"))
        assert mix.submit([handle, other]).result() == mix([mix(1), 2])


def test_an_exception_is_raised_once_and_output_is_shown(cluster, tmp_path, capsys):
    @task
    def flaky(name):
        with Path(name).open("a") as file:
            file.write("x")
        sys.stdout.write("trying\n")
        raise ConnectionError(name)

    for options, count in (({}, 1), ({"retries": 1, "retry_backoff": "1ms"}, 2)):
        file = tmp_path / str(count)
        with pytest.raises(ConnectionError):
            flaky.options(**options).submit(str(file)).result()
        assert file.read_text() == "x" * count
    said = capsys.readouterr().out.splitlines()
    assert said == ["trying"] * 3


def test_the_traceback_of_a_retried_attempt_shows_its_source(cluster, monkeypatch, capsys):
    def once():
        assert os.environ["TITAN_ATTEMPT_NUMBER"] == "2", "not yet"

    monkeypatch.setattr(sys.modules["__main__"], "once", once, raising=False)
    task(once, retries=1, retry_backoff="1ms").submit().result()
    assert f'File "{__file__}", line {once.__code__.co_firstlineno + 1}' in capsys.readouterr().err


def test_a_parent_can_handle_or_pass_on_an_error_with_an_open_file(cluster):
    @task
    def fetch(has_body):
        body = Path(os.devnull).open("r+b") if has_body else None  # noqa: SIM115
        raise urllib.error.HTTPError("http://a", 404, "Not Found", {}, body)

    parent = task(lambda has_body: fetch.submit(has_body).result())
    for one in parent.map([True, False]):
        error = one.exception(60)
        assert (isinstance(error, urllib.error.HTTPError), error.code) == (True, 404)
        assert "in fetch" in "".join(traceback.format_exception(error))


def test_a_running_call_is_cancelled_with_those_that_take_it(cluster, capsys):
    _, mix, _, _ = tasks()

    @task
    def hang():
        sys.stdout.write("begun\n")
        time.sleep(600)

    waiting = hang.submit()
    after = mix.options(after=[waiting]).submit(1)
    while "begun" not in capsys.readouterr().out:
        assert not concurrent.futures.wait([waiting], 0.05).done
    with pytest.raises(NotThereYet):
        bool(waiting)
    assert (waiting.cancel(), waiting.cancelled()) == (True, True)
    assert after.exception(30) is not None
    assert cluster.jobs.get(waiting.job_id, run=waiting.run_id).state == "CANCELLED"

    async def both():
        return await asyncio.gather(mix.submit(1), mix.map([1, 2]), mix.map([]))

    assert asyncio.run(both()) == [mix(1), [mix(1), mix(2)], []]


def test_a_task_submits_calls_and_may_return_their_futures(cluster):
    @task
    def add(x, y):
        return x + y

    @task
    def fibonacci(n):
        return n if n < 2 else add.submit(fibonacci.submit(n - 1), fibonacci.submit(n - 2))

    future = fibonacci.submit(3)
    assert (isinstance(future, TaskFuture), future.result(60)) == (True, 2)
    session.finish()
    call = next(one.id for one in cluster.jobs.list(future.run_id) if ".add." in one.id)
    code, out, said = asyncio.run(titan("repair", future.run_id, "--job", call))
    assert (code, f"--from {future.job_id}`" in out + said) == (2, True), out + said


def test_a_future_streams_items_before_the_call_ends(cluster, tmp_path):
    @task
    def counting(seen):
        yield (1, "a")
        while not Path(seen).exists():
            time.sleep(0.02)
        yield (2, "b")
        raise KeyError("last")

    items = counting.submit(str(tmp_path / "seen")).stream()
    assert next(items) == (1, "a")
    (tmp_path / "seen").touch()
    assert next(items) == (2, "b")
    with pytest.raises(KeyError):
        next(items)
    numbers = task(lambda n: [*range(n)])

    async def read():
        return [one async for one in numbers.submit(2).stream()]

    assert asyncio.run(read()) == [0, 1]
    assert [*numbers.submit(3).stream(), *task(abs).map(numbers.submit(2)).stream()] == [
        0,
        1,
        2,
        0,
        1,
    ]


SCRIPT = """
from titan.sdk import task
SCALE = 1

@task
def scaled(x):
    return SCALE / x

for SCALE in (2, 4):
    print(scaled.submit(2).result())
scaled.submit(0).result()
"""


def test_a_script_without_a_cluster_gets_one_that_ends_with_it(tmp_path):
    (tmp_path / "go.py").write_text(
        f"import titan.sdk.futures.temporary_cluster as t; t._is_default_up = bool{SCRIPT}"
    )
    (scratch := tmp_path.with_name("t")).mkdir()
    env = {name: one for name, one in os.environ.items() if not name.startswith("TITAN_")}
    done = subprocess.run(
        [sys.executable, "go.py"],
        cwd=tmp_path,
        env=env | {"TMPDIR": str(scratch)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert (done.returncode, done.stdout) == (1, "1.0\n2.0\n"), done.stderr
    assert f'File "{tmp_path}/go.py", line 7, in scaled\n    return SCALE / x' in done.stderr
    assert not list(scratch.iterdir())


def test_a_function_is_pickled_once_only_while_that_changes_nothing():
    scale, seen = 2, []

    def constant(x):
        return x * scale

    def counting():
        nonlocal scale
        scale += 1

    code = FixedCode(constant)
    first = code.now()
    assert first is not constant
    assert code.now() is first
    counting()
    assert code.now() is not first
    for function in (lambda: seen, functools.partial(constant, 1)):
        assert FixedCode(function).now() is function


def test_the_cache_goes_by_function_and_inputs(cluster):
    @task(cache="1d")
    def stamped(x):
        return x, os.urandom(8)

    first = stamped.map([1, 2, 3]).result()
    taking = stamped.submit(stamped.submit(1)).result()
    session.finish()
    again = stamped.map([0, 1, 2, 3]).result()
    assert (again[0][0], again[1:], stamped.submit(x=2).result()) == (0, first, first[1])
    assert stamped.submit(stamped.submit(1)).result() == taking
    assert stamped.submit(stamped.submit(2)).result()[0] == first[1]


def test_the_cache_goes_by_the_part_of_a_future_that_a_call_takes(cluster):
    same, stamped = task(lambda x: x), task(cache="1d")(lambda *x: (x, os.urandom(8)))
    one, two = same.submit([3, 4]), same.submit({"a": 3, "b": 4, "c": 5})
    first, pair = stamped.submit(3).result(), stamped.submit(one[0], one[1]).result()
    assert [stamped.submit(part).result() for part in (one[0], two["a"])] == [first, first]
    assert (pair[0], stamped.submit(two["a"], two["b"]).result()) == ((3, 4), pair)
    assert stamped.submit(two["b"], two["a"]).result()[0] == (4, 3)
    assert stamped.submit([two["c"], 1]).result()[0] == ([5, 1],)
    assert isinstance(stamped.submit(one[2]).exception(), IndexError)


def test_a_saved_task_has_its_result_without_those_of_its_calls(cluster, monkeypatch):
    monkeypatch.setattr("titan.sdk.graph.project_layout.layout_for", lambda *_, **__: None)
    cluster.pipelines.set("sum", task(id="sum")(lambda: (task(abs).submit(-1), 2)))
    assert cluster.pipelines.run("sum").results() == {"sum": (1, 2)}


def test_any_callable_can_be_a_task(cluster):
    @dataclasses.dataclass
    class Scale:
        map: int

        def __call__(self, x):
            return x * self.map

    cached = task(cache="1d")
    powers = [functools.partial(pow, 2), functools.partial(task(retries=1)(pow), 3)]
    for given in (*powers, Scale(2), Scale(3), abs, [5, 2].index, functools.partial(max, 7)):
        assert cached(given).submit(2).result() == given(2)
    assert task(powers[1]).task_options == {"retries": 1}
    assert task(max).submit(1, 2).result() == 2
    assert task(Scale(2)).map(task(range).submit(3)).result() == [0, 2, 4]
    assert task(lambda: [task(Scale(n)).submit(2) for n in (1, 2)]).submit().result() == [2, 4]
    with pytest.raises(TypeError):
        task(Scale(2)).submit()
    assert cluster.submit(task(powers[0]), 2).result() == 4
    assert cluster.submit(task(serializer="cloudpickle")(Scale(2)), 4).result() == 8


def test_a_returned_future_fails_and_is_retried_like_its_result(cluster, tmp_path):
    @task
    def flaky(name):
        with (tmp_path / name).open("a") as calls:
            if calls.write("x") == calls.tell():
                raise ConnectionError(name)
        return [name]

    def returning(name):
        return {"in": flaky.submit(name)[0]}

    retried = task(retries=1, retry_backoff="1ms", retry_on=ConnectionError)(returning)
    futures = retried.submit("a"), task(returning).submit("b")
    assert (futures[0].result(), repr(futures[1].exception())) == (
        {"in": "a"},
        "ConnectionError('b')",
    )
    assert isinstance(task(lambda: flaky.submit("a")[1]).submit().exception(), IndexError)


def test_retry_on_tells_classes_of_the_same_name_apart(cluster):
    class Store:
        class Busy(Exception): ...

    class Busy(Exception): ...

    @task(retries=1, retry_backoff="1ms", retry_on=Busy)
    def fail(kind):
        raise kind

    futures = [fail.submit(kind) for kind in (Busy, Store.Busy)]
    assert [type(one.exception()) for one in futures] == [Busy, Store.Busy]
    assert [cluster.jobs.get(one.job_id, one.run_id).attempts for one in futures] == [2, 1]


def test_a_call_takes_results_that_exceed_one_message(cluster):
    @task
    def piece(at):
        return bytes([at]) * (OUTPUT_BYTES_MAX * 2 if at == 3 else OUTPUT_BYTES_MAX - 100)

    count = 2 * CALL_INPUTS_BYTES_MAX // OUTPUT_BYTES_MAX + 2
    taking = task(lambda pieces: [(one[0], len(one)) for one in pieces])
    assert taking.submit(piece.map(range(count))).result() == taking(map(piece, range(count)))


def test_each_task_has_its_own_concurrency_key():
    @task(concurrency=2)
    def first(): ...

    @task(concurrency=2)
    def second(): ...

    assert len({sent_form(one).task._template.concurrency[0].key for one in (first, second)}) == 2


@pytest.mark.parametrize("looks", [True, False])
def test_a_task_decides_whether_the_failure_of_its_call_fails_the_run(cluster, looks):
    @task
    def invert(x):
        return 1 / x

    @task
    def middle():
        return invert.submit(invert.submit(0)).result()

    @task
    def careful():
        futures = [middle.submit(), invert.map([0, 1, 0])]
        return [type(one.exception()).__name__ for one in futures if looks]

    future = careful.submit()
    session.finish()
    failed = [one for one in cluster.jobs.list(future.run_id) if one.state == "FAILED"]
    if not looks:
        assert isinstance(future.exception(), ZeroDivisionError)
        assert (len(failed), any(one.tolerated for one in failed)) == (5, False)
        return
    assert future.result() == ["ZeroDivisionError"] * 2
    assert (cluster.runs.get(future.run_id).state, len(failed)) == ("COMPLETED", 4)
    with pytest.raises(Conflict) as refused:  # the task's result would still be the one without it
        cluster.jobs.retry(future.run_id, failed[0].id)
    assert refused.value.reason == "not_ready"


async def test_a_script_that_is_a_job_fails_with_an_error_that_it_has_not_read(shared):
    async def state(ending):
        script = f"from titan.sdk import task\ntask(lambda: 1 / 0).submit(){ending}"
        run = await shared.client.runs.submit_job(
            TitanJob("script", script_content=script, retries=0)
        )
        return await run.wait()

    assert [await state(""), await state(".exception()")] == ["FAILED", "COMPLETED"]


def test_a_future_is_never_taken_for_its_value(cluster):
    _, mix, spread, _ = tasks()
    for future in (spread.submit(1, 1), spread.submit(1, 1)[0], mix.map([1])):
        for use in (
            "{}.csv".format,
            bool,
            lambda it: it == 3,
            lambda it: 3 in it,
        ):
            with pytest.raises(NotThereYet, match="not a value"):
                use(future)
        assert f"{future!r}".startswith("<future")
    with pytest.raises(TypeError):
        list(mix.submit(1))


def test_a_task_may_cancel_a_call_and_complete(cluster):
    @task
    def hang(_=None):
        time.sleep(600)

    @task
    def impatient():
        first = hang.submit()
        assert hang.submit(first).run_id
        return first.cancel()

    future = impatient.submit()
    assert future.result(60) is True
    session.finish()
    assert cluster.runs.get(future.run_id).state == "COMPLETED"


def test_each_item_of_a_map_over_a_future_has_its_own_outcome(cluster):
    @task
    def invert(x):
        return 1 / x

    @task
    def outcomes():
        mapped = invert.map(task(lambda: [1, 0, 4]).submit())
        early = mapped[-1]
        found = [
            type(one.exception()).__name__ if one.exception() else one.result() for one in mapped
        ]
        return found, early.result(), invert.submit(mapped[2]).result(), type(mapped.exception())

    wanted = ([1, "ZeroDivisionError", 0.25], 0.25, 4, ZeroDivisionError)
    nested = outcomes.submit()
    assert nested.result(60) == wanted
    session.finish()
    assert cluster.runs.get(nested.run_id).state == "COMPLETED"
    assert outcomes() == wanted
    with pytest.raises(ZeroDivisionError):
        invert.submit(invert.map(task(lambda: [0]).submit())).result(60)

    @task
    def chained(items):
        first = invert.map(task(lambda: list(items)).submit())
        last = invert.map(task(lambda x: x - 1).map(first))
        return [type(one.exception()).__name__ if one.exception() else one.result() for one in last]

    wanted = ["ZeroDivisionError", -2, "TypeError"]
    nested = chained.submit([1, 2, ""])
    assert chained([1, 2, ""]) == nested.result(60) == wanted
    assert chained([2]) == [-2]
    with pytest.raises(TypeError, match="not iterable"):
        chained(None)
    assert not session.finish()


CACHED = """
import dataclasses, json, os, sys
from titan.sdk import task
SCALE = int(sys.argv[1])

@dataclasses.dataclass
class Box:
    content: object
    def size(self):
        return SCALE

def scale():
    return SCALE

@task(cache="1d")
def stamp(x, unit="m"):
    return os.urandom(8).hex()

@task(cache="1d")
def scaled():
    return [scale(), os.urandom(8).hex()]

@task
def same(x):
    return x

@task
def nested():
    return [stamp.submit(1), scaled.submit()]

def got(*args, **kwargs):
    return stamp.submit(*args, **kwargs).result()

one, two, items = same.submit(1), same.submit(2), []
print(json.dumps({
    "equal": [got(1), got(x=1), got(1, "m"), got(one), got(one, same.submit("m")),
              stamp.map(same.submit([1])).result()[0], nested.submit().result()[0]],
    "distinct": [got(1), got(1.0), got(True), got(two), got(1, "s"), got([one]), got([two]),
                 got(one, [one]), got(two, [two]), got(1, [two]), got(items, items), got([], []),
                 got(set("abcdefgh")), got(frozenset("abcdefgh")), got({"k": {"x", "y", "z"}})],
    "code": [scaled.submit().result(), nested.submit().result()[1], got(Box(1))],
}))
"""


def test_equal_calls_share_a_cached_result_across_processes(shared, tmp_path):
    def run(scale, seed):
        env = os.environ | {"TITAN_MASTERS": shared.addresses[0], "PYTHONHASHSEED": seed}
        words = [sys.executable, "go.py", scale]
        done = subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        return json.loads(done.stdout)

    (tmp_path / "go.py").write_text(CACHED)
    first = run("1", "1")
    assert first["equal"] == first["equal"][:1] * 7
    assert len(set(first["distinct"])) == len(first["distinct"])
    assert first["code"][0] == first["code"][1]
    assert run("1", "2") == first
    other = run("2", "1")["code"]
    assert (other[0][0], other[1][0], other[2] == first["code"][2]) == (2, 2, False)


WAYS = """
import collections, dataclasses, json, os, sys
import numpy as np
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient, pipeline, task
import shop
UNIT = "m"
PLACE = os.environ.get("PLACE", "worker")

@dataclasses.dataclass
class Box:
    mark: str

def mark():
    return os.urandom(8).hex()

@task(cache="1d")
def stamp(x: int, y=2) -> tuple[str, str]:
    return UNIT, mark()

@task(cache="1d", serializer="cloudpickle")
def pickled(x):
    return Box(mark())

@task(cache="1d")
def large(x):
    return np.frombuffer(os.urandom(100_000), "u1").copy()

@task(cache="1d")
def counted(x):
    return collections.Counter({mark(): 1, "pad" * x: 1})

@task(cache="1d")
def placed(x):
    return PLACE

@task(cache="1d")
def kind(x: tuple[int, ...]):
    return type(x).__name__

@task(cache="1d")
def widened(x) -> tuple[int, ...]:
    return [x]

@task
def same(x: int) -> int:
    return x

@task
def nested(x):
    return stamp.submit(x).result()

@task
def nested_by_name(x):
    return nested(x), TitanClient().submit(stamp, x).result()

def graph(f, x, *, is_edge=False):
    with pipeline("graph") as p:
        node = f(same(x) if is_edge else x)
    return p.submit().result(node)

def in_order(f, x, first):
    ways = [lambda: f.submit(x), lambda: client.submit(f, x), lambda: executor.submit(f, x)]
    return [one().result() for one in ways[first:] + ways[:first]] + [graph(f, x)]

if __name__ == "__main__":
    client, executor = TitanClient(), TitanExecutor(cache="1d")
    equal = [in_order(f, at, at) for f in (stamp, shop.stamp, pickled, large) for at in (0, 1)]
    equal[0] += [nested.submit(0).result(), *client.submit(nested_by_name, 0).result()]
    equal[0] += [graph(stamp, 0, is_edge=True), client.submit(stamp, y=2, x=0).result()]
    equal[1] += [stamp.submit(same.submit(1)).result()]
    equal.append([executor.submit(mark).result(), task(cache="1d")(mark).submit().result()])
    kinds = [len({str(getattr(one, "tolist", lambda: one)()) for one in each}) for each in equal]
    own = [
        [type(one).__name__ for x in (1, 50_000) for one in in_order(counted, x, 0)[:2]],
        *(in_order(placed, at, at)[:3] for at in (0, 1)),
        *(in_order(kind, [at], at)[:3] for at in (0, 1)),
        [type(one).__name__ for one in in_order(widened, 1, 1)],
    ]
    UNIT = shop.UNIT = "km"
    own.append([one[0] for f in (stamp, shop.stamp) for one in in_order(f, 7, 1)[1:]])
    print(json.dumps([kinds, own]))
"""
SHOP = """
import os
from titan.sdk import task
UNIT = "m"

@task(cache="1d")
def stamp(x):
    return UNIT, os.urandom(8).hex()
"""


def test_the_ways_to_call_share_a_cached_result_if_it_is_the_same(shared, tmp_path):
    (tmp_path / "go.py").write_text(WAYS)
    (tmp_path / "shop.py").write_text(SHOP)
    env = os.environ | {"TITAN_MASTERS": shared.addresses[0], "PLACE": "caller"}
    words = [sys.executable, "go.py"]
    done = subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr.decode()
    kinds, own = json.loads(done.stdout)
    assert own == [
        ["Counter"] * 4,
        *(["caller", "worker", "worker"], ["worker", "worker", "caller"]),
        *[["list"] * 3] * 2,
        ["list"] * 4,
        ["m", "km", "m", "m", "m", "m"],
    ]
    # A script's function is copied by `submit`, and imported by the other ways, so it may differ.
    assert kinds == [2, 2, 1, 1, 1, 1, 2, 2, 1]


OTHER_CODE = """
import dataclasses, enum, functools, json, sys
from titan.errors import UserError
from titan.integrations.futures import TitanExecutor
from titan.sdk import TitanClient, pipeline, task
LIMIT = 1

class Status(enum.Enum):
    OK = 1

@dataclasses.dataclass
class Point:
    x: int

def in_cents(function):
    return functools.wraps(function)(lambda *args: function(*args) * 100)

def rate():
    return 1

cents = task(in_cents(rate))

@task(cache="1d")
def price(x):
    return x * rate()

@task(cache="1d")
def limit(x):
    return globals().get("LIMIT")

@task(cache="1d")
def made():
    return Point(1), Status.OK

def graph(f):
    with pipeline("graph") as p:
        node = f()
    return p.submit().result(node)

def outcome(way, f):
    try:
        return way(f)
    except UserError:
        return "refused"

if __name__ == "__main__":
    client, executor = TitanClient(), TitanExecutor()
    if sys.argv[1] == "classes":
        found = made.submit().result() == made()
    elif sys.argv[1] == "decorator":
        ways = (graph, lambda f: client.submit(f).result(), lambda f: executor.submit(f).result())
        found = [outcome(way, task(in_cents(rate))) for way in (*ways, lambda f: f.submit().result())]
        found.append(outcome(graph, task(rate, setup=in_cents(rate))))
        found += [way(cents) for way in ways]
    else:
        def rate():
            return 2
        found = [[client.submit(f, 1).result(), f.submit(1).result()] for f in (price, limit)]
        found[1] = found[1][1] == limit.submit(2).result()
    print(json.dumps(found))
"""


@pytest.mark.parametrize(
    ("case", "outputs"),
    [
        ("classes", [True, True]),
        ("decorator", [[100] * 4 + ["refused", 100, 100, 100]]),
        ("guard", [[[1, 2], True]]),
    ],
)
def test_a_name_does_not_stand_for_other_code(shared, tmp_path, case, outputs):
    (tmp_path / "go.py").write_text(OTHER_CODE)
    env = os.environ | {"TITAN_MASTERS": shared.addresses[0]}
    words = [sys.executable, "go.py", case]
    for expected in outputs:
        done = subprocess.run(words, cwd=tmp_path, env=env, capture_output=True, check=False)
        assert done.returncode == 0, done.stderr.decode()
        assert json.loads(done.stdout) == expected


def test_the_spellings_of_other_libraries_get_a_hint(cluster):
    _, mix, _, _ = tasks()
    future = mix.submit(1)
    for name in ("remote", "spawn", "delay", "starmap"):
        with pytest.raises(AttributeError, match=r"use \.(submit|map)"):
            getattr(mix, name)
    with pytest.raises(AttributeError, match=r"use \.result"):
        future.get()
    for call in (mix.submit, mix.map):
        for items in ([1], future):
            with pytest.raises(TypeError, match=r"options\(after="):
                call(items, wait_for=[future])
    for args, kwargs in (([[1]], {"value": 1}), ([], {"value": [1], "salt": [2]})):
        with pytest.raises(TypeError, match=r"itertools\.repeat"):
            mix.map(*args, **kwargs)


def test_a_map_shares_what_is_not_iterable(cluster):
    _, mix, _, _ = tasks()
    local = [mix(1, 2), mix(1, 3)]
    salts = task(lambda: [2, 3]).submit()
    assert mix.map(1, [2, 3]).result() == mix.map(1, salts).result() == local
    assert mix.map(salt=[2, 3], value=1).result() == mix.map(salt=salts, value=1).result() == local
    assert mix.map(task(lambda: 1).submit(), [2, 3]).result() == local
    with pytest.raises(TypeError):
        mix.map(1, 2)
    for items in ([1, 2], salts):
        for salt in (itertools.repeat(2), iter([2, 3])):
            with pytest.raises(TypeError, match="'salt'"):
                mix.map(items, salt=salt)


def test_a_map_that_would_never_end_is_refused(cluster):
    pair = task(lambda a, **rest: a)
    with pytest.raises(TypeError, match="never end"):
        pair.map(itertools.repeat([1, 2]), n=[1, 2, 3])


def test_print_describes_a_future(cluster, capsys):
    future = tasks()[1].submit(1)
    future.result()
    print(future)  # noqa: T201
    assert capsys.readouterr().out.endswith(f"{future!r}\n")


def test_a_method_keeps_its_object(cluster):
    class Scaler:
        factor = 3

        @task
        def scale(self, x):
            return self.factor * x

    scale = Scaler().scale
    futures = scale.submit(1), scale.map([1])[0], scale.options(retries=1).submit(1)
    assert [scale(1), *(one.result(60) for one in futures)] == [3] * 4


async def test_the_command_prints_a_pickled_result_without_loading_any_class(cluster):
    plain, other = (task(one).submit() for one in (lambda: {"a": (1, 2.5)}, lambda: range(2)))
    pickled = task(serializer="cloudpickle")(lambda: {"a": (1, 2.5)}).submit()
    await asyncio.gather(plain, other, pickled)
    for one in (plain, pickled):
        code, out, _ = await titan("output", one.run_id, one.job_id)
        assert (code, json.loads(out)) == (0, {"a": [1, 2.5]})
    code, out, _ = await titan("output", other.run_id)
    assert (code, out.count("bytes, pickled")) == (0, 1)
    code, out, _ = await titan("output", other.run_id, other.job_id, "--json")
    assert (code, json.loads(out)["encoding"]) == (0, "base64")  # as released scripts read it


@pytest.mark.parametrize("padding", [0, OUTPUT_BYTES_MAX])
def test_a_change_to_one_result_reaches_no_other_future(cluster, padding):
    @task
    def load(size):
        return [[3], [1], [2], bytes(size)]

    @task
    def returned():
        made = load.submit(padding)
        made.result().clear()
        return made

    whole, each = load.submit(padding), load.map([padding])
    whole.result().reverse()
    whole.result().pop()
    whole[0].result().append(4)
    each.result()[0].clear()
    assert whole.result() is whole.result()
    assert [one.result() for one in whole] == each[0].result() == load(padding)
    assert returned.submit().result() == load(padding)


HELPER = """
import os
class _Unset:
    def __repr__(self):
        return "UNSET"
NOTHING, UNSET = object(), _Unset()
MODE = os.environ.get("HELPER_MODE", "plain")

def kind_of(value):
    return [value is NOTHING, value is UNSET]
"""
WITH_HELPER = """
import json, os, sys
import helper
from helper import NOTHING, UNSET
from titan.errors import UserError
from titan.sdk import task

class Empty:
    pass
FIRST, SECOND, EMPTY = object(), object(), Empty()

@task(cache="1d")
def kinds(value=NOTHING):
    return [*helper.kind_of(value), value is FIRST, value is SECOND, value is EMPTY]

@task(cache="1d")
def same(value):
    return value

@task(cache="1d")
def shared(a, b, c):
    return c is a

@task(cache="1d")
def mode():
    return helper.MODE

def outcome(call, *args):
    try:
        return call.submit(*args).result()
    except UserError:
        return "refused"

if __name__ == "__main__":
    if sys.argv[1] == "markers":
        assert kinds.submit().result() == kinds()
        for one in (NOTHING, UNSET, FIRST, SECOND, EMPTY):
            made = same.submit([one])
            assert made.result()[0] is made[0].result() is one
            assert kinds.submit(one).result() == kinds.submit(made[0]).result() == kinds(one)
        a, b = [], []
        found = [shared.submit(a, b, one).result() for one in (a, b)]
    else:
        found = [outcome(mode), outcome(mode.options(env={"HELPER_MODE": helper.MODE}))]
    print(json.dumps(found))
"""


@pytest.mark.parametrize(
    ("case", "runs"),
    [
        ("markers", [({}, [True, False])] * 2),
        ("variables", [({}, ["plain"] * 2), ({"HELPER_MODE": "loud"}, ["plain", "loud"])]),
    ],
)
def test_a_call_has_the_markers_and_globals_of_its_caller(shared, tmp_path, case, runs):
    (tmp_path / "helper.py").write_text(HELPER)
    (tmp_path / "go.py").write_text(WITH_HELPER)
    for variables, expected in runs:
        env = os.environ | {"TITAN_MASTERS": shared.addresses[0], "PYTHONDONTWRITEBYTECODE": "1"}
        words = [sys.executable, "go.py", case]
        done = subprocess.run(
            words, cwd=tmp_path, env=env | variables, capture_output=True, check=False
        )
        assert done.returncode == 0, done.stderr.decode()
        assert json.loads(done.stdout) == expected


def test_habits_from_other_libraries_work_or_are_named(cluster):
    add = task(lambda a, b: time.sleep(0.1) or a + b)

    async def waited():
        done, _ = await asyncio.wait([add.submit(1, 2), *add.map([1], [3])])
        return sorted(one.result() for one in done)

    assert asyncio.run(waited()) == [3, 4]
    assert add([add.submit(1, 2)], b=add.submit([4], [5])) == [3, 4, 5]
    assert add([0, {"a": add.submit(1, 2)}], []) == [0, {"a": 3}]
    for table in pd.DataFrame({"a": [1, 2]}), pd.DataFrame({"a": [[1], "b"]}):
        assert add.submit(*[cluster.put(table)] * 2).result().equals(table + table)
    first = add.submit(1, 2)
    assert task(after=[first])(first.done)()
    assert add.map([[1], [2]], b=[3, 4]).result() == [[1, 3, 4], [2, 3, 4]]
    with pytest.raises(ValueError, match="lengths"):
        add.map([1, 2], iter([3]))
    pair = task(lambda a, other: (a, other))
    assert pair.map([1, 2], other=add.map([1, 2], b=1)).result()[0] == (1, [2, 3])
    later = task(lambda a, late, array: a).map([1, 2], late=add.submit([1], [2]), array=np.ones(2))
    assert later.result() == [1, 2]

    def reusing():
        row = {}
        for row["a"] in (1, 2):
            yield row

    for zeros in [0, 0], add.submit([0], [0]):
        assert task(lambda row, _: row["a"]).map(reusing(), zeros).result() == [1, 2]
    ids = itertools.count()
    assert add.map(later, ids).result() == [1, 3]
    assert add.map(add.submit([1], [2]), ids).result() == [3, 5]
    with pytest.raises(TypeError):
        add.map(add.submit([1], [2]), ids)

    async def iterated(future):
        return [one async for one in future]

    assert asyncio.run(iterated(later)) == [1, 2]

    class Counter:
        @task
        def total(*numbers):
            return len(numbers)

    assert Counter().total(1) == 2


def test_a_direct_call_gets_the_values_that_a_submitted_one_gets(cluster):
    box, pair = tasks()[0], collections.namedtuple("pair", "a b")
    shown, future = (
        task(lambda it: repr(it).removeprefix("tasks.<locals>.")),
        task(lambda: 3).submit(),
    )

    def holders(one):
        return [
            collections.defaultdict(list, a=[one]),
            collections.OrderedDict(a=one),
            collections.deque([one], 2),
            pair(1, one),
            box({one}),
            {one: 1}.keys(),
            [[[[[[one]]]]]],
            [0] * 300 + [one],
            pd.Series([one], dtype=object),
        ]

    wanted = list(map(shown.__wrapped__, holders(3)))
    assert shown.map(holders(future)).result() == list(map(shown, holders(future))) == wanted
    take, pairs = task(next), enumerate([future, future])
    assert (take(pairs), take(pairs)) == ((0, 3), (1, 3))

    @task
    def change(it, same):
        it.count += it.parts[0]
        it.parts.append(4)
        return it.lock, it.parts is same

    mine = types.SimpleNamespace(count=0, parts=[future], lock=threading.Lock())
    assert change(mine, mine.parts) == (mine.lock, True)
    assert (mine.count, mine.parts) == (3, [future, 4])


EDITABLE = """
import sys
from titan.sdk import task
sys.path.append(sys.argv[1])
import prices

@task(cache="1d", env={"PYTHONPATH": sys.argv[1]})
def price():
    return prices.PRICE

print(price.submit().result(), price.options(cache=0).submit().result())
"""


def test_the_next_program_gets_a_library_as_it_is_now(shared, tmp_path):
    for name in ("project", "library"):
        (tmp_path / name).mkdir()
    (tmp_path / "project/go.py").write_text(EDITABLE)
    env = os.environ | {"TITAN_MASTERS": shared.addresses[0]}
    for price in (1, 100):
        (tmp_path / "library/prices.py").write_text(f"PRICE = {price}")
        words = [sys.executable, "go.py", str(tmp_path / "library")]
        done = subprocess.run(
            words, cwd=tmp_path / "project", env=env, capture_output=True, check=False
        )
        assert done.stdout.split() == [b"%d" % price] * 2, done.stderr.decode()
