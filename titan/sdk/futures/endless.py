"""Lets `repeat`, `count` and `cycle` travel to the job of a map. Python 3.14 has removed their pickles.

They have no attributes, so the garbage collector is asked what they hold.
"""

from __future__ import annotations

import gc
import itertools
import operator
import sys
from collections.abc import Iterator
from typing import Any, Final

from titan.calls.object_copies import Calling

_KINDS: Final = (itertools.repeat, itertools.count, itertools.cycle)


def travelling(items: Iterator[Any]) -> Any:
    """Return what unpickles as this iterator is now. A `count` or `cycle` may advance."""
    if sys.version_info < (3, 14):
        return items
    held = gc.get_referents(items)[1:]  # after its class
    if type(items) is itertools.repeat:
        times = operator.length_hint(items, -1)
        return Calling(itertools.repeat, held[0], *([times] if times >= 0 else []))
    if type(items) is itertools.count:
        return Calling(itertools.count, next(items), held[-1])
    *source, seen = held  # It drops its source after the first round.
    if not source:
        return Calling(itertools.cycle, list(itertools.islice(items, len(seen))))
    rest = travelling(source[0]) if type(source[0]) in _KINDS else source[0]
    return Calling(itertools.cycle, Calling(itertools.chain, rest, list(seen)))
