"""What a user's step does beside returning, and how a replay repeats it.

Files are always restored. Memory is restored only inside an agent's tool or node, by its adapter.
Elsewhere there is only a warning: released programs can rely on a replay leaving their variables alone.
"""

from __future__ import annotations

import contextlib
import inspect
import io
import os
import pickle
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextvars import ContextVar
from itertools import islice, pairwise
from typing import Any, Final, Protocol

from titan.calls.variables import variables_of
from titan.common.user_log import warn
from titan.compat.steps.attempt import WrittenFiles, has_open_files
from titan.compat.steps.journal import refuse
from titan.compat.steps.open_objects import open_state
from titan.limits import FAILED_STEP_EFFECTS_BYTES_MAX, FAILED_STEP_FILES_MAX
from titan.sdk.task.files.changes import FileChange
from titan.sdk.task.step_effects import Effects
from titan.sdk.task.step_inputs import is_library
from titan.sdk.task.turns import is_main_coroutine

_GLANCE_ITEMS_MAX: Final = 32
_GLANCE_DEPTH: Final = 2


class StepMemory(Protocol):
    """How an adapter restores what a user's step changes in memory, inside one of its calls."""

    def watched(self) -> contextlib.AbstractContextManager[None]:
        """Around the step's function, and around each item of its stream."""

    def record(self) -> object:
        """What to keep with the step."""

    def replay(self, recorded: Any, /) -> None:
        """In place of the step. Raises `Conflict` if it cannot."""


# Gets a step's name, its key, and its function with the arguments.
StepWatcher = Callable[[str, str, object], StepMemory]
step_watcher: ContextVar[StepWatcher | None] = ContextVar("step watcher", default=None)


class StepEffects:
    """Of one step. Create and use it in the context of the step's caller."""

    def __init__(
        self,
        name: str,
        key: str,
        work: Callable[..., Any],
        call: tuple[Sequence[Any], Mapping[str, Any]],
    ) -> None:
        self._work, self._call = work, call
        watcher = step_watcher.get()
        self._memory = None if watcher is None else watcher(name, key, (work, *call))
        is_main = threading.current_thread() is threading.main_thread() and is_main_coroutine()
        self.files = WrittenFiles(has_company=not (is_main or watcher))
        self._changed: dict[str, object] = {}
        self._ends: list[int] = []
        self._parts: Iterator[Sequence[FileChange]] = iter(())  # that a replay has yet to repeat

    @contextlib.contextmanager
    def watched(self) -> Iterator[None]:
        """Around the step's function."""
        before = {name: _glance(one) for name, one in self._variables().items()}
        memory = self._memory.watched() if self._memory else contextlib.nullcontext()
        with memory, self.files.watched():
            yield
        self._ends.append(len(self.files.changes))
        for name, one in self._variables().items():
            if before.get(name) not in (None, _glance(one)):  # None: it is made on first use
                self._changed[name] = one

    def around_item(self) -> contextlib.AbstractContextManager[None]:
        """Of its stream. That of a model's client has no effects."""
        work = inspect.unwrap(self._work)
        is_code = inspect.isgeneratorfunction(work) or inspect.isasyncgenfunction(work)
        return self.watched() if is_code else contextlib.nullcontext()

    def made(self, result: object = None) -> Effects:
        """So far. A changed object that it returns is restored as its result."""
        lost = (name for name, one in self._changed.items() if one is not result)
        memory = self._memory.record() if self._memory else None
        files = tuple(self.files.changes)
        stores = (
            name
            for name, one in self._changed.items()
            if (state := open_state(one)) and state.holds_data and "cache" not in name.lower()
            if isinstance(one, io.IOBase) or files or has_open_files()  # else it is on a volume
        )
        ends = self._ends if files else ()
        return Effects(b"", files, memory, next(lost, ""), ends, next(stores, ""))

    def before_error(self) -> bytes:
        """For the task's history, which has little room. No bytes if there are none."""
        if not any(made := self.made()._replace(ends=())):
            return b""
        if len(data := pickle.dumps(made)) <= FAILED_STEP_EFFECTS_BYTES_MAX:
            return data
        latest = {(one.place, one.path or at): one for at, one in enumerate(made.files)}
        if len(latest) > FAILED_STEP_FILES_MAX:
            return pickle.dumps(
                made._replace(files=(), store=f"{len(latest)} files in a failed step")
            )
        files = [
            one._replace(content=b"", loss="its step has failed") if one.mode else one
            for one in latest.values()
        ]
        return pickle.dumps(made._replace(files=files))

    def repeat(self, recorded: Effects) -> None:
        """Raises `Conflict` if it cannot."""
        if recorded.store:
            why = f"what an earlier attempt wrote to {recorded.store} cannot be restored"
            refuse(why, hint="open a named file inside the step, and start a new run")
        bounds = pairwise((0, *recorded.ends, None))
        self._parts = (recorded.files[start:end] for start, end in bounds)
        self.repeat_part()
        if self._memory is not None:
            self._memory.replay(recorded.memory)
        if recorded.variable:
            warn(
                "unrepeated_change",
                f"a replayed step does not change {recorded.variable} again; let the step return "
                "what later code needs",
            )

    def repeat_part(self, *, is_last: bool = False) -> None:
        """Before an item of its stream, or at the end of that."""
        for part in islice(self._parts, None if is_last else 1):
            self.files.repeat(part)

    def _variables(self) -> dict[str, Any]:
        if self._memory is not None:
            return {}
        work, (args, kwargs) = self._work, self._call
        given = (getattr(work, "__self__", None), *args, *kwargs.values())
        found = {f"the {type(one).__name__} that it is given": one for one in given}
        code = getattr(work, "__func__", work)
        if inspect.isfunction(code) and not is_library(str(code.__module__)):
            found |= variables_of(code)
            if "environ" in code.__code__.co_names:
                found["os.environ"] = hash(frozenset(os.environ.items()))
        return found


def _glance(value: Any, depth: int = _GLANCE_DEPTH) -> object:
    """Shows most changes to the user's data, at a small cost."""
    if value is None or type(value) in (str, int, bool):
        return value
    kind = type(value)
    if issubclass(kind, list | set):
        return len(value)
    if depth and (issubclass(kind, dict) or not is_library(str(kind.__module__))):
        with contextlib.suppress(TypeError, RuntimeError):  # it has slots, or a thread changes it
            items = value if issubclass(kind, dict) else vars(value)
            first = islice(dict.values(items), _GLANCE_ITEMS_MAX)
            return len(items), [_glance(one, depth - 1) for one in first]
    return repr(value) if kind is float else open_state(value) or id(value)
