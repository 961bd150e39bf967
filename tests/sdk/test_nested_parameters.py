"""A parameter is a scalar; a nested one gets a hint."""

import pytest

from titan.api.operations.arguments import values
from titan.errors import InvalidSpec


@pytest.mark.parametrize(
    ("given", "has_hint"),
    [({"a": {}}, True), ({"a": [1], "b": object()}, True), ({"a": object()}, False), ([1], False)],
)
def test_only_a_nested_value_gets_the_hint_to_use_json(given, has_hint):
    with pytest.raises(InvalidSpec) as refused:
        values(given, what="parameters")
    assert ("json.dumps" in refused.value.hint) == has_hint
