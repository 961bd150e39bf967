"""`client.agents`: agent runs with their stages and totals."""

from __future__ import annotations

import builtins
from typing import Final

from titan.api.budgets import AgentRunView, GetAgentRun, ListAgentRuns
from titan.api.operations.declarations import Lookup
from titan.api.operations.lists import in_state, within
from titan.api.operations.verbs import M, Noun
from titan.common.moments import Moment

_STATES: Final = ("pending", "running", "waiting", "completed", "failed", "cancelled")


class Agents(Noun[M]):
    """The operations of `titan agents`."""

    @Lookup("GET /agents", page=100)
    async def list(
        self,
        limit: int = 100,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        state: str = "",
    ) -> builtins.list[AgentRunView]:
        """List agent runs with their totals, newest first.

        - `state`: only in this state: pending, running, waiting, completed, failed or cancelled.
        """
        filters = within("created_ms", since, until), in_state(state, _STATES)
        return await self._session.select(ListAgentRuns(), AgentRunView, *filters, limit=limit)

    @Lookup("GET /agents/{id}", fields={"agent_run_id": "id"})
    async def get(self, agent_run_id: str) -> AgentRunView:
        """Show an agent run with its stages, oldest first.

        Raises `NotFound`.
        """
        return await self._session.read(GetAgentRun(agent_run_id=agent_run_id), AgentRunView)
