"""What a field takes of a node in a pipeline's YAML, where that is neither its plain value nor its text.

Also tells where a word can be read in two ways: readers of YAML 1.1 take `NO` for false, `22:30` for
1350.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from titan.pipeline_file.tree import Node
from titan.spec import inputs, scalars

_JSON_NUMBER: Final = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][-+]?[0-9]+)?")


def as_json(node: Node) -> Any:
    """Data that is to become JSON, with numbers as they are spelt: `3.10` stays a number, and `3.10`."""
    if node.kind == "list":
        return [as_json(item) for item in node.items]
    if node.kind == "mapping":
        return {key: as_json(value) for key, value in node.entries.items()}
    if not node.is_bare or not isinstance(node.value, str):
        return node.value
    number = scalars.number_of(node.text)
    if number is None:
        return node.value
    if _JSON_NUMBER.fullmatch(node.text):
        return msgspec.Raw(node.text.encode())
    return number if isinstance(number, float) else node.value  # `.5`; but `007` is text in JSON


def as_arguments(node: Node) -> Any:
    """Values by name. A scalar stays as it was typed, because the function's signature has its type."""
    if node.kind != "mapping":
        return node.plain()
    return {
        name: one.plain(verbatim=True) if one.kind == "scalar" else as_json(one)
        for name, one in node.entries.items()
    }


def as_inputs(node: Node) -> Any:
    """Declarations of inputs by name. What is declared as text is what was typed."""
    if node.kind != "mapping":
        return node.plain()
    return {name: as_input(one) for name, one in node.entries.items()}


def by_name(node: Node) -> Node:
    """A list of `name` with `value`, or with what else is declared, as the mapping that it means."""
    if node.kind != "list" or not all("name" in item.entries for item in node.items):
        return node
    found = Node("mapping", node.place)
    for item in node.items:
        name = item.entries["name"]
        if name.text in found.entries:
            return node
        found.keys[name.text] = name.place
        found.entries[name.text] = _without_name(item)
    return found


def _without_name(item: Node) -> Node:
    rest = {key: one for key, one in item.entries.items() if key != "name"}
    if not rest.keys() - {"value"}:
        return rest.get("value", Node("scalar", item.place))
    declared = Node("mapping", item.place)
    declared.entries = {"default" if key == "value" else key: one for key, one in rest.items()}
    declared.keys = {"default" if key == "value" else key: item.keys[key] for key in rest}
    return declared


def as_input(node: Node) -> Any:
    """One declaration, or a default alone."""
    if node.kind != "mapping":
        return node.plain()
    kind = node.entries.get("type")
    is_text = kind is not None and inputs.type_named(kind.text) == "string"
    return node.plain(verbatim=is_text)


def doubtful(node: Node, *, is_json: bool = False) -> Iterator[Node]:
    """The words in it that readers of YAML 1.1, or of the JSON that it becomes, change, each once."""
    seen: set[str] = set()
    left = [node]
    while left:
        one = left.pop()
        left += reversed([*one.items, *one.entries.values()])
        if not one.is_bare or one.text in seen:
            continue
        if scalars.other_reading(one.text) or (is_json and scalars.loses_digits(one.text)):
            seen.add(one.text)
            yield one


def note_on(node: Node) -> str:
    """What to say of a doubtful word."""
    other = scalars.other_reading(node.text)
    if not other:
        number = scalars.number_of(node.text)
        return (
            f"{node.text} is the number {number} in JSON: quote it if it is text, or write {number}"
        )
    if node.kind == "scalar" and other in ("true", "false"):
        return f"{node.text} is text; write {other} if you mean that, or {node.text!r} in quotes"
    return f"{node.text} is kept as written, but some YAML parsers read it as {other}: quote it"
