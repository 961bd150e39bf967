"""YAML into a tree whose every node knows its line and column; safe on any input.

Built from parser events instead of a loader: no tag can construct an object, the stack cannot
overflow, and aliases are counted before anything follows them. Duplicate keys are problems; anchors,
aliases and merge keys (`<<`) work. `titan/spec/scalars.py` says what an unquoted word means. Knows nothing
of pipelines.
"""

from __future__ import annotations

import base64
import binascii
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

import yaml

from titan.files import text_files
from titan.limits import YAML_BYTES_MAX, YAML_DEPTH_MAX, YAML_NODES_MAX
from titan.spec import scalars
from titan.spec.problems import Place, Problems

_LOADER: Final[Any] = getattr(yaml, "CSafeLoader", yaml.SafeLoader)
_TAG: Final = "tag:yaml.org,2002:"
_MERGE: Final = "<<"
_NEEDS_QUOTES: Final = (
    "@`%*&"  # a value cannot begin with them; `*` and `&` want a name behind them
)


class Node:
    """A node: `items` for a list, `entries` for a mapping, else `text` and what it means, `value`."""

    __slots__ = (
        "entries",
        "height",
        "is_bare",
        "items",
        "keys",
        "kind",
        "place",
        "text",
        "value",
        "weight",
    )

    def __init__(self, kind: str, place: Place) -> None:
        self.kind = kind  # scalar | list | mapping
        self.place = place
        self.text = ""
        self.value: Any = None
        self.is_bare = False  # a word without quotes or tag
        self.items: list[Node] = []
        self.entries: dict[str, Node] = {}
        self.keys: dict[str, Place] = {}  # where each key is written
        self.weight = 1  # this node and all below, aliases followed
        self.height = 1  # levels, aliases followed

    def plain(self, *, verbatim: bool = False) -> Any:
        """The Python value; with `verbatim`, scalars as they are spelt (null and bytes excepted)."""
        if self.kind == "list":
            return [item.plain(verbatim=verbatim) for item in self.items]
        if self.kind == "mapping":
            return {key: node.plain(verbatim=verbatim) for key, node in self.entries.items()}
        if verbatim and self.value is not None and not isinstance(self.value, bytes):
            return self.text
        return self.value


class _Abandon(Exception):
    """Reading cannot go on; the problem is already recorded."""


