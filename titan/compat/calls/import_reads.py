"""The files that a module's import has made its globals of, as far as its source tells.

A worker imports the module with the project as it is submitted. Once such a file has changed, that gives
another value than the caller has, so `changed_globals.py` counts the global as changed. The source is
consulted because the import may precede Titan's, and an audit hook would slow the whole process down.
"""

from __future__ import annotations

import ast
import contextlib
import glob
import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from itertools import chain, islice
from pathlib import Path, PurePath
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple

from titan.compat.calls import import_chance, imports, sources
from titan.compat.calls.summaries import summarized
from titan.limits import IMPORT_FILES_MAX
from titan.sdk.user_code.early_edits import started_s

_READS: Final = re.compile(
    r"open|(?<!th)read(?!y)|load|parse_?file|from_?(?:txt|file|pretrained|json|yaml|toml)|dotenv|run_path",
    re.IGNORECASE,
)
_WRITES: Final = re.compile(r"[wax][bt+]*")
_FILLS: Final = re.compile(r"update|append|extend|add|insert|set|read|load|merge|from_|parse")
_FILE_NAME: Final = re.compile(r"[\w./-]*\w\.[a-z]\w{0,7}")
_START_S: Final = 0.015  # Python takes longer to reach the first import
_TICK_S: Final = 0.01  # by which the time of a file can be early
_PARENTS: Final = 3  # of the module's file, in which relative names are tried
_NAME_CHARS_MAX: Final = 4096
_WILDCARDS_MAX: Final = 2  # more would search whole trees
_DEPTH: Final = 3  # names that are joined to one path
_SETS: Final = frozenset((set, frozenset))
# Whether code may read a file or depend on chance, its names, and the dotted names that it calls.
# A name whose items it puts in order also appears behind a star.
_Outline = tuple[bool, str, tuple[str, ...]]


class Read(NamedTuple):
    """A file, and the module whose import has read it."""

    path: str
    module: str
    was_there: bool
    chance: str = ""  # in place of a file: see `import_chance.py`

    def has_changed(self, *, since: str) -> bool:
        """After that import, or that of the module `since`."""
        try:
            changed_s = os.stat(self.path).st_ctime  # noqa: PTH116 - before every call
        except OSError:
            return self.was_there
        return changed_s >= min(_imported_s(self.module), _imported_s(since))


def _imported_s(name: str) -> float:
    at_s = imports.times_s.get(name)
    return _process_s() if at_s is None else at_s - _TICK_S


def _process_s() -> float:
    return started_s() + _START_S if started_s() else imports.WATCHED_S


class ImportReads:
    """Of the modules of one program."""

    def __init__(self, trees: Mapping[ModuleType, ast.Module]) -> None:
        self._trees = trees
        self._by_name: dict[str, list[tuple[int, ModuleType]]] = {}
        for place, module in enumerate(trees):
            self._by_name.setdefault(module.__name__.rpartition(".")[2], []).append((place, module))
        self._seeded: set[ModuleType] = set()
        self._found: dict[ModuleType, dict[str, set[Read]]] = {}

    def of(self, module: ModuleType) -> dict[str, set[Read]]:
        """By the name of a global."""
        if module in self._found:
            return self._found[module]
        found = self._found[module] = {}
        if (tree := self._trees.get(module)) is None:
            return found
        given: dict[str, set[Read]] = {}
        for other in self.named_by(module):
            given |= self.of(other)
        for place, (aliases, outline) in enumerate(_outlines(tree)):
            for imported, alias in aliases:
                taken = given.keys() if imported == "*" else given.keys() & {imported}
                found |= {alias or name: given[name] for name in taken}
            if outline is not None and self._may_matter(outline, module, {*found, *given}):
                for part in _assignments_in(tree.body[place]):
                    self._follow(part, module, found, given=given)
        return found

    def named_by(self, module: ModuleType) -> list[ModuleType]:
        """Return the other modules that its top-level code names, in the order of their import."""
        used = sources.used_on_import(self._trees[module])
        named = sorted(one for name in used for one in self._by_name.get(name, ()))
        return [other for _, other in named if other is not module]

    def _may_matter(self, first: _Outline, module: ModuleType, known: set[str]) -> bool:
        """Tell, without a syntax tree, whether `_follow` could find anything in a statement."""
        waiting, seen = [(module, first)], set[int]()
        for owner, (is_suspect, words, calls) in waiting:
            names = words.split()
            has_set = not _SETS.isdisjoint(
                type(vars(module).get(one[1:])) for one in names if one[0] == "*"
            )
            if is_suspect or has_set or not known.isdisjoint(names):
                return True
            for call in calls:
                for home, name in self._definitions(_expression(call), owner, seen):
                    waiting += ((home, one) for one in _outlines_of(self._trees[home], name))
        return False

    def _definitions(
        self, called: ast.AST, owner: ModuleType, seen: set[int]
    ) -> Iterator[tuple[ModuleType, str]]:
        """Yield the module and name of the user's function or class that an expression stands for."""
        for value in _values_of(called, owner):
            function: Any = value if issubclass(type(value), type) else sources.plain(value)
            if issubclass(type(function), FunctionType | type) and id(function) not in seen:
                seen.add(id(function))
                if (home := sys.modules.get(function.__module__, sys)) in self._trees:
                    yield home, function.__name__

    def _follow(
        self,
        statement: ast.stmt,
        module: ModuleType,
        found: dict[str, set[Read]],
        *,
        given: Mapping[str, set[Read]],
    ) -> None:
        own = _evaluated(statement)
        code = [(module, own), *self._called_by(own, module)]
        nodes = [one for _, some in code for one in some]
        reads = {it for one in nodes for it in found.get(getattr(one, "id", ""), ())}
        reads.update(it for one in nodes for it in given.get(getattr(one, "attr", ""), ()))
        if any(map(_reads_file, nodes)):
            names = {name for owner, some in code for name in _names_in(some, owner)}
            homes = {owner for owner, _ in code}
            reads.update(
                Read(path, module.__name__, os.path.lexists(path)) for path in _files(names, homes)
            )
        if import_chance.seeds(nodes):
            self._seeded.add(module)
        chances = import_chance.chances(nodes, vars(module), is_seeded=module in self._seeded)
        reads.update(Read("", module.__name__, was_there=False, chance=one) for one in chances)
        for name in _written(statement, module, nodes=own, called=nodes) if reads else ():
            found[name] = found.get(name, set()) | reads

    def _called_by(
        self, nodes: list[ast.AST], module: ModuleType
    ) -> Iterator[tuple[ModuleType, list[ast.AST]]]:
        """The user's functions and classes that these nodes call, also through each other."""
        waiting, seen = [(module, nodes)], set[int]()
        for owner, some in waiting:
            for call in (one for one in some if isinstance(one, ast.Call)):
                for home, name in self._definitions(call.func, owner, seen):
                    for one in self._trees[home].body:
                        if getattr(one, "name", "") == name:
                            waiting.append((home, list(ast.walk(one))))
                            yield waiting[-1]


