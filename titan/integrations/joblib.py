"""A joblib back end. Importing this module registers it: `with joblib.parallel_config("titan"):`."""

from __future__ import annotations

import collections
import contextlib
import functools
import os
import secrets
import threading
import traceback
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from pathlib import Path
from types import FunctionType, MethodType
from typing import TYPE_CHECKING, Any, Final, Unpack

from joblib.parallel import AutoBatchingMixin, ParallelBackendBase, register_parallel_backend

from titan.common.shared_memory import expects_shared_maps
from titan.common.user_log import warn
from titan.limits import CALL_BLOBS_MAX, CALL_VALUE_BYTES_MAX

if TYPE_CHECKING:  # A worker's process imports this module, and needs no client.
    from titan.integrations.futures import ExecutorOptions, TitanExecutor

_PROGRAM: Final = secrets.token_hex(8)
_OF_DATA: Final = ("numpy", "pandas", "scipy", "pyarrow", "polars", "torch", "xarray")
_ITEMS_MANY: Final = 1000  # a container of so many is data itself
_DEPTH: Final = 3


class TitanBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """Runs each `Parallel` as one run. Further arguments of `parallel_config` go to `TitanExecutor`."""

    default_n_jobs = -1
    supports_retrieve_callback = True
    uses_threads = False
    supports_sharedmem = False

    def __init__(
        self, nesting_level: int | None = None, **options: Unpack[ExecutorOptions]
    ) -> None:
        super().__init__(nesting_level=nesting_level)
        self._options: ExecutorOptions = {"name": "joblib", **options}
        # Nested and concurrent loops share this object, so one may close the executor of another.
        self._executor: TitanExecutor | None = None
        self._limit: int | None = None
        self._lock = threading.RLock()

    def __reduce__(self) -> tuple[Any, ...]:
        """Some callers send their configuration along, and neither a client nor a run can travel."""
        return TitanBackend, (self.nesting_level,)

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """Negative numbers count back from the cluster's slots."""
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        n_jobs = self.default_n_jobs if n_jobs is None else n_jobs
        if n_jobs > 0:
            return n_jobs
        from titan.integrations.futures import cluster_slots

        # With 1, joblib would run everything locally, even while a pool is yet to start its workers.
        return max(2, cluster_slots(self._options.get("client")) + 1 + n_jobs)

    def configure(self, n_jobs: int | None = 1, parallel: Any = None, **hints: Any) -> int:
        """With a negative `n_jobs`, joblib's `pre_dispatch` is the only limit."""
        self.parallel = parallel
        if hints.get("prefer") == "threads" and (place := _place_in_users_code()):
            _warn_of_threads(place)
        count = self.effective_n_jobs(n_jobs)
        self._limit = count if n_jobs is not None and n_jobs > 0 else None
        return count

    def submit(
        self, func: Callable[[], Any], callback: Callable[[Future[Any]], object] | None = None
    ) -> Future[Any]:
        """Runs a batch as one job."""
        data = _shared_data(func)
        with self._lock:
            self._executor = self._executor or self._new_executor()
            before = expects_shared_maps.set(True)
            try:
                future = self._executor.submit(batch, func, **data)
            finally:
                expects_shared_maps.reset(before)
        if callback is not None:
            Future.add_done_callback(future, callback)  # joblib restores the order of the results
        return future

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        """The batch's results, or its exception."""
        return out.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """Cancels the run after an error, a timeout or Ctrl-C."""
        if (executor := self._take_executor()) is not None:
            executor.terminate_workers()

    def terminate(self) -> None:
        """Closes the run."""
        if (executor := self._take_executor()) is not None:
            executor.shutdown()
        self.reset_batch_stats()

    def _new_executor(self) -> TitanExecutor:
        from titan.integrations.futures import TitanExecutor

        options = self._options.copy()
        # As with joblib's own back end, a program's loops share processes, which divide the CPUs. Those
        # of a task must be the same in a retry. A variable would be part of a cache key.
        if "TITAN_ATTEMPT" not in os.environ and not options.get("cache"):
            group = f"{_PROGRAM}/{self._limit or ''}"
            options["env"] = {"TITAN_PROCESS_GROUP": group, **(options.get("env") or {})}
        return TitanExecutor(self._limit, **options)

    def _take_executor(self) -> TitanExecutor | None:
        with self._lock:
            executor, self._executor = self._executor, None
        return executor


def _place_in_users_code() -> str:
    """Where the loop is. "" in a library, which knows that `prefer` promises no shared memory."""
    for frame, line in traceback.walk_stack(None):
        module, file = frame.f_globals.get("__name__", ""), frame.f_code.co_filename
        if module != __name__ and module.partition(".")[0] != "joblib":
            return "" if "-packages" in file else f"{Path(file).name}:{line}"
    return ""


@functools.lru_cache(maxsize=64)
def _warn_of_threads(place: str) -> None:
    warn(
        "preferred_threads",
        f"{place} prefers threads, but its calls run on workers with copies of their "
        f"arguments, so changes to those are lost; to share them, use require='sharedmem', "
        f"which runs here",
    )


def _shared_data(calls: Any) -> dict[str, Any]:
    """The large data that other batches may have too. As an argument of its own, each is stored once."""
    found, counts = {}, collections.Counter[int]()
    items = getattr(calls, "items", ())
    functions = {id(one[0]): one[0] for one in items}
    for part in (*functions.values(), *(one[1:] for one in items)):
        for key, one in {id(it): it for it in _data_in(part, _DEPTH)}.items():
            found[key] = one
            counts[key] += len(items) if callable(part) else 1
    shared = [key for key, count in counts.items() if count >= min(2, len(items))]
    return {f"data_{n}": found[key] for n, key in enumerate(shared[: CALL_BLOBS_MAX // 4])}


def _data_in(value: Any, depth: int) -> Iterator[Any]:
    kind = type(value)
    if kind in (str, bytes):
        yield from [value] * (len(value) > CALL_VALUE_BYTES_MAX)
    elif kind in (list, tuple, dict, set) and len(value) >= _ITEMS_MANY:
        yield value
    elif str(kind.__module__).partition(".")[0] in _OF_DATA and hasattr(kind, "shape"):
        size = getattr(value, "nbytes", None) if hasattr(kind, "nbytes") else None
        yield from [value] * (type(size) is not int or size > CALL_VALUE_BYTES_MAX)
    elif depth and kind not in (int, float):
        for one in _parts_of(value):
            yield from _data_in(one, depth - 1)


def _parts_of(value: Any) -> Iterable[Any]:
    kind = type(value)
    if kind in (list, tuple, dict):
        return value.values() if kind is dict else value  # type: ignore[no-any-return]
    if kind is functools.partial:
        return value.func, *value.args, *value.keywords.values()
    if kind is MethodType:
        return getattr(value.__self__, "__dict__", {}).values()
    if kind is not FunctionType or (
        value.__module__ != "__main__" and "<" not in value.__qualname__
    ):
        return ()
    found = [value.__globals__.get(one) for one in value.__code__.co_names]
    for cell in value.__closure__ or ():
        with contextlib.suppress(ValueError):  # not assigned yet
            found.append(cell.cell_contents)
    return found


def batch(calls: Callable[[], Any], **_data: Any) -> Any:
    """Runs on the worker, which imports this module for it. Nested loops can then name the back end."""
    return calls()


register_parallel_backend("titan", TitanBackend)
