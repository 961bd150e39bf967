"""The stored record of a storage budget."""

from __future__ import annotations

from typing import ClassVar

import msgspec


class StorageAccount(msgspec.Struct, kw_only=True):
    """The budgets of a namespace or of the cluster."""

    since: ClassVar[int] = 7
    memory_bytes: int = 0  # 0: the default
    disk_bytes: int = 0
    # A running total of what apply has created from small commands: runs of saved pipelines, `foreach`
    # instances and cached outputs. The leader moves the maximum as it measures; None: not measured yet.
    expanded_bytes: int = 0
    expanded_bytes_max: int | None = None
    # The usage that was already above the memory budget when the budget took effect, else 0. Work under
    # way may grow from there.
    baseline_bytes: int | None = None
