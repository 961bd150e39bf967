"""Nodes: results that are not there yet, in the graph of a pipeline."""

from __future__ import annotations

import contextvars
import operator
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Protocol, TypeVar

from titan.errors import UserError
from titan.sdk.task.context import task_attempt
from titan.spec.call_values import NoValue

if TYPE_CHECKING:
    from titan.sdk.graph.task import Task

F = TypeVar("F")
R_co = TypeVar("R_co", covariant=True)


class NotThereYet(UserError, TypeError):
    """A node was used as a value. Pass it to a task, which receives the value."""

    code = "not_there_yet"


# While the arguments of an open run's call are pickled: gives the placeholder for a future or a handle.
placing: contextvars.ContextVar[Callable[[Any], object] | None] = contextvars.ContextVar(
    "titan_placing", default=None
)


def as_argument(future: Any) -> tuple[Any, ...]:
    """What a future is pickled as: a placeholder among arguments, and its value in a task's result."""
    if (place := placing.get()) is not None:
        return operator.getitem, ((place(future),), 0)
    if task_attempt():
        try:
            read = getattr(future, "_unchanged_result", future.result)
            return operator.getitem, ((read(),), 0)
        except Exception as error:
            raise NoValue(error) from None
    raise TypeError(f"{future!r} can be an argument only of task.submit or task.map")


class Graph(Protocol):
    """Where calls become nodes: the pipeline of a `with` block."""

    def add(self, task: Task[..., F], args: Any, kwargs: Any) -> Node[F]:
        """Make a node of a call."""


_graph: contextvars.ContextVar[Graph | None] = contextvars.ContextVar("titan_graph", default=None)


def _is_building() -> bool:
    """Whether this is a pipeline's block, where a node looks like its value."""
    return _graph.get() is not None


class Pending:
    """A node or the future of one call. As an argument, it stands for the result of its job."""

    __slots__ = ()


class Node(Pending, Generic[R_co]):
    """A task call in a pipeline's DAG: a job, and a placeholder for its result.

    Passing a node to another task, even inside a list or dictionary, creates a dependency.
    """

    __slots__ = ("id", "parents", "task")

    def __init__(self, job_id: str, task: Task[Any, R_co], parents: tuple[Node[Any], ...]) -> None:
        self.id = job_id
        self.task = task
        self.parents = parents  # in the order in which the call refers to them, then `after`

    def __repr__(self) -> str:
        return f"<node {self.id}>"

    def _refuse(self, *_: object) -> NoReturn:
        raise NotThereYet(
            f"{self.id!r} has not run yet, so its result cannot be used here",
            hint="pass it to a task; code that branches on a result must run in a task",
        )

    def __eq__(self, other: object) -> bool:
        if self is not other and not isinstance(other, Node) and _is_building():
            self._refuse()
        return self is other

    __hash__ = object.__hash__

    def __format__(self, form: str) -> str:
        return self._refuse() if _is_building() else format(repr(self), form)

    # What a value might be asked for by mistake. Among nodes equality is that of objects.
    __bool__ = __iter__ = __len__ = __getitem__ = __contains__ = _refuse
    __int__ = __float__ = __index__ = __call__ = _refuse
    __add__ = __radd__ = __sub__ = __rsub__ = __mul__ = __rmul__ = _refuse
    __truediv__ = __rtruediv__ = __floordiv__ = __mod__ = __neg__ = __abs__ = _refuse
    __lt__ = __le__ = __gt__ = __ge__ = __and__ = __or__ = __xor__ = _refuse
