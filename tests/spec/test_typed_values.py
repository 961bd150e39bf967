"""Numbers and texts in expressions: what was typed counts, and is its number where one is wanted."""

from __future__ import annotations

import json
import pickle
from typing import Any

import msgspec
import pytest

from titan.master.http.outputs import shown
from titan.sdk.payloads import plain_value
from titan.spec.expressions import parse
from titan.spec.json_text import as_value
from titan.spec.operations import ExpressionError
from titan.spec.templates import filled_in
from titan.spec.typed_values import output_json, to_json, typed, typed_output


def value_of(text: str, *, params: dict[str, Any] | None = None, **outputs: bytes) -> Any:
    data = {
        "outputs": {name: typed_output(output) for name, output in outputs.items()},
        "params": {name: typed(value) for name, value in (params or {}).items()},
    }
    return parse(text).value(data)


@pytest.mark.parametrize(
    ("output", "text"),
    [
        (b"3.10\n", 'outputs.v == "3.10"'),
        (b"3.10\n", 'outputs.v != "3.1" and outputs.v == 3.1 and 3 < outputs.v < 4'),
        (b"3.9\n", 'outputs.v == "3.9" and outputs.v == 3.9 and outputs.v in [3.9]'),
        (b"5\n", 'outputs.v == "5" and outputs.v == 5 and outputs.v + 1 == 6'),
        (b"01234\n", 'outputs.v == "01234" and outputs.v > 1000 and outputs.v != "1234"'),
        (b"1234e56\n", 'outputs.v == "1234e56" and startswith(outputs.v, "12")'),
        (b"9e999\n", 'outputs.v == "9e999"'),
        (b"12345678901234567890123\n", 'outputs.v == "12345678901234567890123"'),
        (b"main\n", 'outputs.v == "main" and outputs.v in ["main"]'),
        (b"main\n", r'outputs.v == "main\n" and outputs.v != "mai"'),
        (b"0.00\n", "not outputs.v"),
        (b'{"python": 3.10, "sizes": [1.50, 2]}', 'outputs.v.python == "3.10"'),
        (b'{"python": 3.10, "sizes": [1.50, 2]}', "outputs.v.sizes == [1.5, 2]"),
        (b'{"loss": NaN, "epochs": 3, "best": -Infinity}', "outputs.v.epochs == 3"),
        (b'{"loss": NaN, "epochs": 3}', "not outputs.v.loss < 1 and not outputs.v.loss > 1"),
        (b'{"text": "NaN and \\" Infinity"}', "outputs.v.text == 'NaN and \" Infinity'"),
        (b'{"n": {"7": 1}}', "outputs.v.n[7 - 0 if False else '7'] == 1"),
    ],
)
def test_an_output_is_what_was_typed_and_its_number(output: bytes, text: str) -> None:
    assert value_of(text, v=output) is True


def test_outputs_with_trailing_zeros_are_still_numbers_together() -> None:
    both = {"a": b"10.50\n", "b": b"9.25\n"}
    assert value_of("outputs.a + outputs.b", **both) == 19.75
    assert value_of("outputs.a > outputs.b and max(outputs.a, outputs.b) == 10.5", **both) is True
    assert value_of("round(outputs.a) + int(outputs.b) + abs(outputs.b)", **both) == 10 + 9 + 9.25


def test_parameters_that_stayed_text_compare_as_numbers() -> None:
    params = {"lr": "1e-4", "low": "9.50", "high": "10.50", "n": "010", "rows": 100, "py": 3.9}
    for text in (
        "params.lr < 0.01",
        "params.low < params.high",
        "params.low + params.high == 20",
        "params.n == 10 and params.n == '010' and params.n > 9",
        "params.rows > 99 and params.rows == '100'",
        "params.py == '3.9' and params.py < 4",
        "max(params.low, params.high) == 10.5",
        "10 / params.low > 1 and int(params.high) == 10",
    ):
        assert value_of(text, params=params) is True, text


def test_texts_of_digits_stay_texts_among_themselves() -> None:
    params = {"zip": "01067", "day": "07", "more": "1"}
    assert value_of("params.day + params.more", params=params) == "071"
    assert value_of("params.zip == '1067'", params=params) is False
    assert value_of("len(params.zip) == 5 and '0' in params.zip", params=params) is True
    with pytest.raises(ExpressionError, match="expected a number, not a text"):
        value_of("params.word > 1", params={"word": "x"})


def test_a_number_beyond_64_bits_is_told_at_once() -> None:
    with pytest.raises(ExpressionError, match="exceeds 64 bits"):
        value_of("outputs.v * 4", v=b"9223372036854775807")


@pytest.mark.parametrize(
    ("output", "passed_on"),
    [(b"3.10\n", "3.10"), (b"3.9\n", 3.9), (b"5\n", 5), (b"1234e56", "1234e56"), (b"a\n", "a")],
)
def test_values_of_a_subrun_arrive_as_they_were_put_out(output: bytes, passed_on: object) -> None:
    given = filled_in(
        {"v": "${{ outputs.v }}", "text": "py${{ outputs.v }}"},
        lambda expression: expression.value({"outputs": {"v": typed_output(output)}}),
    )
    assert given == {"v": passed_on, "text": f"py{passed_on}"}
    assert type(given["v"]) is type(passed_on)
    assert msgspec.msgpack.encode(given)


def test_elements_and_joined_outputs_keep_numbers_as_they_are() -> None:
    listed = typed_output(b'[3.10, {"v": [1.0, "a"]}, null, NaN]')
    assert [to_json(one) for one in listed] == [b"3.10", b'{"v":[1.0,"a"]}', b"null", b"null"]
    assert output_json(b" 3.10\n", version=7) == b"3.10"
    assert output_json(b"main\r\n", version=7) == b'"main"'
    assert output_json(b"main\n", version=6) == b'"main\\n"'  # as released
    assert output_json(b'{"loss": NaN, "n": 1.50}', version=7) == b'{"loss":null,"n":1.50}'


@pytest.mark.parametrize(
    ("output", "printed", "page"),
    [
        (b"3.10\n", "3.10", "3.10"),
        (b"1234e56", "1234e56", "1234e56"),
        (b"1234e567", "1234e567", "1234e567"),
        (b"0.5\n", "0.5", "0.5"),
        (b"NaN", "nan", "NaN"),
        (b'["\\u00003.10", 3.10]', "['\\x003.10', 3.1]", "[\n  3.10,\n  3.10\n]"),
    ],
)
def test_programs_and_pages_see_a_number_as_it_was_put_out(
    output: bytes, printed: str, page: str
) -> None:
    assert str(plain_value(output)) == printed
    assert shown(output, size=len(output)).text == page


def test_an_output_that_is_a_fraction_is_still_a_float() -> None:
    value = plain_value(b"3.10\n")
    assert isinstance(value, float)
    assert (value == 3.1, value == "3.10", value * 2, json.dumps(value)) == (True, True, 6.2, "3.1")
    assert str(pickle.loads(pickle.dumps(value))) == "3.10"


def test_json_that_was_cut_inside_of_a_text_is_text_at_once() -> None:
    cut = b'{"body": "' + rb"{\"a\": [1]}" * 5000
    assert typed_output(cut) == as_value(cut) == cut.decode()
    assert typed_output(b'{"a": "x\\\\", "b": NaN}')["a"] == "x\\"
