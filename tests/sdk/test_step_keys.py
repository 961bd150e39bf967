"""Which inputs give a step the same key in a later attempt."""

from __future__ import annotations

import random
from dataclasses import dataclass

import pytest

from titan.sdk.task import step_inputs
from titan.sdk.task.context import Identity
from titan.sdk.task.files.places import Move
from titan.sdk.task.steps import Steps, _encoded


class Order:
    def __init__(self, name):
        self.name, self.status = name, "new"

    def charge(self):
        return self.name


@dataclass
class DataOrder(Order):
    name: str
    status: str = "new"


def reserve(order):
    order.status = "reserved"
    return order


def attempt():
    return Steps(None, Identity("run", "job", 1, 1, 1))


def named(work, *args):
    return attempt().name("step", work, args, {})


@pytest.mark.parametrize("kind", [Order, DataOrder])
async def test_an_object_that_a_step_changed_and_returned_keeps_later_keys(kind):
    order = kind("A")
    doing = named(lambda: reserve(order))
    with doing:
        result = doing.work()
    doing.close()
    replayed, _ = await attempt()._loaded(doing, _encoded(result, doing), "")
    assert replayed is not order
    assert replayed.status == "reserved"
    assert named(replayed.charge).key == named(order.charge).key
    replayed.status = "cancelled"
    assert named(replayed.charge).key != named(order.charge).key


def test_a_walk_inspects_a_class_once_for_all_its_objects(monkeypatch):
    classes, inspect = [], step_inputs._descriptors
    monkeypatch.setattr(
        step_inputs, "_descriptors", lambda kind: classes.append(kind) or inspect(kind)
    )
    named(len, [Order(number) for number in range(20)])
    assert classes == [Order]


@pytest.mark.parametrize("view", [dict.keys, dict.values, dict.items])
def test_dictionary_views_are_compared_by_content(view):
    first, same, other = (named(sorted, view({n: n})).key for n in (1, 1, 2))
    assert first == same != other


def run(work, *args):
    doing = named(work, *args)
    with doing:
        work(*args)
    doing.close()
    return doing.key


@pytest.mark.parametrize("make", [int, Order, DataOrder])
def test_an_unchanged_table_is_walked_once(make, monkeypatch):
    order, visits, visit = Order({n: make(n) for n in range(500)}), [], step_inputs._Walk.value
    first = run(order.charge)
    monkeypatch.setattr(
        step_inputs._Walk, "value", lambda *given: visits.append(1) or visit(*given)
    )
    assert run(order.charge) == first
    assert len(visits) < 20
    order.name[250] = make(-1)
    assert run(order.charge) != first


def keys_of_random_changes(seed):
    chance = random.Random(seed)
    rows = [chance.choice([Order, DataOrder])(n) for n in range(6)]
    shop = Order({"rows": rows, "first": rows[0], "again": rows[:4], "numbers": [[0]] * 4})

    def change(shop, row, value):
        values = [
            0,
            0.0,
            False,
            "new",
            {1, 2},
            shop,
            shop.name["rows"][5],
            shop.name["numbers"],
            len,
        ]
        shop.name["rows"][row].status = values[value]

    for _ in range(30):
        arguments = shop, chance.randrange(2), chance.randrange(9)
        yield run(change, *arguments) if chance.random() < 0.5 else change(*arguments)
        yield run(shop.charge)


@pytest.mark.parametrize("seed", range(4))
def test_remembered_tables_give_the_keys_of_a_full_walk(seed, monkeypatch):
    expected = list(keys_of_random_changes(seed))
    monkeypatch.setattr(step_inputs, "_TABLE_ITEMS_MIN", 3)
    assert list(keys_of_random_changes(seed)) == expected


@dataclass(slots=True)
class Slotted:
    name: object


def random_data(chance, depth):
    scalars = [None, 0, False, 0.0, -0.0, 1j, 2**70, "", "0", b"0", "é\ud800", "/job/a", "/jobs"]
    if not depth or chance.random() < 0.2:
        return chance.choice(scalars)
    items = [random_data(chance, depth - 1) for _ in range(chance.randrange(4))]
    record = chance.choice([Order, DataOrder])(0)
    vars(record).clear()
    vars(record).update(zip(chance.sample("abc", 3), items, strict=False))
    mapping = {chance.choice(scalars): item for item in items}
    return chance.choice([items * 2, (*items, 1), mapping, record, Slotted(items)])


def digests_of(table):
    walk = step_inputs._Walk({})
    return walk.value(table), {key: found for key, (_, found) in walk.owners.items()}


@pytest.mark.parametrize("seed", range(10))
def test_columns_give_the_digests_of_a_walk_without_one(seed, monkeypatch):
    monkeypatch.setattr(step_inputs, "to_labels", lambda: Move({"/job": "<folder>"}))
    chance = random.Random(seed)
    table = [random_data(chance, 4) for _ in range(40)]
    with monkeypatch.context() as patch:
        patch.delattr(step_inputs._Walk, "_guarded_parts")
        found = digests_of(table)
    monkeypatch.setattr(step_inputs, "_TABLE_ITEMS_MIN", 1000)
    assert found == digests_of(table)


@pytest.mark.parametrize("depth", range(37, 42))
def test_columns_keep_the_depth_limit(depth, monkeypatch):
    row = 1
    for _ in range(depth):
        row = [row]
    found = digests_of([row] * 40)
    monkeypatch.setattr(step_inputs, "_TABLE_ITEMS_MIN", 1000)
    assert found == digests_of([row] * 40)


def test_a_table_keeps_its_key_if_a_step_has_changed_a_row():
    first, replayed = ([Order(number) for number in range(40)] for _ in range(2))
    run(reserve, first[3])
    assert named(len, first).key == named(len, replayed).key
