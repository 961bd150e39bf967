"""The validation of a pydantic-ai agent's output and tool arguments, where their types run code.

That is a step: in a retry, a default factory would give another ID, and a validator see later effects.
"""

from __future__ import annotations

import contextlib
import functools
import pickle
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

from pydantic_ai import RunContext, _output, tool_manager
from pydantic_core import PydanticCustomError, ValidationError

from titan.common.user_log import warn
from titan.compat.agents import keep_released_name
from titan.compat.agents.agent_hooks import only_reads
from titan.compat.agents.agent_work import AgentRun, Work, run_of
from titan.compat.agents.object_changes import View
from titan.compat.agents.outside_state import view_of_code
from titan.compat.steps import adapters
from titan.sdk import current

keep_released_name(globals())

_OF_FRAMEWORK: Final = ("pydantic", "pydantic_core", "pydantic_ai", "builtins", "collections")
_NO_SCHEMA: Final = ("metadata", "serialization", "default", "config")
# Takes the place of an output processor's `hook_validate`.
_INSTEAD: Final = ContextVar[Callable[..., Any] | None]("validates", default=None)


class _Postponed(BaseException):
    """Carries a validation out of synchronous code, since its step must be awaited."""

    def __init__(self, code: list[Any], validate: Callable[[], Any]) -> None:
        self.code, self.validate = code, validate


def record_validations(runs: Mapping[str | None, AgentRun]) -> None:
    """pydantic-ai's hooks around them also enclose other hooks. `runs`: by `run_id`."""
    usual_args = tool_manager.ToolManager._validate_tool_args
    usual_output = _output.run_output_validate_hooks

    async def validate_args(manager: Any, call: Any, tool: Any, ctx: Any, **how: Any) -> Any:
        run, validator = run_of(ctx, runs), tool.args_validator
        if run is None or ctx.partial_output or not (code := _code_of(validator)):
            return await usual_args(manager, call, tool, ctx, **how)

        def postpone(name: str, *args: Any, **more: Any) -> Any:
            raise _Postponed(code, functools.partial(getattr(validator, name), *args, **more))

        try:
            return await usual_args(manager, call, _validating_by(tool, postpone), ctx, **how)
        except _Postponed as postponed:
            due = postponed
        args = await _once(due, run, ctx, name=call.tool_name)
        tool = _validating_by(tool, lambda *_, **__: args)
        return await usual_args(manager, call, tool, ctx, **how)

    async def validate_output(capability: Any, *, do_validate: Any, **how: Any) -> Any:
        if run := run_of(ctx := how["run_context"], runs):
            do_validate = functools.partial(_validate_output, do_validate, run, ctx)
        return await usual_output(capability, do_validate=do_validate, **how)

    setattr(tool_manager.ToolManager, "_validate_tool_args", validate_args)  # noqa: B010
    for module in (_output, tool_manager):
        vars(module).update(run_output_validate_hooks=validate_output)
    for kind in (_output.ObjectOutputProcessor, _output.UnionOutputProcessor):
        setattr(kind, "hook_validate", _replaceable(kind.hook_validate))  # noqa: B010


def _validating_by(tool: Any, function: Callable[..., Any]) -> Any:
    methods = {
        one: functools.partial(function, one) for one in ("validate_json", "validate_python")
    }
    return replace(tool, args_validator=SimpleNamespace(**methods))


def _replaceable(usual: Callable[..., Any]) -> Callable[..., Any]:
    def hook_validate(processor: Any, *args: Any, **how: Any) -> Any:
        validate, instead = functools.partial(usual, processor, *args, **how), _INSTEAD.get()
        _INSTEAD.set(None)
        return instead(processor, validate) if instead else validate()

    return hook_validate


async def _validate_output(usual: Any, run: AgentRun, ctx: RunContext[Any], data: Any) -> Any:
    """`usual` also keeps which member of a union it has found, so a replay calls it too."""

    def postpone(processor: Any, validate: Callable[[], Any]) -> Any:
        members = getattr(processor, "_processors", {"": processor}).values()
        code = _code_of(*(one.validator for one in members))
        if code and not ctx.partial_output:
            raise _Postponed(code, validate)
        return validate()

    token = _INSTEAD.set(postpone)
    try:
        try:
            return await usual(data)
        except _Postponed as postponed:
            due = postponed
        found = await _once(due, run, ctx, name="output")
        _INSTEAD.set(lambda *_: found)
        return await usual(data)
    finally:
        _INSTEAD.reset(token)


