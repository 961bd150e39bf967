"""The pydantic-ai adapter of editions 1 and 2, and what it shares with their LangGraph adapter."""

from __future__ import annotations

import sys
from typing import Any


def keep_released_name(scope: dict[str, Any]) -> None:
    """Give a module's functions and classes the names that they had in `titan.integrations`.

    Steps are identified by those names, and their results refer to them. Records therefore stay the same
    for older and newer workers. Call this with `globals()` before the module's first definition.
    """
    name = scope["__name__"]
    released = name.replace("compat.agents", "integrations").replace("compat", "integrations")
    sys.modules.setdefault(released, sys.modules[name])
    scope["__name__"] = released