class _Builder:
    """Turns events into nodes with an explicit stack."""

    def __init__(self, problems: Problems, *, has_expressions: bool) -> None:
        self._problems = problems
        self._has_expressions = has_expressions
        self._anchors: dict[str, Node] = {}
        self._open: list[tuple[Node, str | None]] = []  # collections being read, with their anchors
        self._pending: list[Node | None] = []  # per open mapping: the key that waits for its value
        self._merges: list[list[Node]] = []  # per open mapping: what `<<` names
        self._second: Place | None = None  # where another document begins
        self.root: Node | None = None

    def feed(self, event: Any) -> None:
        place = Place(event.start_mark.line + 1, event.start_mark.column + 1)
        if self._second is not None:
            self._after_the_end(event)
        elif isinstance(event, yaml.ScalarEvent):
            self._place_node(self._remember(self._scalar(event, place), event.anchor))
        elif isinstance(event, yaml.AliasEvent):
            self._place_node(self._alias(event.anchor, place))
        elif isinstance(event, yaml.SequenceStartEvent):
            self._begin(Node("list", place), event)
        elif isinstance(event, yaml.MappingStartEvent):
            self._begin(Node("mapping", place), event)
        elif isinstance(event, yaml.SequenceEndEvent | yaml.MappingEndEvent):
            self._end()
        elif isinstance(event, yaml.DocumentStartEvent) and self.root is not None:
            self._second = place

    def _after_the_end(self, event: Any) -> None:
        """A file may end with `---`; nothing but an empty document follows then."""
        assert self._second is not None
        is_empty = isinstance(event, yaml.ScalarEvent) and event.implicit[0] and not event.value
        if isinstance(event, yaml.NodeEvent) and not is_empty:
            self._stop("contains more than one YAML document; split it into files", self._second)

    def _stop(self, message: str, place: Place) -> None:
        self._problems.add(message, place=place)
        raise _Abandon

    def _begin(self, node: Node, event: Any) -> None:
        if len(self._open) >= YAML_DEPTH_MAX:
            self._stop(f"is nested deeper than {YAML_DEPTH_MAX} levels", node.place)
        if event.tag not in (None, _TAG + "seq", _TAG + "map"):
            self._refuse_tag(event.tag, node.place)
        self._open.append((node, event.anchor))
        self._pending.append(None)
        self._merges.append([])

    def _end(self) -> None:
        node, anchor = self._open.pop()
        self._pending.pop()
        for merged in self._merges.pop():
            for key, value in merged.entries.items():
                if key not in node.entries:  # a key written here wins over one merged in
                    node.entries[key] = value
                    node.keys[key] = merged.keys[key]
        self._place_node(self._remember(node, anchor))

    def _remember(self, node: Node, anchor: str | None) -> Node:
        if anchor is not None:
            self._anchors[anchor] = node
        return node

    def _alias(self, anchor: str | None, place: Place) -> Node:
        if any(name == anchor for _, name in self._open):
            self._stop(f"*{anchor} contains itself", place)
        node = self._anchors.get(anchor or "")
        if node is None:
            self._problems.add(f"*{anchor} is not defined above", place=place)
            node = Node("scalar", place)
        return node

    def _scalar(self, event: Any, place: Place) -> Node:
        node = Node("scalar", place)
        if self._has_expressions:
            event.value = event.value.translate(_SHOW)
        node.text = event.value
        if event.tag is None:
            node.is_bare = event.implicit[0]
            node.value = scalars.meaning(event.value) if node.is_bare else event.value
        else:
            node.value = self._tagged(event.tag, event.value, place)
        return node

    def _tagged(self, tag: str, text: str, place: Place) -> Any:
        kind = tag.removeprefix(_TAG)
        read = _TAGGED.get(kind) if tag != kind else None
        if read is None:
            self._refuse_tag(tag, place)
            return text
        try:
            return read(text)
        except (ValueError, binascii.Error):
            self._problems.add(f"{text[:40]!r} is not a valid {kind}", place=place)
            return text

    def _refuse_tag(self, tag: str, place: Place) -> None:
        why = f"the tag {tag} is not allowed"
        if tag.startswith("!"):
            why = f"YAML reads the leading {tag} as a tag; quote the whole value"
        self._problems.add(why, place=place)

    def _place_node(self, node: Node) -> None:
        if not self._open:
            self.root = node
            return
        parent = self._open[-1][0]
        if parent.kind == "list":
            parent.items.append(node)
        elif self._pending[-1] is None:
            self._pending[-1] = node
            return
        else:
            self._entry(parent, self._pending[-1], node)
            self._pending[-1] = None
        parent.weight += node.weight
        parent.height = max(parent.height, 1 + node.height)
        if len(self._open) + node.height > YAML_DEPTH_MAX:  # through aliases, too
            self._stop(f"is nested deeper than {YAML_DEPTH_MAX} levels", node.place)
        if parent.weight > YAML_NODES_MAX:
            self._stop(
                f"contains more than {YAML_NODES_MAX} values once aliases are followed", node.place
            )

    def _entry(self, parent: Node, key: Node, value: Node) -> None:
        if key.kind != "scalar":
            self._problems.add("a key must be text", place=key.place)
        elif key.text == _MERGE:
            self._merge(value)
        elif key.text in parent.entries:
            first = parent.keys[key.text].line
            self._problems.add(f"{key.text!r} is already set in line {first}", place=key.place)
        else:
            parent.entries[key.text] = value
            parent.keys[key.text] = key.place

    def _merge(self, value: Node) -> None:
        sources = value.items if value.kind == "list" else [value]
        for source in sources:
            if source.kind == "mapping":
                self._merges[-1].append(source)
            else:
                self._problems.add("<< needs a mapping or a list of mappings", place=source.place)


def _number(text: str, *, kinds: type | tuple[type, ...]) -> int | float:
    found = scalars.wanted_number(text)
    if found is None or not isinstance(found, kinds):
        raise ValueError(text)
    return found


