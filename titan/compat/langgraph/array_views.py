"""NumPy arrays in a graph's state that share memory. A checkpoint stores a copy of each."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, Final

MARK: Final = "m"  # begins their links


def is_array(value: Any) -> bool:
    """Whether it is one that has elements."""
    kind = getattr(sys.modules.get("numpy"), "ndarray", None)
    return type(value) is kind and value.size > 0


def links_of(arrays: Mapping[str, Any]) -> dict[str, str]:
    """For each that shares its buffer: the buffer's number and size, and its own offset and strides."""
    groups: dict[int, list[str]] = {}
    for path, array in arrays.items():
        groups.setdefault(id(_owner(array)), []).append(path)
    links = {}
    for number, paths in enumerate(one for one in groups.values() if len(one) > 1):
        ends = [end for path in paths for end in _bounds(arrays[path])]
        low, high = min(ends), max(ends)
        for path in paths:
            parts = number, high - low, _address(arrays[path]) - low, *arrays[path].strides
            links[path] = MARK + " ".join(map(str, parts))
    return links


def view_for(copy: Any, link: str, buffers: dict[int, Any]) -> Any:
    """With the copy's contents, in one of `buffers`, which it adds to."""
    if copy.dtype.hasobject:
        raise RuntimeError("it has several views of an array of objects")
    numpy = sys.modules["numpy"]
    number, size, offset, *strides = map(int, link.removeprefix(MARK).split())
    if number not in buffers:
        buffers[number] = numpy.zeros(size, "u1")
    view = numpy.ndarray(copy.shape, copy.dtype, buffers[number], offset, strides)
    view[...] = copy
    return view


def _owner(array: Any) -> Any:
    while getattr(array, "base", None) is not None:
        array = array.base
    return array


def _address(array: Any) -> int:
    return int(array.__array_interface__["data"][0])


def _bounds(array: Any) -> tuple[int, int]:
    spans = [(size - 1) * step for size, step in zip(array.shape, array.strides, strict=True)]
    low = _address(array) + sum(one for one in spans if one < 0)
    return low, low + sum(map(abs, spans)) + array.itemsize
