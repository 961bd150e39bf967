"""The `CodeMode` of pydantic-ai-harness, whose interpreter keeps variables that no record can hold.

By default, its code reaches nothing but tools, not even a clock. So a replay can run it again, and only
those tools are steps.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from typing import Any, Final

from pydantic_ai import RunContext
from pydantic_ai.capabilities.abstract import leaf_capabilities

from titan.compat.agents.agent_work import AgentRun
from titan.compat.agents.outside_state import is_strict

_OPENINGS: Final = (
    *("os_access", "mount", "os_policy", "external_modules", "repl_store"),
    *("eager", "speculate", "monty_sandbox", "monty_sandbox_url"),
)


def is_repeatable(tool: str, *, run: AgentRun, ctx: RunContext[Any]) -> bool:
    """Whether the tool runs such code. Released programs have it as a step."""
    if tool != "run_code" or run.is_released or not is_strict() or not ctx.root_capability:
        return False
    kind = getattr(sys.modules.get("pydantic_ai_harness.code_mode"), "CodeMode", None)
    modes = [one for one in leaf_capabilities(ctx.root_capability) if type(one) is kind]
    return bool(modes) and not any(getattr(one, it, None) for one in modes for it in _OPENINGS)


async def run_code(code: Callable[[], Awaitable[Any]], *, run: AgentRun) -> Any:
    """It sees the errors of its tools, and must not hide a refusal."""
    run.sandboxes += 1
    try:
        return await code()
    finally:
        run.sandboxes -= 1
        run.raise_refusal()
