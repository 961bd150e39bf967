"""The code of an import that gives other values each time, as far as its source tells."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

DRAWN: Final = "random numbers or the order of a set"
UNIQUE: Final = "the time or a random ID"

_DRAWS: Final = re.compile(
    r"rand(?:om|n|int|perm|range|bytes)?|getrandbits|shuffle|choices?|sample|permutation|integers"
    r"|uniform|gauss|(?:standard_)?normal|poisson|binomial|exponential|rvs|train_test_split"
    r"|random_(?:split|sample)|make_(?:classification|regression|blobs|moons)"
)
_SEEDS: Final = re.compile(r"\w*seed\w*|default_rng|RandomState|Random|PRNGKey")
_UNIQUE: Final = re.compile(
    r"uuid[147]|token_(?:hex|bytes|urlsafe)|urandom|(?:utc)?now|generate_key"
)
_KEEP_ORDER: Final = ("list", "tuple", "enumerate", "zip", "join", "fromkeys")


def seeds(nodes: Iterable[ast.AST]) -> bool:
    """Whether they seed a generator."""
    calls = (one for one in nodes if isinstance(one, ast.Call) and (one.args or one.keywords))
    return any(_SEEDS.fullmatch(_called(one)) for one in calls)


def chances(nodes: list[ast.AST], scope: Mapping[str, object], *, is_seeded: bool) -> Iterator[str]:
    """What the statement with these nodes depends on. `scope`: the globals of its module."""
    called = set(map(_called, nodes))
    options = {one.arg for one in nodes if isinstance(one, ast.keyword)}
    is_seeded = is_seeded or not options.isdisjoint(("random_state", "seed", "generator"))
    if not is_seeded and any(map(_DRAWS.fullmatch, called)):
        yield DRAWN
    ordered = (it for one in nodes for it in _ordered_by(one))
    if called.isdisjoint(("sorted", "sort")) and any(_is_set(one, scope) for one in ordered):
        yield DRAWN
    names = {getattr(one, "id", "") for one in nodes}
    is_stamp = "time" in names and ("strftime" in called or {"time", "int"} <= called)
    if is_stamp or any(map(_UNIQUE.fullmatch, called)):
        yield UNIQUE


def may_depend(nodes: list[ast.AST]) -> bool:
    """Tell whether these nodes, together with others, could matter to `seeds` or `chances`."""
    if any(getattr(one, "id", "") == "time" for one in nodes) or seeds(nodes):
        return True
    has_set = any(_is_set(it, {}) for one in nodes for it in _ordered_by(one))
    return has_set or any(
        _DRAWS.fullmatch(it) or _UNIQUE.fullmatch(it) for it in map(_called, nodes)
    )


def ordered_names(nodes: list[ast.AST]) -> set[str]:
    """Return the names that also matter to `chances` if they stand for a set."""
    ordered = (it for one in nodes for it in _ordered_by(one))
    return {it.id for one in ordered for it in ast.walk(one) if isinstance(it, ast.Name)}


def _called(node: ast.AST) -> str:
    function = getattr(node, "func", None)
    return str(getattr(function, "attr", "") or getattr(function, "id", ""))


def _ordered_by(node: ast.AST) -> list[ast.expr]:
    if isinstance(node, ast.ListComp):
        return [one.iter for one in node.generators]
    return node.args if isinstance(node, ast.Call) and _called(node) in _KEEP_ORDER else []


def _is_set(node: ast.AST, scope: Mapping[str, object]) -> bool:
    if isinstance(node, ast.BinOp):
        return _is_set(node.left, scope)
    if isinstance(node, ast.Name):
        return type(scope.get(node.id)) in (set, frozenset)
    return isinstance(node, ast.Set | ast.SetComp) or _called(node) in ("set", "frozenset")
