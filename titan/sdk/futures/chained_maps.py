"""`g.map(f.map(future))`: a failed call of `f` fails only its own item.

The job of the first map has no result then. So that of the second runs however it ends, and reads the
outcomes itself.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from titan.sdk.futures.future import ItemsFailed
from titan.sdk.graph.node import Node
from titan.sdk.graph.task import Task
from titan.sdk.open_runs.edges import error_of
from titan.sdk.results import Results
from titan.sdk.runtime import default_link
from titan.sdk.task.context import identity


class Failed(NamedTuple):
    """An item whose call in an earlier map has failed."""

    job: str
    error: BaseException


class EarlierMap(NamedTuple):
    """Stands for the results of a map, whose job is a parent of the one that gets this."""

    job: str

    def outcomes(self, reader: Task[..., Any]) -> list[Any]:
        """Runs on a worker. Gives the result or `Failed` for each item."""
        link, me = default_link(), identity()
        results = Results(link.cluster)

        def read(jobs: list[str]) -> list[Any]:
            found = []
            for view in link.call(results.cluster.result_views(me.run, jobs)):
                node = Node(view.id, reader, ())
                if view.state == "COMPLETED":
                    data = link.call(results.content(me.run, view))
                    found.append(reader.typed_result(data, view.notes))
                else:
                    failed = link.call(results.failure(me.run, view, node))
                    found.append(Failed(view.id, error_of(failed)))
            return found

        # A map in another run has a job here that copies its result.
        parents: list[str] = list(link.call(link.cluster.job(me.job, me.run)).parents)
        (own,) = (one for one in parents if self.job in (one, one.rpartition(".from.")[0]))
        *others, whole = read([*(one for one in parents if one != own), own])
        for one in others:
            if type(one) is Failed:
                raise one.error
        if type(whole) is not Failed:
            return list(whole)
        if not isinstance(whole.error, ItemsFailed):
            raise whole.error
        if own != self.job or len(whole.error.args) != 2:
            raise ItemsFailed(str(whole.error))
        return read(list(whole.error.args[1]))
