"""The tools, and the arguments of tools, that come from the operations of `titan/api/nouns`."""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Collection, Mapping
from typing import Annotated, Any, TypeVar, get_args, get_origin

from pydantic import Field

from titan.api.operations.declarations import PlannedChange
from titan.api.operations.signatures import Argument, declaration_of, done_words
from titan.api.operations.verbs import Invocation
from titan.common.moments import Moment
from titan.mcp.service import Tools
from titan.spec.durations import Duration

Function = TypeVar("Function", bound=Callable[..., Any])


def with_arguments_of(
    verb: Callable[..., Any], *, without: Collection[str] = ()
) -> Callable[[Function], Function]:
    """Give a method that takes keywords the verb's arguments, which the library turns into a schema."""
    declared = declaration_of(verb)
    parameters = [
        _parameter(argument) for argument in declared.arguments if argument.name not in without
    ]

    def declare(method: Function) -> Function:
        own = inspect.Parameter("self", inspect.Parameter.POSITIONAL_ONLY)
        vars(method)["__signature__"] = inspect.Signature([own, *parameters], return_annotation=str)
        return method

    return declare


def _parameter(argument: Argument) -> inspect.Parameter:
    kind: Any = str if argument.kind in (Moment, Duration) else argument.kind
    if get_origin(kind) is tuple:
        kind = list[get_args(kind)[0]] | get_args(kind)[0]  # type: ignore[misc]
    kind = Annotated[
        kind | None if argument.default is None else kind, Field(description=argument.help)
    ]
    return inspect.Parameter(
        argument.name, inspect.Parameter.KEYWORD_ONLY, default=argument.default, annotation=kind
    )


def given(arguments: Mapping[str, Any]) -> dict[str, Any]:
    """Leave out the arguments that the library has filled in."""
    return {name: value for name, value in arguments.items() if value is not None}


def planning_tool(
    verb: Callable[..., Any], keep: Callable[[Callable[[], Awaitable[str]]], str]
) -> Callable[..., Awaitable[str]]:
    """Return the method that shows an operation's plan. `keep` gets what applies it, and says how."""
    declared = declaration_of(verb)
    assert isinstance(declared.operation, PlannedChange)

    @with_arguments_of(verb)
    async def plan(tools: Tools, /, **arguments: Any) -> str:
        invocation = Invocation(declared.noun(tools.client._session), verb, kwargs=given(arguments))
        shown = await invocation.plan()

        async def apply() -> str:
            return done_words(declared, arguments, await invocation.apply(shown.id))

        return "\n".join((*shown.effects, keep(apply)))

    plan.__name__ = declared.operation.tool
    plan.__doc__ = (
        f"Preview this change: {declared.summary}.\n\n{declared.description}\n\n"
        "Show the plan to your user, then call apply_change."
    )
    return plan
