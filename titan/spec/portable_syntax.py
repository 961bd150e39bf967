"""Parses an expression to the same tree on every supported Python.

Pythons differ in the characters that a name may contain and in the names that a string escape may use.
Such characters are replaced with placeholders while Python parses. Everything that any supported Python
accepts must parse here: the state holds expressions that older cluster versions admitted.
"""

from __future__ import annotations

import ast
import re
import unicodedata
import warnings
from typing import Final

from titan.spec import portable

_JOINERS: Final = "\u200c\u200d\u30fb\uff65"  # allowed in names from Unicode 15.1
_NEW_ALIASES: Final = "\x19\u0616\u1bbd\U00012327\U0001680b\U0001e899\U0001e89a"  # got one after 14
# Tangut letters: valid in names, never the result of normalization, and more than an expression holds.
_PLACEHOLDERS: Final = range(0x17000, 0x187ED)
_NAMED_ESCAPE: Final = re.compile(r"\\\\|\\N\{([A-Za-z0-9 -]+)\}")


def parse(text: str) -> tuple[ast.expr, str]:
    """Return the tree, and why it cannot be evaluated ("" if it can). Raises as `ast.parse` does."""
    if portable.is_legacy():
        return ast.parse(text, mode="eval").body, ""
    unknown = [name for name in _NAMED_ESCAPE.findall(text) if name and not _is_known(name)]
    for name in unknown:
        text = text.replace(f"\\N{{{name}}}", f"\\n{{{name}}}")
    hidden = {} if text.isascii() else _placeholders(text)
    with warnings.catch_warnings(action="ignore"):  # `-W error` must not change the result
        tree = ast.parse(text.translate(hidden), mode="eval").body
    if hidden:
        _restore(tree, {new: old for old, new in hidden.items()})
    if "\\" in text and _replace_surrogates(tree):
        return tree, "a surrogate escape is not valid Unicode: write the character itself"
    if unknown:
        return tree, f"unknown character name '{unknown[0]}': write the character itself"
    return tree, ""


def _replace_surrogates(tree: ast.expr) -> int:
    """Return how many there were. A state or a result that held one could not be encoded."""
    total = 0
    for node in ast.walk(tree):
        if isinstance(node, ast.Constant) and isinstance(node.value, str):
            node.value, count = re.subn("[\ud800-\udfff]", "\ufffd", node.value)
            total += count
    return total


def _is_known(name: str) -> bool:
    try:
        char = unicodedata.lookup(name)
    except KeyError:
        return False
    return len(char) == 1 and not portable.recent(_NEW_ALIASES).match(char)


def _placeholders(text: str) -> dict[int, int]:
    taken = {*map(ord, text), *(int(code, 16) for code in re.findall(r"\\U([0-9a-fA-F]{8})", text))}
    recent = dict.fromkeys(portable.recent(_JOINERS).findall(text))
    free = (code for code in _PLACEHOLDERS if code not in taken)
    return dict(zip(map(ord, recent), free, strict=False))


def _restore(tree: ast.expr, originals: dict[int, int]) -> None:
    for node in ast.walk(tree):
        for field, value in ast.iter_fields(node):
            if isinstance(value, str):
                setattr(node, field, value.translate(originals))
