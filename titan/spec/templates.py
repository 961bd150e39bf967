"""Expressions inside of texts: `${{ outputs.measure.rows }}`.

A text that is one expression from end to end stands for what that comes to, with its type; one with text
around is text. The language is that of `when` (`expressions.py`). Which fields of a job have such texts is
said in `job_texts.py`; `with` of a sub-run had them first, and its texts know no `$${{`. The texts of
`why_not` are the same on every master, whatever its Python.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from titan.limits import OUTPUT_BYTES_MAX
from titan.spec import portable
from titan.spec.expressions import OF_JOBS, Expression, NotAnExpression, parse
from titan.spec.inputs import scalars
from titan.spec.messages import msg
from titan.spec.model import Scalar
from titan.spec.operations import ExpressionError, bounded
from titan.spec.typed_values import settled
from titan.spec.values import text_of

BEGIN: Final = "${{"
ESCAPED: Final = "$${{"  # the text itself
_END: Final = "}}"
_BEGINS: Final = re.compile(r"\$?\$\{\{")


def is_template(value: object) -> bool:
    """Whether the value holds an expression."""
    return isinstance(value, str) and BEGIN in value


@portable.lru_cache(maxsize=1024)
def parts(text: str, names: tuple[str, ...] = OF_JOBS) -> tuple[str | Expression, ...]:
    """A template of `with`, or of a trigger, as texts and expressions, which may ask for `names`. Raises
    `ExpressionError`."""
    first, *rest = text.split(BEGIN)
    found: list[str | Expression] = [first]
    for each in rest:
        inside, end, after = each.partition(_END)
        if not end:
            raise ExpressionError(f"{BEGIN} without {_END}")
        found += [parse(inside.strip(), names), after]
    return tuple([part for part in found if part != ""])


class Source(str):
    """An expression as it is written, between its braces; `whole` is the same with them."""

    whole: str

    @classmethod
    def of(cls, whole: str) -> Source:
        """What stands between the braces."""
        made = cls(whole[len(BEGIN) : -len(_END)].strip())
        made.whole = whole
        return made


def split(text: str) -> list[str | Source]:
    """The texts and expressions of a text that knows `$${{`. Raises `ExpressionError`."""
    found: list[str | Source] = []
    at = 0
    while begin := _BEGINS.search(text, at):
        found.append(text[at : begin.start()])
        at = begin.end()
        if begin[0] == ESCAPED:
            found.append(BEGIN)
            continue
        end = text.find(_END, at)
        if end < 0:
            raise ExpressionError(
                msg("{} without {}; use {} for the literal text", BEGIN, _END, ESCAPED)
            )
        at = end + len(_END)
        found.append(Source.of(text[begin.start() : at]))
    found.append(text[at:])
    return [part for part in found if part or isinstance(part, Source)]


def bare(text: str) -> str:
    """The expression of `when` or `foreach`, without the braces that it needs elsewhere."""
    inside = text.strip()
    if inside.startswith(BEGIN) and inside.endswith(_END) and inside.count(BEGIN) == 1:
        return inside[3:-2].strip()
    return inside


def escaped(text: str) -> str:
    """The text with nothing in it that would be filled in."""
    return text.replace(BEGIN, ESCAPED)


def expressions_in(
    parameters: Mapping[str, Scalar], *, names: tuple[str, ...] = OF_JOBS
) -> Iterator[tuple[str, Expression]]:
    """Every expression, with the name of the value that holds it. Raises `ExpressionError`."""
    for name, value in parameters.items():
        if isinstance(value, str) and is_template(value):
            found = parts(value, names)
            yield from ((name, part) for part in found if isinstance(part, Expression))


def why_not(
    parameters: Mapping[str, Scalar],
    *,
    problem_of: Callable[[Expression], str],
    names: tuple[str, ...] = OF_JOBS,
) -> tuple[str, str]:
    """The name of the first value whose expressions cannot be, and why; "" twice when all can."""
    for name, value in parameters.items():
        try:
            for _, expression in expressions_in({name: value}, names=names):
                why = problem_of(expression)
                if not why and "item" in expression.names:
                    why = msg("'item' is not available here")
                if why:
                    return name, why
        except NotAnExpression:
            return name, msg("is not a valid expression")
        except ExpressionError as error:
            return name, str(error)
    return "", ""


def filled_in(
    parameters: Mapping[str, Scalar],
    value_of: Callable[[Expression], Any],
    *,
    names: tuple[str, ...] = OF_JOBS,
    chars_max: int = OUTPUT_BYTES_MAX,
) -> dict[str, Any]:
    """The values with what their expressions come to. Raises `ExpressionError` that names the value and
    the expression."""
    return {
        name: _filled_in(name, parts(value, names), value_of, chars_max)
        if isinstance(value, str) and is_template(value)
        else value
        for name, value in parameters.items()
    }


def _filled_in(
    name: str, given: tuple[str | Expression, ...], value_of: Callable[[Expression], Any], size: int
) -> Any:
    found: list[Any] = []
    for part in given:
        if isinstance(part, str):
            found.append(part)
            continue
        try:
            value = value_of(part)
            found.append(settled(value) if len(given) == 1 else _text(value))
        except ExpressionError as why:
            raise ExpressionError(f"{name}: {BEGIN} {part.text} {_END}: {why}") from None
    return found[0] if len(found) == 1 else bounded("".join(found), size)


def _text(value: object) -> str:
    try:
        return text_of(value)
    except ValueError:
        raise ExpressionError(
            msg("a list, an object or null cannot be interpolated into a string")
        ) from None


def declared(value: object) -> dict[str, Scalar]:
    """Values by name, for a field of a job. Raises `ValueError` that says where an expression is wrong."""
    from titan.spec.conditions import problem_of

    found = scalars(value)
    for name, one in found.items():
        try:
            for _, expression in expressions_in({name: one}):
                if problem := problem_of(expression):
                    raise ExpressionError(problem)
                if "item" in expression.names:
                    raise ExpressionError("'item' is not available here")
        except ExpressionError as error:
            raise ValueError(f"{name}: {error}") from None
    return found
