"""`RunChange`, which a watch yields, and the filters of runs by their labels."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from titan.api.jobs import JobView
from titan.api.runs import RunView
from titan.spec.model import Scalar
from titan.spec.shown_values import as_text


class RunChange(NamedTuple):
    """A run's current state and the jobs that changed. The first update has all jobs."""

    run: RunView
    jobs: tuple[JobView, ...]


def label_filters(labels: Mapping[str, Scalar] | Iterable[str]) -> tuple[str, ...]:
    """Filters by labels or parameters, as they travel."""
    if isinstance(labels, Mapping):
        given = labels.items()
        return tuple(key if value is None else f"{key}={as_text(value)}" for key, value in given)
    return (labels,) if isinstance(labels, str) else tuple(labels)
