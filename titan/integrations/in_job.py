"""Tells the agent adapters whether they run in a job that may replay. Elsewhere, they record nothing."""

from __future__ import annotations

from titan.common.singletons import OverlappingCall
from titan.errors import UserError
from titan.sdk import current


def is_in_job() -> bool:
    """Tell whether this code runs in a job other than a service."""
    try:
        return current()._may_replay()
    except UserError:
        if OverlappingCall.count_max:  # It is in a job, but this thread cannot tell in which.
            raise
        return False
