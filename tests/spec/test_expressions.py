"""The language of conditions: what it says yes to, what it refuses, and that it always ends."""

from __future__ import annotations

import ast
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from titan.spec.expressions import parse
from titan.spec.operations import ExpressionError

DATA: dict[str, Any] = {
    "outputs": {
        "measure": {"load": 91.5, "tags": ["a", "b"], "n": 3, "ok": True, "none": None},
        "build-x": {"size": 10},
        "plain": "done",
    },
    "states": {"measure": "COMPLETED"},
    "params": {"mode": "full", "limit": 5},
    "item": {"name": "x"},
}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("outputs.measure.load > 80", True),
        ('outputs["build-x"].size * 2 + 1', 21),
        ('params.mode != "dry" and outputs.measure.n >= 3', True),
        ('"a" in outputs.measure.tags', True),
        ("len(outputs.measure.tags) == 2", True),
        ("outputs.measure.tags[-1]", "b"),
        ("1 < outputs.measure.n < 5", True),
        ("get(outputs.measure, 'missing', 7)", 7),
        ("outputs.measure.none is None", True),
        ("'yes' if outputs.measure.ok else 'no'", "yes"),
        ("outputs.measure.ok == 1", False),
        ("not (params.limit in [1, 2])", True),
        ("max(1, params.limit, 3)", 5),
        ("min(outputs.measure.tags)", "a"),
        ("round(outputs.measure.load)", 92),
        ("int('12') + float('0.5')", 12.5),
        ("lower('AB') + upper('c')", "abC"),
        ("startswith(outputs.plain, 'do') and endswith(outputs.plain, 'ne')", True),
        ("states.measure == 'COMPLETED'", True),
        ("item.name", "x"),
        ("-7 // 2", -4),
        ("0 or 'b'", "b"),
        ("str(1) + str(None is None)", "1true"),
    ],
)
def test_values(text: str, value: object) -> None:
    found = parse(text).value(DATA)
    assert found == value
    assert type(found) is type(value)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("", "not an expression"),
        ("1 +", "not an expression"),
        ("x > 1", "unknown name 'x'"),
        ("__import__('os')", "only these functions"),
        ("outputs.measure.__class__()", "only these functions"),
        ("[x for x in outputs]", "listcomp is not supported"),
        ("lambda: 1", "lambda is not supported"),
        ("2 ** 99", "operator Pow"),
        ("1 << 9", "operator LShift"),
        ("outputs.a[1:2]", "slices"),
        ("f'{1}'", "not supported in expressions"),
        ("b'x'", "unsupported value type bytes"),
        ("1j", "unsupported value type complex"),
        ("9223372036854775808", "exceeds 64 bits"),
        ("len()", "len takes 1"),
        ("len(value=1)", "len takes 1"),
        ("1 is 1", "'is' can only compare with None"),
        ("(y := 3)", "not supported"),
        ("{'a': 1}", "dict is not supported"),
        ("not " * 100 + "1", "nested deeper"),
        ("1" * 5000, "longer than"),
    ],
)
def test_what_is_not_part_of_the_language_is_refused_when_it_is_declared(
    text: str, words: str
) -> None:
    with pytest.raises(ExpressionError, match=words.replace("(", r"\(")):
        parse(text)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("outputs.nobody.x", "key 'nobody' not found in"),
        ("outputs.measure.lod", r"key 'lod' not found in \(load"),
        ("outputs.measure.tags[9]", "index 9 is out of range for a list of 2"),
        ("outputs.plain.x", "a text has no 'x'"),
        ("outputs.plain.__class__", "a text has no '__class__'"),
        ("outputs.measure.load > 'x'", "expected a number, not a text"),
        ("outputs.measure.ok + 1", "expected a number, not true or false"),
        ("1 / 0", "division by zero"),
        ("1 % 0.0", "division by zero"),
        ("9223372036854775807 + 1", "exceeds 64 bits"),
        ("int('x')", "not a whole number"),
        ("'a' * 1000000000", "expected a number, not a text"),
        ("len(3)", "has no length"),
    ],
)
def test_an_expression_without_a_value_says_why(text: str, words: str) -> None:
    with pytest.raises(ExpressionError, match=words):
        parse(text).value(DATA)


def test_the_jobs_that_an_expression_asks_about_are_known() -> None:
    expression = parse('outputs.a.x > 1 or states["b-c"] == "FAILED" or outputs[params.which] == 1')
    assert sorted(expression.jobs) == ["a", "b-c"]
    assert (expression.outputs, expression.states) == (("a",), ("b-c",))
    assert sorted(expression.names) == ["outputs", "params", "states"]
    assert not expression.is_closed
    assert parse("outputs.a.x in params.xs and states.b == 'FAILED'").is_closed
    assert not parse("len(outputs) == 1").is_closed


NUMBERS = st.integers(-50, 50) | st.floats(-50, 50, allow_nan=False).map(lambda x: round(x, 2))


@st.composite
def arithmetic(draw: st.DrawFn, depth: int = 3) -> str:
    if depth == 0 or draw(st.booleans()):
        return repr(draw(NUMBERS))
    left, right = draw(arithmetic(depth - 1)), draw(arithmetic(depth - 1))
    return f"({left} {draw(st.sampled_from(['+', '-', '*', '/', '//', '%', '<', '==', 'and']))} {right})"


class TrueIsNotOne(ast.NodeTransformer):
    """Python, but that `==` never takes true for 1: the one difference that the language wants."""

    def visit_Compare(self, node: ast.Compare) -> ast.AST:
        self.generic_visit(node)
        if not isinstance(node.ops[0], ast.Eq):
            return node
        function = ast.Name("equal", ast.Load())
        return ast.Call(function, [node.left, *node.comparators], [])


def in_python(text: str) -> Any:
    tree = ast.fix_missing_locations(TrueIsNotOne().visit(ast.parse(text, mode="eval")))

    def equal(left: Any, right: Any) -> bool:
        return isinstance(left, bool) is isinstance(right, bool) and left == right

    try:
        return eval(compile(tree, "", "eval"), {"equal": equal})
    except ZeroDivisionError:
        return ExpressionError


@given(arithmetic())
@example("((0 < (0 + 0)) == 0)")
@example("((0 == 0) == (1 < 2))")
def test_arithmetic_is_pythons(text: str) -> None:
    wanted, found = in_python(text), value_or_words(text)
    if isinstance(found, str):  # true is no number here, and division by zero is an answer
        assert wanted is ExpressionError or "true or false" in found, found
    else:
        assert found == wanted
        assert type(found) is type(wanted)


def value_or_words(text: str) -> Any:
    try:
        return parse(text).value({})
    except ExpressionError as error:
        return str(error)


@given(st.text(max_size=60))
def test_any_text_is_refused_or_has_an_outcome(text: str) -> None:
    try:
        parse(text).value(DATA)
    except ExpressionError:
        pass