async def _once(due: _Postponed, run: AgentRun, ctx: RunContext[Any], *, name: str) -> Any:
    name, outside, live = f"validate {name}", run.outside, list[Any]()
    outside.include(f"{name} {ctx.tool_name}", due.code)
    key = run.id, run.place_of(ctx), name, ctx.tool_call_id, ctx.tool_call_approved
    work = Work(run, ctx, name, key, tool=None)

    def look() -> View:
        """A validator may look up an object, which must not become a copy."""
        code = [getattr(one, "__func__", one) for one in due.code]
        reached = code, ctx.validation_context
        return view_of_code(reached, packages=outside.packages, special=outside.states_of_framework)

    async def dumped() -> bytes:
        try:
            live.append(value := due.validate())
        except ValidationError as error:
            live.append(error)
            value = _Invalid.of(error)
        with contextlib.suppress(Exception):  # each class refuses in its own way
            data = look().dump(value)[0]
            return b"" if adapters.holds_secret(data) else data
        return b""

    async def validate() -> Any:  # recorded steps refer to it by name
        return await work.run(dumped)

    data = await work.once(validate)
    if not live:
        try:
            value = current()._moved(look().load(data))
        except Exception:
            warn(
                "repeated_agent_work",
                f"step {name!r} runs again, and may give other values: they cannot be stored",
            )
            return due.validate()
        live.append(value.error() if isinstance(value, _Invalid) else value)
    if isinstance(live[0], ValidationError):
        raise live[0]
    return live[0]


class _Invalid(NamedTuple):
    """A `ValidationError`, whose pickle does not load if it has a custom type. Records name this class."""

    pickled: bytes
    title: str
    lines: list[Any]

    @classmethod
    def of(cls, error: ValidationError) -> _Invalid:
        lines = error.errors(include_url=False, include_context=False)
        with contextlib.suppress(Exception):
            return cls(pickle.dumps(error), error.title, lines)
        return cls(b"", error.title, lines)

    def error(self) -> Any:
        with contextlib.suppress(Exception):
            found = pickle.loads(self.pickled)  # noqa: S301 - the job's own record
            if found.errors(include_url=False, include_context=False) == self.lines:
                return found
        lines = [one | {"type": PydanticCustomError(one["type"], one["msg"])} for one in self.lines]
        return ValidationError.from_exception_data(self.title, lines)


def _code_of(*validators: Any) -> list[Any]:
    """What they run that may have effects or give other values. Some are not pydantic's."""
    unwrapped = (getattr(one, "validator", one) for one in validators)  # as in pydantic-ai 2.85
    inner = (getattr(one, "_schema_validator", one) for one in unwrapped)
    return _in_schemas(*(one for one in inner if type(one).__name__ == "SchemaValidator"))


@functools.lru_cache(maxsize=256)
def _in_schemas(*validators: Any) -> list[Any]:
    parts: list[Any] = [one.__reduce__()[1][0] for one in validators]
    seen, code = set[int](), list[Any]()
    for part in (one for one in parts if isinstance(one, dict | list | tuple)):
        if id(part) in seen:
            continue
        seen.add(id(part))
        if not isinstance(part, dict) or not isinstance(part.get("type"), str):
            parts += part.values() if isinstance(part, dict) else part
            continue
        parts += (one for key, one in part.items() if key not in _NO_SCHEMA)
        code += filter(callable, (part.get("function"), part.get("default_factory")))
        if isinstance(kind := part.get("cls"), type):
            code += _initializers(kind, part)
    return [*filter(_may_differ, code)]


def _initializers(kind: Any, schema: Mapping[str, Any]) -> Iterator[Any]:
    if schema.get("custom_init"):
        yield kind.__init__
    if schema.get("post_init"):
        yield getattr(kind, "model_post_init", None) or kind.__post_init__
    private = getattr(kind, "__private_attributes__", {}).values()
    yield from filter(None, (one.default_factory for one in private))


def _may_differ(code: Any) -> bool:
    module = str(getattr(getattr(code, "func", code), "__module__", ""))
    return module.partition(".")[0] not in _OF_FRAMEWORK and not only_reads(code)
