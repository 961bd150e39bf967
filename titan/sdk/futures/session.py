"""The open run of this process, or of this attempt of a task, which `task.submit` adds its calls to."""

from __future__ import annotations

import atexit
import functools
import itertools
import operator
import os
import re
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from titan.sdk.futures import temporary_cluster
from titan.sdk.futures.future import JobFuture, TaskFuture, unseen_failures
from titan.sdk.graph import main_guard
from titan.sdk.open_runs.run import OpenRun
from titan.sdk.task.context import attempt_id
from titan.spec.namespaces import VARIABLE
from titan.user_log import UserLog

if TYPE_CHECKING:
    from titan.sdk.graph.pipeline import Revise
    from titan.sdk.graph.task import Task
    from titan.sdk.sync_client import TitanClient

_log = UserLog(__name__)
_CONTAINERS: Final = (list, tuple, dict)
_DEPTH_MAX, _SEARCHED_MAX = 4, 256
NewFuture = Callable[..., JobFuture[Any]]


class _ProcessRun(OpenRun):
    """Sends calls at once, since the cluster knows which can start. It shows what they print."""

    _is_implicit = True

    def __init__(self) -> None:
        super().__init__(_name(), keep_files=True)
        self.reader = _reader(_key())


_lock = threading.RLock()
_runs: dict[tuple[object, ...], _ProcessRun] = {}


def submit(
    task: Task[..., Any],
    args: Sequence[Any],
    kwargs: Mapping[str, Any],
    *,
    future: NewFuture = JobFuture,
    revise: Revise | None = None,
) -> JobFuture[Any]:
    """Add a call."""
    run = _current()
    made = future(task, run.reader, cancel=run._thread.cancel_call)
    run._submit(made, task, args, kwargs, revise=revise)
    return made


def _key() -> tuple[object, ...]:
    """A notebook or a test may choose another cluster or namespace at any time."""
    variables = ("TITAN_MASTERS", "TITAN_HOST", "TITAN_PORT", VARIABLE)
    return (os.getpid(), *map(os.environ.get, variables))


@functools.lru_cache(maxsize=1)
def _reader(_key: tuple[object, ...]) -> TitanClient:
    """Downloads large results from the cluster and namespace of this moment."""
    from titan.sdk.sync_client import TitanClient

    return TitanClient()


def _current() -> _ProcessRun:
    if (run := _runs.get(_key())) is not None and not run._sender.is_closing:
        return run
    main_guard.refuse_while_importing()  # before a cluster is looked for or started
    with _lock:
        if not attempt_id(os.environ):
            temporary_cluster.start_if_needed()
        if (run := _runs.get(_key())) is None or run._sender.is_closing:
            run = _runs[_key()] = _ProcessRun()
        return run


def _name() -> str:
    file = getattr(sys.modules.get("__main__"), "__file__", None)
    name = Path(file).stem if file else "notebook" if "ipykernel" in sys.modules else "python"
    return re.sub(r"[^A-Za-z0-9._-]", "-", name).strip("._-")[:100] or "python"


def resolved(value: Any) -> Any:
    """A task's result with the values of its futures, for serializers other than pickle."""
    if not _runs or isinstance(value, TaskFuture):
        return value._unchanged_result() if isinstance(value, TaskFuture) else value
    if type(value) in (list, tuple):
        items = [resolved(one) for one in value]
        return value if all(map(operator.is_, items, value)) else type(value)(items)
    if type(value) is dict:
        entries = {key: resolved(one) for key, one in value.items()}
        return value if all(map(operator.is_, entries.values(), value.values())) else entries
    return value


def wait_for(after: Any) -> None:
    """For a direct call of a task with this option. Raises the error of a future that fails."""
    for one in after if type(after) in (list, tuple, set) else [after]:
        if isinstance(one, TaskFuture):
            one._await_success()


def as_value(argument: Any, *, depth: int = 0) -> Any:
    """For a direct call of a task: with results in place of its futures, in the usual containers."""
    if (kind := type(argument)) not in _CONTAINERS or depth == _DEPTH_MAX:
        return argument.result() if isinstance(argument, TaskFuture) else argument
    items = argument.values() if kind is dict else argument
    # A large one is all data or all futures, and a direct call must stay cheap.
    is_large = len(items) > _SEARCHED_MAX >> 2 * depth
    kinds = set(map(type, itertools.islice(items, 1) if is_large else items))
    is_nested = not is_large and not kinds.isdisjoint(_CONTAINERS)
    if not is_nested and not any(issubclass(one, TaskFuture) for one in kinds):
        return argument
    values = [as_value(one, depth=depth + 1) for one in items]
    if all(map(operator.is_, values, items)):
        return argument
    return dict(zip(argument, values, strict=True)) if kind is dict else kind(values)


def finish(*, cancels: bool = False) -> list[JobFuture[Any]]:
    """Wait for all calls and close their runs. Later calls start another.

    Returns the calls that failed without anything asking for their result.
    """
    with _lock:
        runs = [run for key, run in _runs.items() if key[0] == os.getpid()]
        _runs.clear()
    for run in runs:
        run.cancel() if cancels else run.close()
    return _take_unseen()


def finish_task() -> None:
    """The task's function has returned. It fails with an error of its calls that it has not seen."""
    if (unseen := finish()) and (error := unseen[0]._failure()) is not None:
        error.add_note(f"raised by {unseen[0].job_id}; nothing asked for the result of that call")
        raise error


def _take_unseen() -> list[JobFuture[Any]]:
    unseen = list(unseen_failures)
    unseen_failures.clear()
    return unseen


@atexit.register
def report_unseen() -> None:
    """A program that never looks at a future would otherwise end as if the call had succeeded."""
    if unseen := _take_unseen():
        job, error = unseen[0].job_id, unseen[0]._failure()
        text = str(error) if getattr(error, "job", "") else f"{job}: {error!r}"
        more = f" So did {len(unseen) - 1} more." if unseen[1:] else ""
        _log.warning("titan: a call failed, and nothing asked for its result: %s.%s", text, more)


os.register_at_fork(after_in_child=unseen_failures.clear)
