"""A warning for programs that take the items of a future for values, as in Modal or an executor.

Most such uses raise. `set(futures)`, `None in futures` and a loop that only means to wait cannot, since
`concurrent.futures.wait` does the same with futures. They show in that nothing uses any of the futures.
"""

from __future__ import annotations

import os
from typing import Final

from titan.common.singletons import of_attempt
from titan.common.user_log import warn


class MapUse:
    """Shared by the futures of one map, or of the items of one result."""

    def __init__(self, name: str, *, method: str = "map") -> None:
        self.name = f"{name}.{method}"
        self.is_used = False

    def note_iterated(self) -> None:
        """The program has got the futures of the items."""
        if (known := of_attempt(_iterated).get(self.name)) is None or known.is_used:
            of_attempt(_iterated)[self.name] = self


_iterated: Final[dict[str, MapUse]] = {}  # one for each function


def report() -> None:
    """The program or task ends."""
    unread = [name for name, one in of_attempt(_iterated).copy().items() if not one.is_used]
    of_attempt(_iterated).clear()
    for name in unread:
        warn(
            "unread_map",
            f"iterating over {name}(…) gave futures, not results, and nothing has used them; to "
            f"wait for the results, write {name}(…).result()",
            once=False,
        )


os.register_at_fork(after_in_child=_iterated.clear)
