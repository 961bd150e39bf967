"""Which inputs give a step the same key in a later attempt."""

from __future__ import annotations

import random
from dataclasses import dataclass

import pytest

from titan.sdk.task import step_inputs
from titan.sdk.task.context import Identity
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
