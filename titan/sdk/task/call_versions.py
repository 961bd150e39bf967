"""Finds the calls that a task's earlier attempts have submitted from another version of Python.

A call from `submit` declares its caller's version, and its name is a digest of its declaration. A replay
must therefore repeat the earlier version, or its completed calls would run again.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable

from msgspec.structs import replace

from titan.api.calls import EarlierCalls
from titan.sdk.task import used_pythons
from titan.sdk.task.children import variant_of
from titan.sdk.task.history import History
from titan.spec.call_marks import INVOKE_PREFIX
from titan.spec.model import JobSpec


class CallVersions:
    """Those of one attempt."""

    def __init__(self, history: History, earlier: EarlierCalls) -> None:
        self._history, self._earlier = history, earlier
        is_first = not (earlier.calls and earlier.history)
        self._used = used_pythons.UsedPythons(history, subject="calls", is_first=is_first)
        self._counts = Counter[str]()  # of equal calls, as in `child_id`

    def declared(
        self, spec: JobSpec, *, id_of: Callable[[JobSpec], str], is_independent: bool
    ) -> JobSpec:
        """Return the call as an earlier attempt has declared it, if any. Raises `Conflict` if unsure."""
        for version in self._versions_for(spec, is_independent=is_independent):
            other = spec if version == used_pythons.VERSION else _of_version(spec, version)
            first = id_of(other)
            number = self._counts[first] + 1
            job = first if number == 1 else f"{first}-{number}"
            if self._was_made(job, is_independent=is_independent):
                self._counts[first] = number
                return other
        if self._used.recorded and self._history.expects_call_like(id_of(spec)):
            # Code among the arguments has another digest, which cannot be told from other arguments.
            version = self._used.recorded[0]
            self._used.refuse(
                f"it has submitted other calls of this task on Python {version}",
                hint=f"retry it on a worker with Python {version}",
            )
        self._used.note_own()
        return spec

    def _versions_for(self, spec: JobSpec, *, is_independent: bool) -> list[str]:
        """The oldest come first, because they have made the first of equal calls."""
        has_outlived_history = is_independent and self._earlier.first_attempt > 1
        others = used_pythons.other_versions() if has_outlived_history else self._used.possible
        if not others or spec.call is None:
            return []
        has_version = spec.call.name.startswith(INVOKE_PREFIX)
        return sorted([*(others if has_version else ()), used_pythons.VERSION])

    def _was_made(self, job: str, *, is_independent: bool) -> bool:
        """A task that has started over finds only its calls since then, and those with `after=[]`."""
        earlier = self._earlier
        if earlier.has_futures and earlier.first_attempt > 1 and not is_independent:
            job = variant_of(job, earlier.first_attempt)
        return job in earlier.calls


def _of_version(spec: JobSpec, version: str) -> JobSpec:
    assert spec.call is not None
    name = f"{INVOKE_PREFIX}{sys.implementation.name} {version}"
    return replace(spec, call=replace(spec.call, name=name))
