"""The parts of a step's identity that depend on the version of Python: bytecode and normalized source.

Other Pythons run this file as a script (`other_pythons.py`), so it imports only the standard library.
It compiles and parses the user's source, and never runs it.
"""

from __future__ import annotations

import ast
import pickle
import sys
import warnings
from collections.abc import Iterator
from types import CodeType
from typing import Any


def lambdas_in(source: bytes) -> dict[int, list[CodeType]]:
    """Return the lambdas of a module by their line, from left to right."""
    with warnings.catch_warnings(action="ignore"):  # The import has already shown them.
        module = compile(source, "", "exec", dont_inherit=True)
    found: dict[int, list[CodeType]] = {}
    for code in sorted(_lambdas_below(module), key=_start):
        found.setdefault(code.co_firstlineno, []).append(code)
    return found


def _lambdas_below(code: CodeType) -> Iterator[CodeType]:
    if code.co_name == "<lambda>":
        yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _lambdas_below(constant)


def _start(code: CodeType) -> tuple[int, int]:
    """Versions place a lambda's instructions differently, but always inside its own text."""
    places = ((line or 0, column or 0) for line, _, column, end in code.co_positions() if end)
    return min(places, default=(0, 0))


def _exported(code: CodeType) -> list[Any]:
    """Only its own version can load a code object. No constant is a list, so a list stands for one."""
    constants = tuple(_exported(one) if type(one) is CodeType else one for one in code.co_consts)
    return [code.co_qualname, code.co_code, constants, code.co_names]


def _answer(question: str, source: bytes) -> object:
    if question == "source":
        return ast.unparse(ast.parse(source))
    return {line: list(map(_exported, codes)) for line, codes in lambdas_in(source).items()}


if __name__ == "__main__":
    pickle.dump(_answer(sys.argv[1], sys.stdin.buffer.read()), sys.stdout.buffer, protocol=5)
