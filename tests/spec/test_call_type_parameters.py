"""A script's type variables, generic classes and aliases travel on every supported Python."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

CLASSIC = """
T = TypeVar("T")
Number = TypeVar("Number", int, float)
P, Ts, UserId = ParamSpec("P"), TypeVarTuple("Ts"), NewType("UserId", int)

@dataclass
class Box(Generic[T]):
    item: T

Boxed = TypeVar("Boxed", bound=Box)

def first(items: list[Boxed], make: Callable[P, Number] = int, *rest: *Ts) -> Boxed:
    assert Boxed.__bound__ is Box and Number.__constraints__ == (int, float)
    return Box[int](UserId(items[0].item))
"""
PEP_695 = """
type Pair[T] = tuple[T, T]
type Json = int | list[Json] | dict[str, Json]
type Tree[T: int] = T | list[Tree[T]]
type Unknown = OnlyForTypeCheckers

@dataclass
class Box[T: Box | int]:
    item: T
    extra: Json = 0

    def pair[U](self, other: U) -> Pair[U]:
        return other, other

def first[T: (int, str), U: OnlyForTypeCheckers, **P, *Ts](
    items: list[Box[T]], make: Callable[P, U] = int, unknown: Unknown = None, *rest: *Ts
) -> Box[T]:
    assert T.__constraints__ == (int, str) and Pair.__value__.__origin__ is tuple
    assert Json.__value__.__args__[1].__args__ == (Json,)
    assert Tree.__value__.__parameters__ == Tree.__type_params__
    assert Box.__type_params__[0].__bound__ == Box | int
    return Box[int](items[0].pair(items[0].item)[0])
"""
HEAD = """
import subprocess, sys
from dataclasses import dataclass
from typing import *
from titan.calls.pickles import dump_result, load_result
"""
CALL = """
WORKER = '''
import sys
from titan.calls.pickles import dump_result, load_result
data = sys.stdin.buffer.read()
for _ in range(2):
    function, items = load_result(data)
    result = function(items)
sys.stdout.buffer.write(dump_result((result, function), with_code=True))
'''
sent = dump_result((first, [Box[int](7)]), with_code=True)
result, function = load_result(subprocess.check_output([sys.executable, "-c", WORKER], input=sent))
print(result == Box(7), function([result]) == first([result]))
"""
FORMS = {"classic": CLASSIC} | ({"pep_695": PEP_695} if sys.version_info >= (3, 12) else {})


@pytest.mark.parametrize("form", FORMS)
def test_generic_code_reaches_a_worker_and_returns(tmp_path: Path, form: str) -> None:
    (script := tmp_path / "main.py").write_text(HEAD + FORMS[form] + CALL)
    ended = subprocess.run([sys.executable, script], capture_output=True, text=True, check=False)
    assert ended.stdout == "True True\n", ended.stderr
