"""The functions of expressions that make the items of a fan-out and take paths apart: `stem(item)`.

Paths are text with "/". `pathlib` differs between versions of Python, so apply cannot use it.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Callable, Mapping
from typing import Any, Final

from titan.limits import EXPRESSION_DATA_BYTES_MAX, FOREACH_INSTANCES_MAX
from titan.spec.operations import ExpressionError, number, text
from titan.spec.portable import quoted
from titan.spec.typed_values import to_json

GLOB: Final = "glob"  # reads the project, so the evaluator finds it among its data
AXES_MAX: Final = 16
# What other languages call them.
MEANT: Final = {"basename": "name", "dirname": "parent", "ext": "suffix", "extension": "suffix"}


def _name(path: Any) -> str:
    return text(path).rstrip("/").rpartition("/")[2]


def _parent(path: Any) -> str:
    folder = text(path).rstrip("/").rpartition("/")[0].rstrip("/")
    return folder or ("/" if text(path).startswith("/") else ".")


def _suffix(path: Any) -> str:
    stem, dot, ending = _name(path).rpartition(".")
    return dot + ending if stem and ending else ""


def _stem(path: Any) -> str:
    return _name(path).removesuffix(_suffix(path))


def _with_suffix(path: Any, suffix: Any) -> str:
    if text(suffix)[:1] not in ("", "."):
        raise ExpressionError(f"a suffix begins with a dot, unlike {quoted(text(suffix))}")
    return text(path).rstrip("/").removesuffix(_suffix(path)) + text(suffix)


def _relative_to(path: Any, folder: Any) -> str:
    start = text(folder).removeprefix("./").rstrip("/") + "/"
    whole = text(path).removeprefix("./")
    if start != "./" and not whole.startswith(start):
        raise ExpressionError(f"{quoted(whole)} is not in {quoted(text(folder))}")
    return whole.removeprefix(start)


def _replace(value: Any, old: Any, new: Any, *, chars_max: int) -> str:
    whole, old, new = text(value), text(old), text(new)
    _check_length(len(whole) + whole.count(old) * (len(new) - len(old)), chars_max)
    return whole.replace(old, new)


def _split(value: Any, separator: Any) -> list[str]:
    if not text(separator):
        raise ExpressionError("split needs a separator")
    return text(value).split(text(separator)) if text(value) else []


def _join(values: Any, separator: Any, *, chars_max: int) -> str:
    if not isinstance(values, list):
        raise ExpressionError("join takes a list and a separator")
    parts = [str(one) if type(one) is int else text(one) for one in values]
    _check_length(sum(map(len, parts)) + len(text(separator)) * (len(parts) - 1), chars_max)
    return text(separator).join(parts)


def _check_length(length: int, chars_max: int) -> None:
    if length > chars_max:
        raise ExpressionError(f"a string is longer than {chars_max}")


def _range(*bounds: Any) -> list[int]:
    numbers = [number(one) for one in bounds]
    if not all(isinstance(one, int) for one in numbers) or numbers[2:] == [0]:
        raise ExpressionError("range takes whole numbers, and a step other than 0")
    found = range(*numbers)
    if found[FOREACH_INSTANCES_MAX:]:
        raise ExpressionError(f"a range can have at most {FOREACH_INSTANCES_MAX} numbers")
    return list(found)


def _product(*axes: Any) -> list[dict[str, Any]]:
    """Every combination as an object. Names and lists alternate; the last list varies fastest."""
    names, lists = [str(text(one)) for one in axes[::2]], axes[1::2]
    if len(names) != len(lists):
        raise ExpressionError("product takes a name before each list")
    for name, one in zip(names, lists, strict=True):
        if not isinstance(one, list):
            raise ExpressionError(f"{quoted(name)} is not a list")
    count = math.prod(map(len, lists))
    if count > FOREACH_INSTANCES_MAX:
        raise ExpressionError(f"{count} combinations; at most {FOREACH_INSTANCES_MAX}")
    size = sum(len(to_json(one)) * count // len(one) for one in lists if one)
    if size + count * sum(map(len, names)) > EXPRESSION_DATA_BYTES_MAX:
        raise ExpressionError(f"the combinations exceed {EXPRESSION_DATA_BYTES_MAX} bytes")
    return [dict(zip(names, one, strict=True)) for one in itertools.product(*lists)]


ITEM_FUNCTIONS: Final[Mapping[str, tuple[range, Callable[..., Any]]]] = {
    "name": (range(1, 2), _name),
    "stem": (range(1, 2), _stem),
    "suffix": (range(1, 2), _suffix),
    "parent": (range(1, 2), _parent),
    "with_suffix": (range(2, 3), _with_suffix),
    "relative_to": (range(2, 3), _relative_to),
    "replace": (range(3, 4), _replace),
    "split": (range(2, 3), _split),
    "join": (range(2, 3), _join),
    "range": (range(1, 4), _range),
    "product": (range(2, 2 * AXES_MAX + 1), _product),
    GLOB: (range(1, 2), text),
}
