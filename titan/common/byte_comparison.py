"""Compares large buffers at the speed of memory."""

from __future__ import annotations

import contextlib
import os
from typing import Final

_COMPARE_THREADS_MAX: Final = 4
_COMPARE_THREAD_BYTES_MIN: Final = 8 << 20
_COMPARE_RANGE_BYTES: Final = 2 << 20


def occurs_at(piece: memoryview, data: bytes, at: int) -> bool:
    """Tell whether `data`, which must be long enough, has the piece at this offset."""
    threads = min(_COMPARE_THREADS_MAX, len(piece) // _COMPARE_THREAD_BYTES_MIN)
    if threads > 1 and not piece.readonly:  # ctypes tells only the address of a writable buffer
        # There may be no C library, or no more threads.
        with contextlib.suppress(ImportError, OSError, TypeError, RuntimeError):
            return _compare_in_threads(piece, data, at, threads=min(threads, os.cpu_count() or 1))
    return data.startswith(piece, at)


def _compare_in_threads(piece: memoryview, data: bytes, at: int, *, threads: int) -> bool:
    """One core cannot use all of the memory's bandwidth, so the caller and other threads take ranges in
    turn. That takes `memcmp` through ctypes, because Python's own comparisons hold the GIL."""
    import ctypes
    from concurrent.futures import ThreadPoolExecutor
    from queue import SimpleQueue

    memcmp = ctypes.CDLL(None).memcmp
    memcmp.argtypes = ctypes.c_void_p, ctypes.c_void_p, ctypes.c_size_t
    own = ctypes.addressof(ctypes.c_char.from_buffer(piece))
    other = (ctypes.cast(ctypes.c_char_p(data), ctypes.c_void_p).value or 0) + at
    starts: SimpleQueue[int | None] = SimpleQueue()
    for start in (*range(0, len(piece), _COMPARE_RANGE_BYTES), *[None] * threads):
        starts.put(start)

    def differs() -> bool:
        return any(
            memcmp(own + start, other + start, min(_COMPARE_RANGE_BYTES, len(piece) - start))
            for start in iter(starts.get, None)
        )

    with ThreadPoolExecutor(threads) as pool:
        others = [pool.submit(differs) for _ in range(threads - 1)]
        return not (differs() or any(one.result() for one in others))
