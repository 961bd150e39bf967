"""The SDK's one entry to this package. Importing the SDK loads it, so it defers most of its imports."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

from titan.compat.calls import imports
from titan.sdk.edition import Behavior

if TYPE_CHECKING:
    from pathlib import Path
    from types import CodeType, FunctionType

    from titan.calls.contents import Contents
    from titan.sdk.edition import Carried, Send
    from titan.sdk.futures.future import JobFuture
    from titan.sdk.graph.pipeline import Revise
    from titan.sdk.graph.task import Task
    from titan.sdk.task.call_order import CallOrder
    from titan.sdk.task.steps import Steps
    from titan.spec.model import Input


class OlderBehavior(Behavior):
    """What editions 1 and 2 do."""

    names_detached_functions = shares_state_in_maps = tolerates_caught_errors = False
    compares_agent_inputs = imports_only_on_request = False
    import_watcher = imports

    def begin(self) -> None:
        imports.watch()

    def preload(self) -> None:
        from titan.compat.calls import marks  # noqa: F401

    def end(self) -> None:
        if adapters := sys.modules.get("titan.compat.agents.entry"):
            adapters.undo_preparations()
        imports.unwatch()

    def edition_of_calls(self) -> int:
        return 1

    def note_task(self, function: Callable[..., Any]) -> None:
        imports.note_script(function)

    def saved_inputs(
        self, task: Task[..., Any], options: dict[str, Any], inputs: dict[str, Input]
    ) -> dict[str, Input]:
        from titan.compat.calls import entry

        entry.prepare_saved(task, options, inputs)
        return inputs

    def check_script(self, script: Path) -> None:
        from titan.compat.calls import entry

        entry.check_guard(script)

    def check_function(self, task: Task[..., Any], *, is_by_name: bool) -> None:
        from titan.compat.calls import entry

        entry.check_function(task, is_by_name=is_by_name)

    def check_initializer(self, task: Task[..., Any], function: Any, contents: Contents) -> None:
        from titan.compat.calls import entry

        entry.warn_of_initializer(task, function, contents)

    def other_name(self, function: Callable[..., Any]) -> str:
        from titan.compat.calls import entry

        return entry.assigned_name(function)

    def imported(
        self, function: FunctionType, *, is_initializer: bool
    ) -> Callable[..., Any] | None:
        from titan.compat.calls import entry

        return entry.imported_for_executor(function, is_initializer=is_initializer)

    def may_reuse_pickle(self, code: CodeType) -> bool:
        """The calls of a process share one copy, so it must assign no variable."""
        from titan.compat.calls import lookups

        return lookups.only_reads(code)

    def submit_call(
        self, task: Task[..., Any], code: Callable[[], Any], send: Send
    ) -> JobFuture[Any]:
        from titan.compat.calls import entry

        return entry.submit_call(task, code, send)

    def submit_map(
        self, task: Task[..., Any], code: Any, rest: Sequence[Any], send: Send
    ) -> JobFuture[Any]:
        from titan.compat.calls import entry

        return entry.submit_map(task, code, rest, send)

    def carried(
        self,
        task: Task[..., Any],
        args: Sequence[Any],
        contents: Contents | None,
        *,
        has_inputs: bool,
        revise: Revise | None,
    ) -> Carried:
        from titan.calls import inherited
        from titan.compat.calls import entry

        code = entry.code_in(contents, has_inputs=has_inputs)
        variables, state = entry.inherited_variables(task, args, contents, code=code), b""
        if task._inherits or inherited.running:
            state = inherited.of_process(variables, with_decimals=task._sets_decimals)
        return variables, state, None if revise is None else revise(code)

    def applied(self, carried: Mapping[Any, Any]) -> contextlib.AbstractContextManager[object]:
        from titan.compat.calls import entry

        return entry.applied(carried) if carried else contextlib.nullcontext()

    def may_describe_future(self) -> bool:
        from titan.compat.calls import entry

        return entry.is_printing(sys._getframe(2))

    def key_variables(self, task: Task[..., Any]) -> Mapping[str, bytes]:
        from titan.compat.calls import entry

        return entry.variables_of(task)

    def key_parts(self, value: Any) -> list[Any] | None:
        is_imported = type(value).__module__ == "titan.sdk.futures.imported_script"
        return list(value.key_parts()) if is_imported else None

    def known_defaults(self, function: Any) -> set[str]:
        from titan.compat.calls import entry

        return entry.literal_defaults(function)

    def is_as_imported(self, function: Any) -> bool:
        from titan.compat.calls import entry

        return entry.is_as_imported(function)

    def reached_code(self, function: FunctionType) -> tuple[Iterable[str], list[object]] | None:
        from titan.compat.calls import entry

        return entry.reached_code(function)

    def order_class(self, _base: type[CallOrder], /) -> type[CallOrder]:
        from titan.compat.steps.call_order import OlderCallOrder

        return OlderCallOrder

    def steps_class(self, _base: type[Steps], /) -> type[Steps]:
        from titan.compat.steps.steps import OlderSteps

        return OlderSteps

    def adapter_class(self, name: str) -> type | None:
        from titan.compat.agents import entry

        return entry.class_for(name)

    def note_adapter(self, framework: str) -> None:
        from titan.compat.agents import entry

        entry.prepare(framework)
