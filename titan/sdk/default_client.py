"""Holds the client that tasks, futures and pipelines use when the program names none."""

from __future__ import annotations

from typing import TYPE_CHECKING

from titan.common.singletons import singleton

if TYPE_CHECKING:
    from titan.sdk.sync_client import TitanClient


@singleton
def default_client(pid: int) -> TitanClient:  # noqa: ARG001 - a fork needs its own
    """Return the client of this process, and open it on first use."""
    from titan.sdk.sync_client import TitanClient

    return TitanClient()
