"""A call returns the values that it has emitted last, and a resumed loop would emit its current ones.

They differ if it has emitted none, or if a superstep without output has cleared a channel since.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from langgraph.channels import AnyValue, EphemeralValue, Topic

from titan.integrations.langgraph.saver import NO_TASK

# In metadata: the ID of the checkpoint with those values; "" for itself.
MARK: Final = "titan_output"
_NOTHING: Final = "none"


def next_mark(loop: Any, *, source: str | None) -> str:
    """For the checkpoint that it is about to write."""
    if source != "loop":
        return _NOTHING if source == "input" else ""
    keys = _output_keys(loop)
    written = (name for task in loop.tasks.values() for name, _ in task.writes)
    if keys.isdisjoint(loop.updated_channels or ()) or keys.isdisjoint(written):
        return str(loop.checkpoint_config["metadata"].get(MARK) or loop.checkpoint["id"])
    return ""


def emit_again(resume: Callable[[], Any], loop: Any, *, refuse: Callable[[str], Exception]) -> Any:
    """Resumes the loop from a checkpoint of the same call."""
    if not (mark := loop.checkpoint_metadata.get(MARK)):
        return resume()
    usual = loop._emit

    def emit(mode: str, values: Any, *args: Any, **how: Any) -> None:
        if mode != "values":
            usual(mode, values, *args, **how)
        elif mark != _NOTHING:
            usual(
                mode, values, loop.output_keys, True, loop.channels | _cleared(loop, mark, refuse)
            )

    loop._emit = emit
    try:
        return resume()
    finally:
        del loop._emit


def _output_keys(loop: Any) -> set[str]:
    return {loop.output_keys} if isinstance(loop.output_keys, str) else {*loop.output_keys}


def _cleared(loop: Any, checkpoint: str, refuse: Callable[[str], Exception]) -> dict[str, Any]:
    """The output's channels that last one superstep, as they were at that checkpoint."""
    kinds = AnyValue, EphemeralValue, Topic
    names = {one for one in _output_keys(loop) if isinstance(loop.specs.get(one), kinds)}
    if not names:
        return {}
    place = {**loop.checkpoint_config["configurable"], "checkpoint_id": checkpoint}
    saved = loop.checkpointer._read({"configurable": place})
    if saved is None or any(
        by == NO_TASK and name in names for by, name, _ in saved.pending_writes
    ):
        raise refuse(f"no checkpoint holds the last output of {', '.join(sorted(names))}")
    values = saved.checkpoint["channel_values"]
    return {one: loop.specs[one].from_checkpoint(values[one]) for one in names & values.keys()}
