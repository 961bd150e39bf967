"""Durable pydantic-ai agents: each model request and tool call is a step of the job.

    agent = Agent("openai:gpt-5", capabilities=[TitanDurability()])

This module holds the public class. `pydantic_engine.py` implements it for edition 3.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, Self, cast

from pydantic_ai.capabilities import AbstractCapability
from pydantic_ai.messages import ModelResponse

from titan.errors import UserError
from titan.integrations.editions import frozen_class, new_object, note_import

if TYPE_CHECKING:
    from pydantic_ai.agent import EventStreamHandler
    from pydantic_ai.models import Model

__all__ = ["TitanDurability"]


class TitanDurability(AbstractCapability[Any]):
    """Records an agent's model responses and tool results, so that a retry of the job reuses them.

    Each response is charged to the run's budget as `tokens`, and as `microusd` (millionths of a dollar)
    if pydantic-ai knows the model's price. Outside a job, nothing is recorded.

    `state` gets the run's `deps` and returns the object that tools change. That object is recorded with
    each tool call and restored in place, and tools then run one at a time. `event_stream_handler` gets
    the model's tokens as they arrive. `models` registers further `Model` objects that a run may use.
    `name` replaces the agent's name in its steps. These four options need edition 3.

    With `replay_events`, the handler also gets the recorded events of replayed steps. That is the
    default in a generator task, whose stream begins anew in each attempt.

    `strict` only affects edition 1, where a retry then fails instead of warning.
    """

    def __new__(  # It names the parameters of all implementations, for `help()` and editors.
        cls,
        _run: Any = None,
        *_args: Any,
        state: Callable[[Any], object] | None = None,
        event_stream_handler: EventStreamHandler[Any] | None = None,
        models: Mapping[str, Model] | None = None,
        name: str | None = None,
        replay_events: bool | None = None,
        strict: bool = False,  # noqa: ARG004
        id: str | None = None,  # noqa: A002, ARG004
        description: str | None = None,  # noqa: ARG004
        defer_loading: bool = False,  # noqa: ARG004
        **_options: Any,
    ) -> Self:
        """Choose the implementation of the program's edition."""
        implementation = frozen_class("TitanDurability")
        if implementation is None:
            from titan.integrations.pydantic_engine import TitanDurability as Engine

            implementation = Engine
        elif cls is TitanDurability and any(
            (state, event_stream_handler, models, name, replay_events)
        ):
            raise UserError(
                "TitanDurability needs edition 3 for state, event_stream_handler, "
                "replay_events, models and name",
                hint="call titan.sdk.use_edition(3) first, or set edition = 3 under [tool.titan]",
            )
        return cast("Self", new_object(cls, implementation=implementation))

    if TYPE_CHECKING:

        def __init__(
            self,
            *,
            state: Callable[[Any], object] | None = None,
            event_stream_handler: EventStreamHandler[Any] | None = None,
            models: Mapping[str, Model] | None = None,
            name: str | None = None,
            replay_events: bool | None = None,
            strict: bool = False,
            **options: Any,
        ) -> None: ...


def cost_of(response: ModelResponse) -> dict[str, int]:
    """Return the units that a response spends from the run's budgets."""
    units = {"tokens": response.usage.total_tokens}
    if response.model_name:
        with contextlib.suppress(LookupError, ValueError):  # its price or usage is unknown
            units["microusd"] = round(response.cost().total_price * 1_000_000)
    return {unit: amount for unit, amount in units.items() if amount}


note_import("pydantic-ai")
