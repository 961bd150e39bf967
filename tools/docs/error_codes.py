"""The error reference, generated from the exception classes and the state machine's rejections."""

from __future__ import annotations

import ast
import importlib
from collections.abc import Iterator

from titan.cli import main
from titan.errors import TitanError
from titan.master.http.guard import refused
from titan.wire.distrust import REASONS
from titan.wire.messages import WriteDone
from titan.wire.refusals import refusal
from tools.docs.common import code, descriptions, flat, modules, table


def render() -> Iterator[str]:
    """Yields the tables of exit codes, error codes, rejection reasons and authentication failures."""
    errors = _errors()
    exits = {0, *(kind.exit_code for kind in errors.values())}
    exits |= {value for name, value in vars(main).items() if name.startswith("EXIT_")}
    yield "## Exit codes"
    yield table(
        ("Code", "Meaning"), flat(descriptions("exit-codes", found=map(str, exits))).items()
    )
    for title, entries in descriptions("error-codes", found=errors).items():
        yield f"## {title}"
        rows = (_error(errors[name], about=about) for name, about in entries.items())
        yield table(("Code", "Exception", "HTTP", "Exit", "Meaning"), rows)
    yield "## Rejection reasons"
    for title, entries in descriptions("rejections", found=_rejections()).items():
        yield f"### {title}"
        reasons = ((code(name), _raised_as(name), about) for name, about in sorted(entries.items()))
        yield table(("Reason", "Error code", "Meaning"), reasons)
    yield "## Connection and token failures"
    failures = flat(descriptions("distrust", found=REASONS)).items()
    yield table(
        ("Reason", "Error code", "Meaning"),
        ((code(name), code(REASONS[name].kind.code), about) for name, about in failures),
    )


def _errors() -> dict[str, type[TitanError]]:
    found: dict[str, type[TitanError]] = {}
    for name, _ in modules("titan/**/*.py", containing=r'\n    code\b.* = "'):
        for value in vars(importlib.import_module(name)).values():
            if isinstance(value, type) and issubclass(value, TitanError) and "code" in vars(value):
                found.setdefault(value.code, value)
    return found


def _error(kind: type[TitanError], *, about: str) -> tuple[str, ...]:
    is_served = kind.__module__.startswith(("titan.errors", "titan.master.http"))
    status = str(refused(kind()).status) if is_served else ""
    meaning = f"{about} Retryable." if kind.retryable else about
    return code(kind.code), code(kind.__name__), status, str(kind.exit_code), meaning


def _raised_as(reason: str) -> str:
    error = refusal(WriteDone(index=0, rejected=reason))
    assert error is not None
    return code(error.code)


def _rejections() -> Iterator[str]:
    for name, tree in modules("titan/**/*.py", containing=r"\bRejected\("):
        for node in ast.walk(tree):
            match node:
                case ast.Call(func=ast.Name("Rejected"), args=[reason, *_]):
                    yield from _strings(reason, module=name, tree=tree)


def _strings(node: ast.expr, *, module: str, tree: ast.Module) -> Iterator[str]:
    """Yields the possible values of a literal, a conditional, a constant or a local variable."""
    match node:
        case ast.Constant(str(value)):
            yield value
        case ast.IfExp(body=first, orelse=second):
            for branch in (first, second):
                yield from _strings(branch, module=module, tree=tree)
        case ast.Name(name) if name.isupper():
            yield getattr(importlib.import_module(module), name)
        case ast.Attribute(ast.Name(owner), name) if name.isupper():
            yield getattr(getattr(importlib.import_module(module), owner), name)
        case ast.Name(name):
            for other in ast.walk(tree):
                if isinstance(other, ast.Assign) and ast.unparse(other.targets[0]) == name:
                    yield from _strings(other.value, module=module, tree=tree)
