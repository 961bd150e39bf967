"""Threads that only write durable records.

With `asyncio.to_thread`, a record would wait behind the user's own work in the event loop's executor, and
a crash meanwhile would repeat work that has long finished.
"""

from __future__ import annotations

import asyncio
import contextvars
import functools
import os
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import ParamSpec, TypeVar

from titan.limits import RECORDS_AT_ONCE

P = ParamSpec("P")
T = TypeVar("T")


async def in_record_thread(write: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `write` in a record thread, as `asyncio.to_thread` would."""
    call = functools.partial(contextvars.copy_context().run, write, *args, **kwargs)
    return await asyncio.wrap_future(_pool(os.getpid()).submit(call))


@functools.lru_cache(maxsize=1)
def _pool(pid: int) -> ThreadPoolExecutor:  # noqa: ARG001 - a fork needs its own
    return ThreadPoolExecutor(RECORDS_AT_ONCE, thread_name_prefix="titan-sdk-record")
