"""The hash seed of calls. As in a forked pool, they must agree on `hash("a")` and on a set's order."""

import os

VARIABLE = "PYTHONHASHSEED"
SHARED = "00"  # seed 0, spelled so that it can be told from a job's own setting


def keep_from_children() -> None:
    """Unset the shared seed, so that the programs that a call starts choose their own."""
    if os.environ.get(VARIABLE) == SHARED:
        del os.environ[VARIABLE]