@summarized
def _outlines(tree: ast.Module) -> list[tuple[list[tuple[str, str | None]], _Outline | None]]:
    """Return, for each top-level statement, the names that it imports and what it evaluates."""
    return [
        ([(alias.name, alias.asname) for alias in statement.names], None)
        if isinstance(statement, ast.ImportFrom)
        else ([], None if sources.is_guard(statement) else _outline(_evaluated(statement)))
        for statement in tree.body
    ]


@summarized
def _outlines_of(tree: ast.Module, name: str) -> list[_Outline]:
    return [_outline(list(ast.walk(one))) for one in tree.body if getattr(one, "name", "") == name]


def _outline(nodes: list[ast.AST]) -> _Outline:
    words = {getattr(one, "id", "") or getattr(one, "attr", "") for one in nodes}
    words.update(f"*{name}" for name in import_chance.ordered_names(nodes))
    called = (ast.unparse(one.func) for one in nodes if isinstance(one, ast.Call))
    calls = {text for text in called if all(map(str.isidentifier, text.split(".")))}
    is_suspect = any(map(_reads_file, nodes)) or import_chance.may_depend(nodes)
    return is_suspect, " ".join(words), tuple(calls)


def _expression(dotted: str) -> ast.expr:
    owner, _, name = dotted.rpartition(".")
    return ast.Attribute(_expression(owner), name) if owner else ast.Name(name)


def _assignments_in(statement: ast.stmt) -> list[ast.stmt]:
    """`a, b = x, y` is two."""
    match statement:
        case ast.Assign([ast.Tuple(names)], ast.Tuple(values)) if len(names) == len(values):
            return [ast.Assign([name], one) for name, one in zip(names, values, strict=True)]
    return [statement]


def _evaluated(node: ast.AST) -> list[ast.AST]:
    """What runs at once: of a function, only the defaults."""
    nodes = [node]
    for one in nodes:
        if isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            nodes.append(one.args)
        else:
            nodes += ast.iter_child_nodes(one)
    return nodes


def _reads_file(node: ast.AST) -> bool:
    if not isinstance(node, ast.Call):
        return False
    name = getattr(node.func, "attr", "") or getattr(node.func, "id", "")
    given = (
        getattr(one, "value", None) for one in (*node.args, *(it.value for it in node.keywords))
    )
    is_written = name == "open" and any(type(it) is str and _WRITES.fullmatch(it) for it in given)
    return _READS.search(name) is not None and not is_written


