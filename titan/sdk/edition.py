"""The edition that this program follows. Its calls and steps, and the jobs that it submits, inherit it.

No other module of the SDK asks for it: they call the methods of `behavior()`.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

from titan.calls import maps
from titan.errors import TitanError
from titan.project.edition import choose_edition, current_edition, follows_contract, in_edition
from titan.sdk.runtime import runtime

if TYPE_CHECKING:
    from pathlib import Path
    from types import CodeType, FunctionType

    from titan.calls.contents import Contents
    from titan.sdk.futures.future import JobFuture
    from titan.sdk.graph.pipeline import Revise
    from titan.sdk.graph.task import Task
    from titan.sdk.task.call_order import CallOrder
    from titan.sdk.task.steps import Steps
    from titan.spec.model import Input, JobSpec

    Send = Callable[..., JobFuture[Any]]
    # Environment variables, `Call.inherited`, and what replaces the first arguments.
    Carried = tuple[dict[str, str], bytes, Sequence[Any] | None]

__all__ = [
    "behavior",
    "current_edition",
    "follows_contract",
    "in_edition",
    "prepare_process",
    "use_edition",
]


class Behavior:
    """What edition 3 does wherever editions differ. `titan.compat.behavior` overrides all of it."""

    names_detached_functions = True  # so that a repair can give their calls new code
    shares_state_in_maps = True  # A map of scalars reads its function and project once.
    tolerates_caught_errors = True  # see `Rule.CAUGHT_CALL_ERRORS`
    compares_agent_inputs = True
    imports_only_on_request = True  # see `Rule.DECLARED_SCRIPT_IMPORT`
    import_watcher: Any = None  # It knows the source that each module had at its import.

    def begin(self) -> None:
        """Prepare the process for this edition."""

    def preload(self) -> None:
        """Import what every call needs, so that the forks of a warm interpreter need not."""

    def end(self) -> None:
        """Undo `begin`, because the program has another edition after all."""

    def edition_of_calls(self) -> int:
        """Return the edition of the jobs that calls become."""
        return current_edition()

    def note_task(self, function: Callable[..., Any]) -> None:
        """Note that the function is becoming a task."""

    def saved_inputs(
        self, task: Task[..., Any], options: dict[str, Any], inputs: dict[str, Input]
    ) -> dict[str, Input]:
        """Return the parameters of a task that is saved as a pipeline, and complete its options."""
        from titan.calls.signature import with_json_types

        return with_json_types(task.__wrapped__, inputs)

    def check_script(self, script: Path) -> None:
        """Raise `UserError` if workers must not import the script."""

    def check_function(self, task: Task[..., Any], *, is_by_name: bool) -> None:
        """Raise `UserError` if the task cannot be submitted."""

    def check_initializer(self, task: Task[..., Any], function: Any, contents: Contents) -> None:
        """Warn of what an executor's initializer loses on its way."""

    def other_name(self, function: Callable[..., Any]) -> str:
        """Return a name for workers to import, if its own leads to other code."""
        return ""

    def imported(
        self, function: FunctionType, *, is_initializer: bool
    ) -> Callable[..., Any] | None:
        """Return a stand-in for a script's function that workers import unasked, if they do."""
        return None

    def may_reuse_pickle(self, code: CodeType) -> bool:
        """Tell whether calls may share one pickle of a function with this code."""
        return True

    def submit_call(
        self, task: Task[..., Any], code: Callable[[], Any], send: Send
    ) -> JobFuture[Any]:
        """Submit a call of the function that `code` returns."""
        return send(maps.once(maps.CALLER_STATE, "function", code, variant=code))

    def submit_map(
        self, task: Task[..., Any], code: Any, rest: Sequence[Any], send: Send
    ) -> JobFuture[Any]:
        """Submit the job of a map over a future, with the `rest` of its arguments."""
        return send((code, {}), *rest)

    def carried(
        self,
        task: Task[..., Any],
        args: Sequence[Any],
        contents: Contents | None,
        *,
        has_inputs: bool,
        revise: Revise | None,
    ) -> Carried:
        """Return what a call takes along from its caller's process."""
        return {}, b"", None

    def applied(self, carried: Mapping[Any, Any]) -> contextlib.AbstractContextManager[object]:
        """Apply the globals that a map's job has got from its caller, whose edition may be older."""
        return _older().applied(carried) if carried else contextlib.nullcontext()

    def may_describe_future(self) -> bool:
        """Tell `TaskFuture.__str__` whether it may return a description."""
        return True

    def key_variables(self, task: Task[..., Any]) -> Mapping[str, bytes]:
        """Return the environment variables that are part of a cached task's key."""
        return {}

    def key_parts(self, value: Any) -> list[Any] | None:
        """Return what identifies a stand-in from `imported`, or None for any other value."""
        return None

    def known_defaults(self, function: Any) -> set[str]:
        """Return the parameters whose default is known to be the same on a worker."""
        return set()

    def is_as_imported(self, function: Any) -> bool:
        """Tell whether a copy of the script's function is known to do what the imported one does."""
        return False

    def reached_code(self, function: FunctionType) -> tuple[Iterable[str], list[object]] | None:
        """Return the modules and globals that a call can use, or None if all of them count."""
        return None

    def order_class(self, base: type[CallOrder], /) -> type[CallOrder]:
        """Return the class that keeps an attempt's calls and history."""
        return base

    def steps_class(self, base: type[Steps], /) -> type[Steps]:
        """Return the class that records an attempt's steps."""
        return base

    def adapter_class(self, name: str) -> type | None:
        """Return the subclass that replaces this public class of an agent adapter, if there is one."""
        return None

    def note_adapter(self, framework: str) -> None:
        """Note that a job has imported the adapter of this framework."""


_CONTRACT: Final = Behavior()
_loaded: Final[list[Behavior]] = []  # holds that of editions 1 and 2 once it was needed


def behavior() -> Behavior:
    """Return the behavior of this program's edition."""
    return _CONTRACT if follows_contract() else _older()


def _older() -> Behavior:
    if not _loaded:
        _loaded[:] = [runtime().older_editions()]
    return _loaded[0]


def with_edition(spec: JobSpec) -> JobSpec:
    """Give a job the program's edition. A declaration may precede `use_edition`, so it loads nothing."""
    if not follows_contract():
        return spec
    from titan.project import defaults

    return defaults.with_edition(spec, current_edition())


def note_task(function: Callable[..., Any]) -> None:
    """Tell the behavior of a new task, unless that would load it."""
    if _loaded:
        behavior().note_task(function)


def use_edition(edition: int) -> None:
    """Chooses the edition of a lone script or notebook. Call it right after the import.

        from titan.sdk import use_edition

        use_edition(3)

    It applies to the whole process, and to the calls and jobs that the process submits afterwards.
    It takes precedence over `edition` under `[tool.titan]`, where a project sets its edition.

    Raises `UserError` for an unknown edition.
    """
    choose_edition(edition)
    prepare_process()


def prepare_process() -> None:
    """Begin the program's edition, and end the one that was assumed before."""
    # A submission reports an invalid edition. A script that is about to call `use_edition` must not
    # depend on `titan.compat`.
    with contextlib.suppress(TitanError, ModuleNotFoundError):
        chosen = behavior()
        if _loaded and chosen is not _loaded[0]:
            _loaded[0].end()
        chosen.begin()
