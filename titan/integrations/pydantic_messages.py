"""Adds the prompts, answers and tool results of a pydantic-ai agent to its job's conversation."""

from __future__ import annotations

import json
from typing import Any

from pydantic_ai.messages import BaseToolCallPart, ModelResponse, TextPart

from titan.sdk import current


def add_prompt(prompt: object) -> None:
    """Add the prompt of a run. Images and other files appear as their class."""
    if isinstance(prompt, list | tuple):
        parts = (part if isinstance(part, str) else f"<{type(part).__name__}>" for part in prompt)
        prompt = "\n".join(parts)
    if prompt:
        current().add_message("user", prompt)


def add_response(response: ModelResponse) -> None:
    """Add the text and the tool calls of a model's response."""
    for part in response.parts:
        if isinstance(part, TextPart):
            current().add_message("assistant", part.content, name=response.model_name or "")
        elif isinstance(part, BaseToolCallPart):
            current().add_message("tool_call", _arguments(part), name=part.tool_name)


def _arguments(call: BaseToolCallPart) -> object:
    try:
        return json.loads(call.args or "{}") if isinstance(call.args, str | None) else call.args
    except (ValueError, RecursionError):  # The model has written no valid JSON.
        return call.args


def add_tool_outcome(name: str, outcome: Any, *, arguments: object) -> None:
    """Add what the framework records for a tool: its result, a message to the model, or a deferral."""
    for field in "result", "message", "kind":
        if hasattr(outcome, field):
            current().add_message(
                "tool_result", getattr(outcome, field), name=name, arguments=arguments
            )
            return
