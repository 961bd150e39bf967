"""The table of one-line faults, which is read from `faults/*.toml`. CONTRIBUTING.md describes a row."""

from __future__ import annotations

import ast
import tomllib
from pathlib import Path
from typing import Annotated, Final

import msgspec

CHECKOUT: Final = Path(__file__).parents[2]


class Fault(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Replacing `old` with `new` in `file` breaks the `promise`, and each of the `tests` must notice."""

    name: str
    topic: str
    promise: Annotated[str, msgspec.Meta(min_length=1)]
    file: str
    old: str
    new: str
    tests: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    function: str = ""  # This narrows the search if the file has `old` more than once.

    def applied_to(self, source: str) -> str:
        """Return the faulty source. Raises `ValueError` if the row does not fit the source."""
        if "\n" in self.old + self.new or self.old == self.new:
            raise ValueError(f"{self.name} must change exactly one line")
        lines = source.split("\n")
        searched = _lines_of(self.function, source) if self.function else range(len(lines))
        found = [at for at in searched for _ in range(lines[at].count(self.old))]
        if len(found) != 1:
            raise ValueError(f"{self.name}: {self.file} has {self.old!r} {len(found)} times")
        lines[found[0]] = lines[found[0]].replace(self.old, self.new)
        faulty = "\n".join(lines)
        try:
            compile(faulty, self.file, "exec")
        except SyntaxError as error:
            raise ValueError(f"{self.name} causes a syntax error: {error}") from None
        return faulty


def _lines_of(function: str, source: str) -> list[int]:
    return [
        at
        for node in ast.walk(ast.parse(source))
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name == function
        for at in range(node.lineno - 1, node.end_lineno)
    ]


def read_faults() -> list[Fault]:
    return [
        msgspec.convert({**row, "name": name, "topic": path.stem}, Fault)
        for path in sorted(Path(__file__).with_name("faults").glob("*.toml"))
        for name, row in tomllib.loads(path.read_text()).items()
    ]
