"""What decides whether a pydantic-ai tool runs: its `args_validator`, and handlers of deferred calls.

Both are steps. In a retry, they would see the tool's own effect, or ask a person again.
"""

from __future__ import annotations

import inspect
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from typing import Any

from pydantic_ai import DeferredToolRequests, RunContext
from pydantic_ai.messages import ToolCallPart
from pydantic_ai.tool_manager import ToolManager

from titan.compat.agents import keep_released_name
from titan.compat.agents.agent_keys import path_of
from titan.compat.agents.agent_work import AgentRun, Work, run_of
from titan.compat.steps import adapters

keep_released_name(globals())


def record_decisions(runs: Mapping[str | None, AgentRun]) -> None:
    """pydantic-ai has no hook around either. `runs`: by `run_id`."""
    validate, resolve = ToolManager._validate_tool_args, ToolManager.resolve_deferred_tool_calls

    async def validate_args(manager: Any, call: Any, tool: Any, ctx: Any, **how: Any) -> Any:
        if tool.args_validator_func and not ctx.partial_output and (run := run_of(ctx, runs)):
            tool = replace(tool, args_validator_func=_as_step(tool.args_validator_func, run, call))
        return await validate(manager, call, tool, ctx, **how)

    async def resolve_calls(manager: Any, requests: DeferredToolRequests, **more: Any) -> Any:
        ctx, root = manager.ctx, manager.root_capability
        run = run_of(ctx, runs) if ctx and root and root._handles_deferred_tool_calls(ctx) else None
        if run is None or adapters.may_suspend():  # a task is not suspended during a step
            return await resolve(manager, requests, **more)
        calls = sorted(one.tool_call_id for one in (*requests.approvals, *requests.calls))
        work = Work(run, ctx, "deferred tools", (run.id, run.place_of(ctx), calls), tool=None)
        return await _once(work, lambda: resolve(manager, requests, **more))

    setattr(ToolManager, "_validate_tool_args", validate_args)  # noqa: B010
    setattr(ToolManager, "resolve_deferred_tool_calls", resolve_calls)  # noqa: B010


def _as_step(
    validator: Callable[..., Any], run: AgentRun, call: ToolCallPart
) -> Callable[..., Awaitable[None]]:
    async def recorded(ctx: RunContext[Any], /, **args: Any) -> None:
        async def validate() -> None:
            if inspect.isawaitable(result := validator(ctx, **args)):
                await result

        name, asked = f"check {call.tool_name}", (call.tool_call_id, call.args_as_json_str())
        key = run.id, run.place_of(ctx), *asked, ctx.tool_call_approved
        run.outside.include(name, validator)
        with run.watching(path_of(*key), args):
            await _once(Work(run, ctx, name, key, tool=None), validate)

    return recorded


async def _once(work: Work, code: Callable[[], Awaitable[Any]]) -> Any:
    async def decide() -> Any:  # recorded steps refer to it by name
        work.check_path()
        return await work.run(code)

    return await work.once(decide)
