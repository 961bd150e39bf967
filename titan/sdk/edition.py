"""The edition that this program follows. Its calls and steps, and the jobs that it submits, inherit it."""

from __future__ import annotations

import os

from titan.spec import editions


def current_edition() -> int:
    """Return the edition of this program. Inside a job, it is the job's edition."""
    return editions.read_edition(os.environ.get("TITAN_EDITION", editions.FIRST))


def follows_contract() -> bool:
    """Tell whether this program has edition 3 or later, and therefore never loads `titan.compat`."""
    return current_edition() >= editions.CONTRACT
