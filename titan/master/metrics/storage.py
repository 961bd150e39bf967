"""Storage usage and budgets for `/metrics`."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from titan.api.storage import WHOLE_CLUSTER
from titan.master.metrics.exposition import family, line
from titan.master.storage.monitor import StorageMonitor

_GAUGES: Final = (
    (
        "titan_storage_used_bytes",
        "bytes",
        "Storage usage by namespace; the cluster total has no namespace label.",
    ),
    (
        "titan_storage_budget_bytes",
        "budget_bytes",
        "Storage budget: the usage at which new work is rejected.",
    ),
)


def storage_figures(monitor: StorageMonitor) -> Iterator[str]:
    """Yields the metric families."""
    views = monitor.views()
    for name, field, about in _GAUGES:
        lines = [
            line(name, getattr(view, f"{kind}_{field}"), _labels(view.name) | {"resource": kind})
            for view in views
            for kind in ("memory", "disk")
        ]
        yield family(name, "gauge", about, lines)
    name, about = "titan_storage_refusals_total", "Writes and uploads refused by a storage budget."
    yield family(name, "counter", about, [line(name, monitor.refused_total, {})])


def _labels(name: str) -> dict[str, str]:
    return {} if name == WHOLE_CLUSTER else {"namespace": name}
