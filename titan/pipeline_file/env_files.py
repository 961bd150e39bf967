"""`.env` files, for `env_file` and `titan up --env-file`. Messages never show a value."""

from __future__ import annotations

import io
import re
from collections import ChainMap
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final

from dotenv.parser import Binding, parse_stream

from titan.errors import UserError
from titan.files.text_files import read_text
from titan.pipeline_file.interpolation import Expander
from titan.spec.secrets import why_not_name

_LITERAL: Final = "write $$ for a dollar sign, or put the value in single quotes"
# An assignment with its quoted value, whose further lines are no assignments.
_ASSIGNMENT: Final = re.compile(
    r"""^([ \t]*(?:export[ \t]+)?[\w.-]+[ \t]*)[:=]([ \t]*(?:"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*')?)""",
    re.MULTILINE | re.DOTALL,
)


def read_env_file(
    path: Path,
    *,
    around: Mapping[str, str],
    warn: Callable[[str], None],
    earlier: Mapping[str, str] = {},
) -> dict[str, str]:
    """The variables of a file. Raises `UserError` for a line that `dotenv_values` would skip.

    `around` is the environment: it has the value of a bare NAME, and comes before the lines above.
    Those come before `earlier`, the variables of earlier files.
    """
    found: dict[str, str] = {}
    expander = Expander(ChainMap(dict(around), found, dict(earlier)))
    for binding in parse_stream(io.StringIO(_ASSIGNMENT.sub(r"\1=\2", read_text(path)))):
        where = f"{path}, line {_line_of(binding)}"
        if binding.error:
            raise UserError(
                f"{where} cannot be parsed", hint="write NAME=value, and close all quotes"
            )
        if binding.key is not None:
            _check_name(binding.key, where=where)
            if binding.value is not None:
                found[binding.key] = _value(binding, expander, where=where, warn=warn)
            elif binding.key in around:
                found[binding.key] = around[binding.key]
    return found


def _line_of(binding: Binding) -> int:
    """A binding includes the blank lines before it."""
    text = binding.original.string
    return binding.original.line + text.removesuffix(text.lstrip()).count("\n")


def _check_name(name: str, *, where: str) -> None:
    if name.startswith("TITAN_"):
        raise UserError(
            f"{where}: {name} cannot be passed to jobs, because Titan sets their TITAN_* variables",
            hint="remove the line, and export the variable in your shell if the CLI needs it",
        )
    if why_not_name(name):
        raise UserError(
            f"{where}: invalid environment variable name", hint="use letters, digits and _"
        )


def _value(binding: Binding, expander: Expander, *, where: str, warn: Callable[[str], None]) -> str:
    written, value = binding.original.string, binding.value or ""
    quote = written.partition("=")[2].lstrip()[:1]
    if quote == "'":  # Nothing is expanded, but the parser would make one backslash of two.
        return _parsed(written.replace("\\\\", "\\\\" * 2))
    if quote == '"' and "\\$" in written:  # The parser would make `\$` and `\\$` alike.
        escaped = re.sub(r"\\.", lambda found: found[0].replace("\\$", "$$"), written)
        value = _parsed(escaped)
    unset = f"{where} refers to an unset variable, which is left empty; {_LITERAL}"
    try:
        return expander.expand(value, on_unset=lambda: warn(unset))
    except ValueError as why:
        raise UserError(f"{where} {why}", hint=_LITERAL) from None


def _parsed(assignment: str) -> str:
    return next(parse_stream(io.StringIO(assignment))).value or ""
