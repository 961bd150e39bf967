"""Gives each public class of the agent adapters the implementation of the program's edition.

The choice is made when an object is created, because `use_edition` may follow the imports. This is the
only module of the adapters that imports `titan.compat`.
"""

from __future__ import annotations

import functools
import os
from typing import Any

from titan.common.singletons import OverlappingCall
from titan.errors import UserError
from titan.sdk import current
from titan.sdk.edition import follows_contract


def frozen_class(name: str) -> type | None:
    """Return the subclass that replaces this public class in editions 1 and 2, if there is one."""
    if follows_contract():
        return None
    from titan.compat.agents import entry

    return entry.class_for(name)


def new_object(asked: Any, *, implementation: Any) -> Any:
    """Create an object of a public class, or of a user's subclass, with that implementation."""
    return object.__new__(asked if implementation is None else _combined(asked, implementation))


@functools.lru_cache(maxsize=64)
def _combined(asked: type, implementation: type) -> type:
    if issubclass(asked, implementation):
        return asked
    if issubclass(implementation, asked):
        return implementation
    return type(asked.__name__, (asked, implementation), {"__module__": asked.__module__})


def note_import(framework: str) -> None:
    """Prepare a worker's process of edition 1 or 2. A later `use_edition(3)` undoes this."""
    if "TITAN_WORKER_DIR" not in os.environ and "TITAN_ATTEMPT" not in os.environ:
        return
    if not follows_contract():
        try:
            from titan.compat.agents import entry
        except ModuleNotFoundError:  # the script may yet choose edition 3, which does not need it
            return
        entry.prepare(framework)


def is_in_job() -> bool:
    """Tell whether this code runs in a job. Elsewhere, the adapters record nothing."""
    try:
        current()
    except UserError:
        if OverlappingCall.count_max:  # It is in a job, but this thread cannot tell in which.
            raise
        return False
    return True
