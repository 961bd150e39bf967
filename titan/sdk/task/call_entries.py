"""Finds a call in a task's history although its code has changed, or its dicts have another order.

A call's name is a digest of all that it sends (`children.py`). Its entry also has a digest of its data
alone, by which a replay finds it as it finds a step. Two calls may have equal data and differ in the rest,
such as the variables of a lambda. A call with another rest is matched only by its place in the main line.
"""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Mapping
from typing import Final

from titan.sdk.task.children import CallData, variant_of

_PYTHON: Final = "python of calls "  # before each version that has named some
_OWN_PYTHON: Final = f"{_PYTHON}3.{sys.version_info.minor}"


def entry_of(target: str, data: CallData, *, place: bytes) -> bytes:
    """Return the value of a call's entry. `target` is its run, or the last part of its job's id."""
    return place + f"{target} {data.digest} {data.rest}".encode()


def target_of(entry: bytes) -> str:
    """Reverse `entry_of`."""
    return entry[1:].decode().partition(" ")[0]


class CallEntries:
    """Those that one attempt has to find. Its `History` calls it under its lock."""

    def __init__(self, recorded: Mapping[str, bytes]) -> None:
        self._by_data: dict[tuple[str, ...], deque[str]] = {}  # with and without the rest
        self._unclaimed: set[str] = set()
        self._claimed: set[str] = set()
        self._has_python = _OWN_PYTHON in recorded
        self._had_other_python = any(
            key.startswith(_PYTHON) and key != _OWN_PYTHON for key in recorded
        )

    def add(self, key: str, entry: bytes) -> None:
        """Note a call of an earlier attempt."""
        data = tuple(entry.decode().split(" ")[1:])  # Up to 0.7.0, an entry had none.
        for digests in {data, data[:1]}:
            self._by_data.setdefault(digests, deque()).append(key)
        self._unclaimed.add(key)

    def has_several(self, data: CallData) -> bool:
        """Tell whether earlier attempts have made this call more than once."""
        return len(self._by_data.get(data, ())) > 1

    def python_entry(self) -> dict[str, bytes]:
        """Return the entry that goes with the first call that this version of Python names."""
        is_new, self._has_python = not self._has_python, True
        return {_OWN_PYTHON: b""} if is_new else {}

    def claim(self, base: str, data: CallData, *, prefix: str, due: str) -> str | None:
        """Return the call's earlier name, or a new one. None if it may have one that cannot be found.

        `prefix` precedes the keys of such calls, and `due` is the next entry of the main line.
        """
        name, dot, tail = base.rpartition(".")
        if prefix + tail not in self._unclaimed:
            similar = self._first_with(data.digest)
            equal = self._first_with(*data) or (similar if similar == due else "")
            if equal.startswith(prefix):
                tail = equal.removeprefix(prefix)
            elif self._had_other_python and (similar or self._first_with()):
                return None
        while prefix + tail in self._claimed:  # An equal call has taken it by its data.
            tail = variant_of(f"{name}.{tail}", "taken").rpartition(".")[2]
        if prefix + tail in self._unclaimed:
            self._unclaimed.remove(prefix + tail)
            self._claimed.add(prefix + tail)
        return name + dot + tail

    def _first_with(self, *digests: str) -> str:
        keys = self._by_data.get(digests, deque())
        while keys and keys[0] not in self._unclaimed:
            keys.popleft()
        return keys[0] if keys else ""
