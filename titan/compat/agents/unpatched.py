"""`TitanDurability` of editions 1 and 2 with an untested pydantic-ai: see `versions.py`."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Any

from pydantic_ai import RunContext
from pydantic_ai.messages import ModelResponse

from titan.compat.agents.versions import begin_unpatched
from titan.integrations import pydantic_ai as public
from titan.integrations.editions import is_in_job
from titan.sdk import current


@dataclass
class TitanDurability(public.TitanDurability):
    """Charges budgets, and records only that the agent has run."""

    strict: bool = field(default=False, kw_only=True)

    async def before_run(self, ctx: RunContext[Any]) -> None:
        """Refuse a replay."""
        if is_in_job():
            await asyncio.to_thread(begin_unpatched, "pydantic-ai")

    async def after_model_request(
        self, ctx: RunContext[Any], *, response: ModelResponse, **_: Any
    ) -> ModelResponse:
        """Charge the response to the run's budgets."""
        for unit, amount in public.cost_of(response).items() if is_in_job() else ():
            await asyncio.to_thread(current().spend, unit, amount)
        return response