_TAGGED: Final[Mapping[str, Callable[[str], Any]]] = {  # what `!!int` and the like make of a text
    "str": str,
    "timestamp": str,  # a date is text here
    "null": lambda _: None,
    "bool": scalars.truth,
    "int": lambda text: _number(text, kinds=int),
    "float": lambda text: float(_number(text, kinds=(int, float))),
    "binary": lambda text: base64.b64decode(text.encode("ascii")),
}


class SourceText:
    """The text of a file, and where things stand in it."""

    def __init__(self, text: str) -> None:
        self.text = text
        self._lines: list[str] = []

    @classmethod
    def of(cls, data: bytes, problems: Problems) -> SourceText | None:
        """The text, or None when it is none; then `problems` says why."""
        if len(data) > YAML_BYTES_MAX:
            problems.add(f"is larger than {YAML_BYTES_MAX} bytes")
            return None
        text = _decoded(data, problems)
        return None if text is None else cls(text)

    def place_of(self, expression: str, *, after: Place) -> Place:
        """Where an expression stands, from a place on; that place when it is written in another way."""
        self._lines = self._lines or self.text.split("\n")
        for number, line in enumerate(self._lines[after.line - 1 :], start=after.line):
            column = line.find(expression, after.column - 1 if number == after.line else 0)
            if expression and column >= 0:
                return Place(number, column + 1)
        return after


# YAML takes some signs for its own where an expression stands without quotes. They are out of its sight.
_SIGNS: Final = dict(zip("{}[]:,#&*!|>%@", map(chr, range(0xE010, 0xE01E)), strict=True))
_HIDE: Final = str.maketrans(_SIGNS)
_SHOW: Final = str.maketrans({hidden: sign for sign, hidden in _SIGNS.items()})
_EXPRESSION: Final = re.compile(r"\$\{\{[^\n]*?\}\}")


def _hidden(text: str) -> str:
    return _EXPRESSION.sub(lambda found: found[0].translate(_HIDE), text)


def read_tree(source: SourceText, *, problems: Problems) -> Node | None:
    """The tree of a YAML document, or None when it is empty or cannot be read at all.

    Everything wrong goes into `problems`; a tree comes back beside problems that leave one.
    """
    text = source.text
    builder = _Builder(problems, has_expressions="${{" in text)
    try:
        for event in yaml.parse(_hidden(text) if "${{" in text else text, Loader=_LOADER):
            builder.feed(event)
    except _Abandon:
        return None
    except yaml.MarkedYAMLError as why:
        mark = why.problem_mark or why.context_mark
        place = None if mark is None else Place(mark.line + 1, mark.column + 1)
        problems.add(f"is not valid YAML: {_in_words(why, text)}", place=place)
        return None
    except yaml.YAMLError as why:  # a character that YAML forbids; its text is the library's
        problems.add(f"is not valid YAML: {str(why).splitlines()[0]}")
        return None
    return builder.root


def _decoded(data: bytes, problems: Problems) -> str | None:
    try:
        return text_files.text_of(data)
    except text_files.NotText as why:
        problems.add(f"{why}; save it as UTF-8", place=Place(why.line, why.column))
        return None


def _in_words(why: yaml.MarkedYAMLError, text: str) -> str:
    """The library's reason, and what to do where the reason alone is of no help."""
    reason = str(why.problem or why.context)
    mark = why.problem_mark
    if mark is None:
        return reason
    if "tab" in reason or text[mark.index : mark.index + 1] == "\t":
        return "found a tab; indent with spaces"
    before, line = ["", *text.split("\n", mark.line + 1)[: mark.line + 1]][-2:]
    if line.startswith("```"):
        return "``` is a Markdown code fence; remove the line"
    if "\N{NO-BREAK SPACE}" in before + line:
        return f"{reason}; one of the spaces here is a no-break space (U+00A0)"
    is_alias = "alias" in str(why.context) or "anchor" in str(why.context)
    start = why.context_mark if is_alias and why.context_mark is not None else mark
    first = text[start.index : start.index + 1]
    if first and first in _NEEDS_QUOTES:
        return f"a value that begins with {first} must be in quotes"
    return reason
