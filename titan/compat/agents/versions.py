"""The newest framework versions that the frozen adapters were tested with.

Those adapters replace private parts of their frameworks, so they are not even imported with a newer one.
An agent then runs without them, and a retry that would have to replay it is refused.
"""

from __future__ import annotations

import functools
import importlib.metadata
import re
from typing import Final, NoReturn

from titan.common.singletons import singleton
from titan.common.user_log import warn
from titan.compat.agents import langgraph_parts
from titan.compat.steps import adapters
from titan.errors import Conflict
from titan.sdk.task.context import current
from titan.sdk.task.step_function import step

TESTED: Final[dict[str, dict[str, tuple[int, ...]]]] = {
    "pydantic-ai": {"pydantic-ai-slim": (2, 85)},
    "langgraph": {"langgraph": (1, 3, 6), "langchain-core": (1, 9), "langgraph-checkpoint": (4, 4)},
}
_FIRST_STEPS: Final = {"pydantic-ai": ".pydantic_ai._new_run", "langgraph": "_Call.begin."}
_REMEDY: Final = "use edition 3, or install the tested version"


@functools.cache
def untested(framework: str) -> str:
    """Describe the framework's first package that is too new for its adapter, or return ""."""
    for package, tested in TESTED[framework].items():
        version = importlib.metadata.version(package)
        numbers = tuple(map(int, re.findall(r"\d+", version)))[: len(tested)]
        is_patch = package == "langgraph" and numbers[:2] == tested[:2]
        if numbers > tested and not (is_patch and langgraph_parts.are_unchanged()):
            return f"{package} {version} (tested up to {'.'.join(map(str, tested))})"
    return ""


def begin_unpatched(framework: str) -> None:
    """Note that an agent runs without its frozen adapter. Raises `Conflict` if it needs a replay."""
    check_replayable()
    if _recorded(_FIRST_STEPS[framework]):
        _refuse(untested(framework))
    warn(
        "untested_framework",
        f"editions 1 and 2 cannot replay an agent with {untested(framework)}, so a retry of this "
        f"job would fail; {_REMEDY}",
    )
    step("agent without replay", _ran_unpatched, untested(framework))


def check_replayable() -> None:
    """Raise `Conflict` if an earlier attempt ran an agent without its frozen adapter."""
    if package := _earlier_untested(current().attempt):
        _refuse(package)


@singleton
def _earlier_untested(_attempt: int) -> str:
    found = re.search(rb"<<(.*?)>>", _recorded("versions._ran_unpatched"))
    return found[1].decode() if found else ""


def _ran_unpatched(package: str) -> str:
    return f"<<{package}>>"  # the marks delimit it among the encoded results


def _recorded(function: str) -> bytes:
    return adapters.recorded_by(function) if current().number > 1 else b""


def _refuse(package: str) -> NoReturn:
    error = Conflict(
        f"editions 1 and 2 cannot replay an agent with {package}",
        hint=f"{_REMEDY}; then start a new run",
        reason="step_not_replayable",
    )
    current()._note_if_refusal(error)
    raise error
