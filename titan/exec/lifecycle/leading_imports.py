"""Finds the imports that a program makes before it does anything else.

Until its first statement that could have an effect, nothing of the program can influence a library or
notice it. Making exactly these imports ahead of time therefore changes nothing, whatever follows.
"""

from __future__ import annotations

import ast
import contextlib
import os
import pickletools
import sys
import warnings
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final, cast

from titan.exec.host.job_paths import open_file
from titan.exec.warden.warm_libraries import PATCHERS
from titan.exec.workspaces.projects import FOLDER, Item
from titan.limits import WARM_PICKLE_BYTES_MAX, WARM_SOURCE_BYTES_MAX

Import = tuple[str, tuple[str, ...]]  # a module, and the names after `from MODULE import`
_ACTIVE: Final = (ast.Call, ast.NamedExpr, ast.comprehension, ast.Starred)
_SUBIMPORT: Final = ("cloudpickle.cloudpickle", "subimport")
_MAKE_FUNCTIONS: Final = (  # Besides that one, a pickled function needs these, which run no user's code.
    ("builtins", "getattr"),
    *(
        ("cloudpickle.cloudpickle", name)
        for name in ("_make_function", "_builtin_type", "_function_setstate", "_make_cell")
    ),
)
_CALLING: Final = ("REDUCE", "NEWOBJ", "NEWOBJ_EX", "BUILD")


def modules_in(pickle: bytes) -> Iterator[str]:
    """Yield what loading a pickle imports before it can call a user's code. This only reads opcodes."""
    pushed: list[object] = [
        None
    ] * 3  # the texts and globals that have just been pushed; None for the rest
    memo: list[object] = []
    has_foreign = False
    with contextlib.suppress(ValueError, IndexError):
        for opcode, argument, _ in pickletools.genops(pickle[:WARM_PICKLE_BYTES_MAX]):
            match opcode.name, *pushed[-3:]:
                case "FRAME", *_:
                    pass
                case "MEMOIZE", *_:
                    memo.append(pushed[-1])
                case "BINGET" | "LONG_BINGET", *_:
                    pushed.append(memo[cast("int", argument)])
                case "STACK_GLOBAL", _, str(module), str(name):
                    pushed[-2:] = [(module, name)]
                    if pushed[-1] not in (_SUBIMPORT, *_MAKE_FUNCTIONS):
                        has_foreign = True
                        yield module
                case "REDUCE", function, str(module), "TUPLE1" if function == _SUBIMPORT:
                    pushed.append(None)
                    yield module
                case name, *_ if name in ("GLOBAL", "BINPERSID") or (
                    has_foreign and name in _CALLING
                ):
                    return
                case name, *_:
                    pushed.append(
                        argument if "UNICODE" in opcode.name else name if name == "TUPLE1" else None
                    )


class _End(Exception):
    """What the program does from here on is unknown."""


class LeadingImports:
    """`items` is the project in `folder`, and `roots` are its folders at the start of `sys.path`."""

    def __init__(self, folder: Path, *, items: Mapping[str, Item], roots: Sequence[str]) -> None:
        self._folder, self._items, self._roots = folder, items, roots
        self._found: dict[Import, None] = {}
        self._bound: dict[str, set[str]] = {}  # the names in each module that has begun to run
        self._bytes_left = WARM_SOURCE_BYTES_MAX

    def of(self, *, file: str = "", modules: Sequence[str] = ()) -> tuple[Import, ...]:
        """Return the imports from outside the project, for a script or else for these modules."""
        unreadable = (OSError, SyntaxError, ValueError, RecursionError, MemoryError)
        with contextlib.suppress(_End, *unreadable):
            if file:
                self._run(os.path.normpath(file), name="__main__", package="")
            for module in () if file else modules:
                self._import(module, ())
        return tuple(self._found)

    def _import(self, module: str, names: tuple[str, ...]) -> None:
        top, *parts = module.split(".")
        if top.startswith("__") and top != "__future__":  # a script
            raise _End
        places = (os.path.normpath(f"{root}/{top}") for root in self._roots)
        if (path := next(filter(self._exists, places), None)) is None:
            self._found[module, names] = None
            return
        if top in sys.stdlib_module_names:  # The interpreter may have loaded its own.
            raise _End
        self._load(path, name := top)
        for part in parts:
            self._load(path := f"{path}/{part}", name := f"{name}.{part}")
        for one in names if f"{path}/__init__.py" in self._items else ():
            if one == "*":
                raise _End
            if one not in self._bound[name] and self._exists(f"{path}/{one}"):
                self._load(f"{path}/{one}", f"{name}.{one}")

    def _exists(self, path: str) -> bool:
        return path in self._items or f"{path}.py" in self._items

    def _load(self, path: str, name: str) -> None:
        if name in self._bound:
            return
        if f"{path}/__init__.py" in self._items:
            self._run(f"{path}/__init__.py", name=name, package=name)
        elif self._items.get(path, FOLDER) == FOLDER:
            self._run(f"{path}.py", name=name, package=name.rpartition(".")[0])
        else:
            raise _End

    def _run(self, file: str, *, name: str, package: str) -> None:
        bound = self._bound[name] = set()
        for statement in self._parse(file).body:
            match statement:
                case _ if getattr(statement, "is_lazy", False) or "__lazy_modules__" in bound:
                    raise _End  # The job may never import it.
                case ast.Import(names=aliases):
                    for one in aliases:
                        self._import(one.name, ())
                        bound.add(one.asname or one.name.partition(".")[0])
                case ast.ImportFrom(module=module, names=aliases, level=level):
                    if level > package.count(".") + bool(package):
                        raise _End
                    above = package.rsplit(".", level - 1)[0] if level else ""
                    names = tuple(one.name for one in aliases)
                    self._import(".".join(filter(None, (above, module))), names)
                    bound.update(one.asname or one.name for one in aliases)
                case ast.FunctionDef(decorator_list=[]) | ast.AsyncFunctionDef(decorator_list=[]):
                    _expect_inert(statement.args, statement.returns)
                    bound.add(statement.name)
                case ast.Assign(targets=[ast.Name(id=target)]) if target != "__path__":
                    _expect_inert(statement.value)
                    bound.add(target)
                case ast.Expr(value=ast.Constant()):
                    pass
                case _:
                    raise _End

    def _parse(self, file: str) -> ast.Module:
        if file not in self._items or self._items[file].size > self._bytes_left:
            raise _End
        with open_file(self._folder / file, top=self._folder) as opened:
            source = opened.read(self._bytes_left)
        self._bytes_left -= len(source)
        if any(name.encode() in source for name in PATCHERS):  # They must precede Titan's client.
            self._found.clear()
            raise _End
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(source)


def _expect_inert(*nodes: ast.AST | None) -> None:
    if any(isinstance(one, _ACTIVE) for node in nodes if node for one in ast.walk(node)):
        raise _End
