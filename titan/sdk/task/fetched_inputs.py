"""Fetches the results that a call takes, when they are too large together to travel with its order."""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import TYPE_CHECKING

from titan.sdk.runtime import default_link

if TYPE_CHECKING:
    from titan.api.jobs import ResultView


def fetch_inputs(run: str, jobs: Sequence[str], *, large: Container[int]) -> list[ResultView]:
    """`large`: the positions of those that the worker has downloaded.

    Raises `LookupError` if one of the jobs has no result, and the client's errors.
    """
    link = default_link()
    views = link.call(link.cluster.result_views(run, jobs))
    for place, view in enumerate(views):
        if place not in large and (view.state != "COMPLETED" or view.blob is not None):
            raise LookupError(f"{view.id}, whose result is an argument, is {view.state}")
    return views
