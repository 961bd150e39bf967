"""Annotations that cannot be evaluated. Before Python 3.14, a future import makes them lazy."""

import subprocess
import sys

SCRIPT = """
import dataclasses, functools, sys, threading, typing
import msgspec
from titan.calls.by_value import dump_function
from titan.calls.parameters import hints_of
from titan.sdk import task
from titan.sdk.graph.cache_key import key_of
from titan.spec.call_annotations import Unknown
if typing.TYPE_CHECKING:
    from decimal import Decimal

UNRELATED = threading.Lock()

@task
def make(count: int, prices: list[Decimal]) -> Node:
    return Node(count)

@dataclasses.dataclass
class Node:
    value: int
    following: Node | None = None

@dataclasses.dataclass
class Price:
    amount: Decimal

class Pair(typing.NamedTuple):
    amount: Decimal

class Row(msgspec.Struct):
    amount: Decimal

class Plain:
    side: int

@functools.cache
def double(amount: Decimal, *, factor: int = 2) -> Decimal:
    return amount * factor

def total(amount: Decimal = 1):
    assert typing.get_type_hints(Plain) == {"side": int}
    assert list(Price.__annotations__) == ["amount"]
    return sum(kind(amount).amount for kind in (Price, Pair, Row)) + Node(double(amount)).value

assert hints_of(make.__wrapped__) == {"count": int, "prices": Unknown, "return": Node}
if sys.version_info >= (3, 12):
    exec("type Money = Decimal | int; type Tree = list[Tree] | int")
    def price(tree: Tree) -> list[Money]: ...
    assert hints_of(price) == {"tree": Tree, "return": Unknown}
assert task(functools.partial(double, 2))() == 4
key = key_of(make.__wrapped__, [Plain(), Price(1)], {}, place=id)
sys.stdout.buffer.write(dump_function(total))
assert key and key == key_of(make.__wrapped__, [Plain(), Price(1)], {}, place=id)
"""
WORKER = """
import sys
from titan.calls.by_value import load_function
print(load_function(sys.stdin.buffer.read())())
"""


def test_tasks_and_their_helpers_may_name_types_that_are_not_defined(tmp_path):
    future = "from __future__ import annotations" if sys.version_info < (3, 14) else ""
    (script := tmp_path / "script.py").write_text(future + SCRIPT)
    sent = subprocess.check_output([sys.executable, script])
    assert subprocess.check_output([sys.executable, "-c", WORKER], input=sent) == b"5\n"
