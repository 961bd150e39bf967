"""What a pydantic-ai tool can change in its run through its `RunContext`, besides `deps` and usage."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from typing import Any, Final

from pydantic_ai import RunContext

from titan.compat.agents.agent_keys import conversation_digest

_SETTINGS: Final = ("usage_limits", "model_settings", "validation_context")


def restorable_parts(ctx: RunContext[Any]) -> dict[str, object]:
    """Where `load_capability` and `request_compaction` leave their requests."""
    loads = getattr(ctx.pending_messages, "_capability_loads", None)
    return {"loads": loads, "compaction": vars(ctx).get("_compaction_requests")}


class OtherParts:
    """Those that a replay cannot restore, as one tool finds them. `is_restored` tells exceptions."""

    def __init__(self, ctx: RunContext[Any], *, is_restored: Callable[[object], bool]) -> None:
        self._ctx, self._is_restored = ctx, is_restored
        self._before = self._marks()

    def changed(self) -> str:
        """The name of one, or ""."""
        now = self._marks()
        return next((name for name, one in self._before.items() if now.get(name, one) != one), "")

    def _marks(self) -> dict[str, object]:
        ctx = self._ctx
        asked = getattr(restorable_parts(ctx)["compaction"], "requested", None)
        chosen = [*map(id, getattr(asked, "capabilities", None) or ())]
        found: dict[str, object] = {"the capability that is to compact": chosen}
        with contextlib.suppress(Exception):  # looking at an object can run any code
            for name in (one for one in _SETTINGS if not self._is_restored(getattr(ctx, one))):
                found[f"ctx.{name}"] = repr(getattr(ctx, name))
            if self._is_awaited():
                found["ctx.messages"] = conversation_digest(ctx.messages, is_released=False)
        return found

    def _is_awaited(self) -> bool:
        """The conversation goes on beside a tool in the background, or one that a stream starts early."""
        parts = (part for one in self._ctx.messages for part in one.parts)
        own = [one for one in parts if getattr(one, "tool_call_id", "") == self._ctx.tool_call_id]
        return own[-1].part_kind == "tool-call" if own else hasattr(self, "_before")
