"""A task's `setup` function, which runs once per process: locally, or in a worker's function process."""

from __future__ import annotations

import functools
import threading
from collections.abc import Callable
from typing import Any, Final

_LOCK: Final = threading.RLock()  # one setup may use another's result


def run_once(setup: Callable[[], Any]) -> Any:
    """Returns the result of the first successful call of `setup` in this process."""
    with _LOCK:
        return _result_of(setup)


@functools.cache
def _result_of(setup: Callable[[], Any]) -> Any:
    return setup()