def _written(
    statement: ast.stmt, module: ModuleType, *, nodes: list[ast.AST], called: list[ast.AST]
) -> Iterator[str]:
    """The globals that the statement may set or change."""
    yield from (name for one in called if isinstance(one, ast.Global) for name in one.names)
    if isinstance(statement, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
        yield statement.name
        return
    for one in nodes:
        if isinstance(one, ast.Name) and one.id in ("globals", "exec"):
            yield from (name for name, it in vars(module).copy().items() if not callable(it))
        elif isinstance(one, ast.Name) and isinstance(one.ctx, ast.Store):
            yield one.id
    yield from filter(None, map(_changed_in_place, called))


def _changed_in_place(node: ast.AST) -> str:
    """`x` for `x[k] = v`, `x.a = v` and `x.update(…)`; "" for other nodes."""
    match node:
        case ast.Call(func=ast.Attribute(attr="shuffle") | ast.Name(id="shuffle"), args=[owner]):
            pass
        case ast.Expr(value=ast.Call(func=ast.Attribute(value=owner, attr=name))):
            if not _FILLS.match(name):
                return ""
        case (
            ast.Attribute(value=owner, ctx=ast.Store())
            | ast.Subscript(value=owner, ctx=ast.Store())
        ):
            pass
        case _:
            return ""
    while isinstance(owner, ast.Attribute | ast.Subscript):
        owner = owner.value
    return getattr(owner, "id", "")


def _values_of(node: ast.AST, module: ModuleType) -> Iterator[object]:
    """What `name` or `module.name` is now. Of `Class.method`, also the class."""
    if isinstance(node, ast.Name) and node.id in vars(module):
        yield vars(module)[node.id]
    elif isinstance(node, ast.Attribute):
        for owner in _values_of(node.value, module):
            if type(owner) is not ModuleType:
                yield owner if issubclass(type(owner), type) else type(owner)
            elif node.attr in vars(owner):
                yield vars(owner)[node.attr]


def _names_in(nodes: Iterable[ast.AST], module: ModuleType) -> Iterator[str]:
    """Patterns for the paths, and the parts of paths, that the code may use."""
    for one in nodes:
        if isinstance(one, ast.JoinedStr):
            parts = (it.value if isinstance(it, ast.Constant) else "*" for it in one.values)
            yield "".join(map(str, parts))
        elif isinstance(one, ast.Constant) and isinstance(text := one.value, str):
            yield from (glob.escape(text), glob.escape(text.strip("/")))
            yield re.sub(r"\{\w*\}|%s|^(?=\.\w+$)", "*", text)
            yield glob.escape(os.environ.get(text, "") if text.isidentifier() else "")
        elif getattr(one, "attr", "") == "argv":
            yield from map(glob.escape, sys.argv[1:])
        else:
            paths = (it for it in _values_of(one, module) if issubclass(type(it), str | PurePath))
            yield from (glob.escape(str(it)) for it in paths if len(str(it)) <= _NAME_CHARS_MAX)


def _files(names: set[str], modules: Iterable[ModuleType]) -> list[str]:
    """The files that some of these names lead to, one after the other."""
    patterns = sorted(one for one in names if one.strip("*./") and one.isprintable())
    exact = [one for one in patterns if "*" not in one]
    patterns = exact + [
        one for one in patterns if 0 < one.count("*") <= _WILDCARDS_MAX and not one.startswith("/*")
    ]
    homes = list(filter(None, map(sources.own_file, modules)))
    folders = [str(Path.cwd()), *(str(one.parent) for one in homes)]
    starts = set(folders)
    # These may be outside the project, where a wildcard would find the files of others.
    above = {str(it) for one in homes for it in one.parents[1:_PARENTS]}
    nearby = [it for one in above for it in _matches(one, exact)]
    files = dict.fromkeys(filter(os.path.isfile, nearby))
    folders += filter(os.path.isdir, nearby)
    for _ in range(_DEPTH):
        found = dict.fromkeys(it for one in set(folders) for it in _matches(one, patterns))
        files.update(dict.fromkeys(filter(os.path.isfile, found)))
        folders = list(filter(os.path.isdir, found))[:IMPORT_FILES_MAX]
        if not files:  # as with `iterdir`
            files = dict.fromkeys(it for one in folders for it in _matches(one, ["*.*"]))
    # Imported source stays as it was anyway.
    loaded = {getattr(sys.modules.get(name), "__file__", None) for name in imports.modules}
    wanted = (one for one in files if one not in loaded and os.path.isfile(one))  # noqa: PTH113
    # An optional file may be made later.
    absent = (Path(home, one) for home in starts for one in exact if _FILE_NAME.fullmatch(one))
    later = (str(one) for one in absent if not os.path.lexists(one) and os.path.isdir(one.parent))  # noqa: PTH112
    return list(islice(chain(wanted, later), IMPORT_FILES_MAX))


def _matches(folder: str, patterns: Iterable[str]) -> Iterator[str]:
    for pattern in patterns:
        with contextlib.suppress(OSError, ValueError):
            found = glob.iglob(os.path.join(glob.escape(folder), pattern))  # noqa: PTH118, PTH207
            yield from map(os.path.normpath, islice(found, IMPORT_FILES_MAX))
