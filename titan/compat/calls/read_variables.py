"""The environment variables that the user's source reads."""

from __future__ import annotations

import ast
import functools
import os
import re
from collections.abc import Iterator, Sequence
from typing import Final

from titan.compat.calls.sources import functions_in, on_import, programs

OF_EVERY_JOB: Final = ("HOME", "PATH", "USER", "LOGNAME", "LANG", "TMPDIR", "PWD", "SHELL", "TZ")
_EXPANDED: Final = re.compile(r"\$\{?([A-Z][A-Z0-9_]+)")  # by a shell or `os.path.expandvars`
_PREFIX: Final = re.compile(r"[A-Z][A-Z0-9_]+_")
_COMPUTED: Final = re.compile(r"(?:environ(?:\[|\.get\()|getenv\()(?!'\w+'[],)])|environ\.items")
_READER: Final = re.compile(
    r"(?:\w+\.)?(?:_?(?:get_|read_)?env(?:[._]\w+)?|config)"
)  # of a library


def variables_read(tree: ast.Module, *, is_imported: bool, reads: set[str] | None) -> Iterator[str]:
    """Those that a call may read, unless importing the module sets them."""
    nodes = on_import(tree) if is_imported else []
    stored = {one.slice.value for one in nodes if isinstance(one, ast.Subscript)
              and isinstance(one.ctx, ast.Store) and isinstance(one.slice, ast.Constant)}  # fmt: skip
    for one in ast.walk(tree):
        is_function = isinstance(one, ast.FunctionDef | ast.AsyncFunctionDef)
        name = getattr(one, "name", "")
        if is_function and (name != "main" if reads is None else name in reads):
            nodes += ast.walk(one)
    direct = (name for node in nodes for name in _variables_in(node))
    for name in (*direct, *_read_indirectly(tree, nodes)):
        if not (name in OF_EVERY_JOB or name in stored or name.startswith("TITAN_")):
            yield name


def _read_indirectly(tree: ast.Module, nodes: Sequence[ast.AST]) -> list[str]:
    """Those that the code hands to a helper, or names by a prefix or a settings class."""
    names, prefixes = set[str](), set[str]()
    own = _helpers_in(tree).intersection(getattr(one, "name", "") for one in nodes)
    helpers = functools.cache(lambda: own.union(*map(_helpers_in, programs().values())))
    for node in nodes:
        match node:
            case ast.Call(func=function, args=[ast.Constant(value=str(name)), *_]):
                may_be = name in os.environ or (name.isupper() and name.isidentifier())
                called = ast.unparse(function) if may_be else ""
                if may_be and (_READER.fullmatch(called) or called.rpartition(".")[2] in helpers()):
                    names.add(name)
            case ast.Constant(value=str(text)) if own and _PREFIX.fullmatch(text):
                prefixes.add(text)
    used = {one.id for one in nodes if isinstance(one, ast.Name)}
    for kind in (one for one in tree.body if isinstance(one, ast.ClassDef)):
        is_used = kind.name in used or "BaseSettings" in used
        if is_used and any("BaseSettings" in ast.unparse(one) for one in kind.bases):
            prefix = "".join(re.findall(r"env_prefix\W+(\w+)", ast.unparse(kind))[:1])
            fields = (one.target for one in kind.body if isinstance(one, ast.AnnAssign))
            names.update(f"{prefix}{ast.unparse(one)}".upper() for one in fields)
    return sorted(names.union(one for one in os.environ if one.startswith(tuple(prefixes))))


@functools.lru_cache(maxsize=1024)
def _helpers_in(tree: ast.Module) -> frozenset[str]:
    """Its functions that read a variable whose name they compute."""
    return frozenset(
        one.name
        for one in functions_in(tree)
        if any(
            getattr(it, "attr", getattr(it, "id", "")) in ("environ", "getenv")
            for it in ast.walk(one)
        )
        and _COMPUTED.search(ast.unparse(one))
    )


def _variables_in(node: ast.AST) -> list[str]:
    match node:
        case ast.Constant(value=str(text)):
            return _EXPANDED.findall(text)
        case ast.Subscript(value=source, slice=ast.Constant(value=str(name)), ctx=ast.Load()):
            pass
        case ast.Call(func=source, args=[ast.Constant(value=str(name)), *_]):
            pass
        case ast.Compare(left=ast.Constant(value=str(name)), comparators=[source]):
            pass
        case _:
            return []
    return [name] if ast.unparse(source).endswith(("environ", "environ.get", "getenv")) else []
