"""Gives each public class of the agent adapters the implementation of the program's edition.

The choice is made when an object is created, because `use_edition` may follow the imports. This is the
only module of the adapters that asks for the edition.
"""

from __future__ import annotations

import contextlib
import functools
import os
from typing import Any

from titan.common.singletons import OverlappingCall
from titan.errors import UserError
from titan.sdk import current
from titan.sdk.edition import behavior
from titan.sdk.edition import current_edition as current_edition  # noqa: PLC0414
from titan.sdk.edition import in_edition as in_edition  # noqa: PLC0414


def frozen_class(name: str) -> type | None:
    """Return the subclass that replaces this public class in editions 1 and 2, if there is one."""
    return behavior().adapter_class(name)


def imports_only_on_request() -> bool:
    """Tell whether an executor's options alone decide if workers import the script."""
    return behavior().imports_only_on_request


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
    with contextlib.suppress(ModuleNotFoundError):  # the script may yet choose edition 3
        behavior().note_adapter(framework)


def is_in_job() -> bool:
    """Tell whether this code runs in a job. Elsewhere, the adapters record nothing."""
    try:
        current()
    except UserError:
        if OverlappingCall.count_max:  # It is in a job, but this thread cannot tell in which.
            raise
        return False
    return True
