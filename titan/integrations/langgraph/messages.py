"""Adds the `messages` in a graph's state to its job's conversation."""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Iterable
from typing import Any

from langchain_core.messages import AIMessage, BaseMessage, ToolMessage, convert_to_messages

from titan.sdk import current


def messages_in(state: Any) -> list[BaseMessage]:
    """Return the chat messages of a state or an input."""
    found: Any = (
        state.get("messages") if isinstance(state, dict) else getattr(state, "messages", None)
    )
    try:
        return convert_to_messages(found if isinstance(found, list) else [found])
    except Exception:  # A graph may keep anything under this name.
        return []


def add_prompts(given: list[BaseMessage]) -> None:
    """Add the prompts at the end of an input, which may begin with an earlier conversation."""
    prompts = itertools.takewhile(lambda message: message.type == "human", reversed(given))
    add_new(reversed(list(prompts)), known=[])


def add_new(messages: Iterable[BaseMessage], *, known: list[BaseMessage]) -> None:
    """Add the messages that are not among the known ones."""
    unmatched = Counter(map(_identity, known))
    arguments: dict[str, object] = {}  # by the ID of a tool call
    for message in messages:
        arguments.update((call["id"], call["args"]) for call in getattr(message, "tool_calls", ()))
        unmatched[identity := _identity(message)] -= 1
        if unmatched[identity] < 0:
            _add(message, arguments=arguments)


def _identity(message: BaseMessage) -> tuple[object, ...]:
    """Ignore the message's ID, which an input gets only inside the graph."""
    calls = (call["id"] for call in getattr(message, "tool_calls", ()))
    return message.type, str(message.text), getattr(message, "tool_call_id", ""), *calls


def _add(message: BaseMessage, *, arguments: dict[str, object]) -> None:
    text, name = str(message.text), message.name or ""
    if isinstance(message, AIMessage):
        if text:
            current().add_message("assistant", text, name=name)
        for call in message.tool_calls:
            current().add_message("tool_call", call["args"], name=call["name"])
    elif isinstance(message, ToolMessage):
        current().add_message(
            "tool_result", text, name=name, arguments=arguments.get(message.tool_call_id)
        )
    elif message.type == "human":
        current().add_message("user", text)
