"""A compatibility layer with the names, arguments and return values of Titan v1's client.

    from titan_sdk import TitanClient, TitanJob

Use `titan.sdk` in new code. `docs/reference/migrating-from-v1.md` lists the differences.
"""

from __future__ import annotations

from titan import _refuse_windows

_refuse_windows()

# ruff: noqa: E402
from titan_sdk.client import TITAN_HOST, TITAN_PORT, Accepted, TitanClient
from titan_sdk.job import TitanJob

__all__ = ["TITAN_HOST", "TITAN_PORT", "Accepted", "TitanClient", "TitanJob"]
