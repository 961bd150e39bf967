"""When the lines of a log were written: parts of its time index, for results and for readers.

A line has the time of the first sample that counts its first byte. The index itself: `log_text.py`.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from mmap import mmap

from titan.limits import LOG_INLINE_SAMPLES_MAX, LOG_TIMES_PAGE_MAX
from titan.wire.log_text import SAMPLE


def packed(samples: Iterable[tuple[int, int]]) -> bytes:
    """Samples as an index holds them."""
    return b"".join([SAMPLE.pack(*sample) for sample in samples])


def inline_index(text: bytes, samples: Iterable[tuple[int, int]]) -> bytes:
    """The index of a small log: the samples in which a line begins, evenly thinned when too many."""
    kept: list[tuple[int, int]] = []
    line_start = 0
    for at_ms, size in samples:
        if line_start < min(size, len(text)):
            kept.append((at_ms, size))
            line_start = text.find(b"\n", size - 1) + 1 or len(text)
    step = -(-len(kept) // LOG_INLINE_SAMPLES_MAX) or 1
    return packed(kept[(len(kept) - 1) % step :: step])


def times_from(index: bytes | mmap, offset: int, *, newer: Iterable[tuple[int, int]]) -> bytes:
    """A page of the samples that count bytes from `offset` on: those of `index`, then the `newer` ones."""
    count = len(index) // SAMPLE.size
    first = bisect_right(
        range(count), offset, key=lambda at: SAMPLE.unpack_from(index, at * SAMPLE.size)[1]
    )
    last = min(count, first + LOG_TIMES_PAGE_MAX)
    page = index[first * SAMPLE.size : last * SAMPLE.size]
    return page if last < count else page + packed(one for one in newer if one[1] > offset)
