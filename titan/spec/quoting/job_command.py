"""Checks and fills in the expressions of a job's `shell`, `argv` and `args`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from titan.spec.model import JobSpec
from titan.spec.operations import ExpressionError
from titan.spec.quoting import template
from titan.spec.quoting.slots import CannotQuote
from titan.spec.templates import BEGIN, Source, split

VARIABLE: Final = "TITAN_VALUE_"


def check(script: str) -> None:
    """Raise `CannotQuote` if no value can stand where the script has an expression."""
    template.of_script(_pieces(script, []))


def filled(
    spec: JobSpec, text_of: Callable[[str], str], *, for_people: bool, splits: bool
) -> dict[str, Any]:
    """The fields that change, with the variables to add in `env`. Raises `ExpressionError`."""
    words = spec.argv + spec.args if spec.argv else (spec.shell,)
    if not any(BEGIN.encode() in word for word in words):
        return {}
    sources: list[str] = []
    pieces = tuple([_pieces(word.decode(errors="surrogateescape"), sources) for word in words])
    try:
        parsed = template.of_arguments(pieces) if spec.argv else template.of_script(pieces[0])
        values = _values(sources, text_of)
        texts, env = parsed.fill(values, prefix=None if for_people else VARIABLE, splits=splits)
    except CannotQuote as why:
        raise ExpressionError(f"command: {BEGIN} {sources[why.number]} }}}}: {why}") from None
    encoded = tuple([text.encode(errors="surrogateescape") for text in texts])
    if not spec.argv:
        return {"shell": encoded[0], "env": env}
    return {"argv": encoded[: len(spec.argv)], "args": encoded[len(spec.argv) :], "env": env}


def _values(sources: list[str], text_of: Callable[[str], str]) -> list[str]:
    known = {source: text_of(source) for source in dict.fromkeys(sources)}
    return [known[source] for source in sources]


def _pieces(text: str, sources: list[str]) -> template.Pieces:
    """The texts between the expressions, which are appended to `sources`."""
    pieces = [""]
    for part in split(text):
        if isinstance(part, Source):
            sources.append(part)
            pieces.append("")
        else:
            pieces[-1] += part
    return tuple(pieces)
