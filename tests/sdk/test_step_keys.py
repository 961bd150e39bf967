"""Which arguments give a step the same key in a later attempt, and which steps need an explicit one."""

from __future__ import annotations

import asyncio
import datetime
import enum
import functools
import os
import pickle
import threading
import uuid
from collections import OrderedDict
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

import numpy as np
import pytest

from titan.errors import Conflict
from titan.sdk.task import call_order
from titan.sdk.task.context import Identity
from titan.sdk.task.step_keys import Keyed
from titan.sdk.task.steps import Steps


class Client:
    def __init__(self, secret):
        self.secret, self.lock = secret, threading.Lock()

    def charge(self, *_):
        return self.secret


class Account(Client):
    def __titan_key__(self):
        return self.secret


@dataclass
class Charge:
    amount: object


class Refund(Charge):
    pass


class Size(enum.Enum):
    SMALL, LARGE = 1, 2


def attempt():
    return Steps(None, Identity("run", "job", 1, 1, 1))


def key_of(work, *args, **kwargs):
    return attempt().name("step", work, args, kwargs).key


def cycle(value):
    found = [value]
    found.append({"again": found})
    return found


DATA = [
    *(None, False, 0, 0.0, 1j, 2**70, "", "0", b"0", "\udcff", "\udcfe", [], {}, {0}, [0], [[0]]),
    *({"a": 1}, {"a": 2}, {"b": 1}, {1: 1, "a": 1}, {(1, 2): 1}, {(1, 3): 1}, cycle(1), cycle(2)),
    *(Charge(1), Charge(2), Refund(1), Size.SMALL, Size.LARGE, Path("a"), Path("b"), Decimal(1)),
    *(datetime.date(2020, 1, 1), datetime.date(2020, 1, 2), uuid.UUID(int=1), uuid.UUID(int=2)),
    *(np.array([1]), np.array([2]), Charge, Refund, len, sum),
]


@pytest.mark.parametrize("wrap", [lambda x: x, lambda x: [Charge({"rows": (x,)})]])
def test_data_counts_by_its_content(wrap):
    keys = [key_of(print, wrap(value)) for value in DATA]
    assert len(set(keys)) == len(DATA)
    assert [key_of(print, wrap(value)) for value in pickle.loads(pickle.dumps(DATA))] == keys


@pytest.mark.parametrize(
    "make",
    [
        dict,
        OrderedDict,
        lambda pairs: Charge([dict(pairs)]),
        lambda pairs: {(name,): value for name, value in pairs},
        lambda pairs: dict(pairs).items(),
        lambda pairs: cycle(dict(pairs)),
        lambda pairs: [Client(0), {value for _, value in pairs}],
    ],
)
def test_equal_data_is_equal_in_any_order(make):
    pairs = [("a", 0), ("b", 8), ("c", 16)]  # The values collide in a set.
    assert key_of(print, make(pairs)) == key_of(print, make(pairs[::-1]))
    assert key_of(print, make(pairs)) != key_of(print, make(pairs[1:]))


@pytest.mark.parametrize(
    "call",
    [
        lambda x: (Client(x).charge, 17),
        lambda x: (Account(x).charge, 17),
        lambda x: (lambda: x,),
        lambda x: (lambda y=x: y,),
        lambda x: (eval("lambda: now", {"now": x}),),
        lambda x: (eval(f"lambda: '{x}'"),),
        lambda x: (print, Client(x), lambda: x),
        lambda x: (print, Charge(Client(x))),
        lambda x: (Keyed(print, "same"), x),
    ],
)
def test_receivers_closures_globals_code_and_clients_do_not_count(call):
    assert key_of(*call("old")) == key_of(*call("new"))


def test_an_argument_may_say_what_counts_of_it():
    first, same, other = (key_of(print, [Account(name)]) for name in "aab")
    assert first == same != other


def test_the_arguments_of_a_partial_count_as_if_they_were_passed():
    assert key_of(functools.partial(print, 1, end=""), 2) == key_of(print, 1, 2, end="")


def name(steps, *args):
    """Return the step's number, or why it is refused."""
    try:
        return int(steps.name("step", print, args, {}).key.rpartition("-")[2])
    except Conflict as error:
        return error.reason


async def named(steps, *args, delay_s=0.0):
    await asyncio.sleep(delay_s)
    return name(steps, *args)


def in_threads(steps, arguments):
    barrier = threading.Barrier(2)
    with ThreadPoolExecutor(2) as pool:
        return set(pool.map(lambda one: (barrier.wait(), name(steps, one))[1], arguments))


def test_equal_steps_in_concurrent_threads_need_a_key():
    assert in_threads(attempt(), "aa") == {1, "step_needs_key"}
    assert in_threads(attempt(), "ab") == {1}


@pytest.mark.parametrize("delay_s", [0, 0.02])
def test_so_do_those_in_concurrent_tasks_even_if_they_do_not_overlap(delay_s):
    async def main(steps):
        return await asyncio.gather(named(steps), named(steps, delay_s=delay_s))

    assert asyncio.run(main(attempt())) == [1, "step_needs_key"]


def test_tasks_and_threads_that_follow_each_other_count_their_steps():
    async def main():
        return [name(steps), *[await asyncio.create_task(named(steps)) for _ in "ab"], name(steps)]

    steps = attempt()
    numbers = asyncio.run(main())
    for _ in "ab":
        with ThreadPoolExecutor(1) as pool:
            numbers += pool.map(name, [steps, steps])
    assert [*numbers, name(steps)] == list(range(1, 10))


def test_equal_steps_beside_a_checkpoint_need_a_key(tmp_path, monkeypatch):
    monkeypatch.setenv("TITAN_CHECKPOINT_DIR", str(tmp_path))
    steps = attempt()
    assert [name(steps), name(steps)] == [1, 2]
    (tmp_path / "epoch").write_text("1")
    assert [name(steps, "other"), name(steps)] == [1, "step_needs_key"]


def test_processes_count_together_unless_they_are_concurrent(tmp_path, monkeypatch):
    monkeypatch.setenv("TITAN_OUTPUT", str(tmp_path / "output"))
    monkeypatch.setattr(call_order, "task_attempt", int)  # The test has no history.
    monkeypatch.setenv("TITAN_ATTEMPT", "1")
    with monkeypatch.context() as ended:
        ended.setattr(os, "getpid", lambda: 2**22 + 1)  # No process can have that ID.
        assert name(attempt()) == 1
    assert [name(attempt()), name(attempt())] == [2, "step_needs_key"]
