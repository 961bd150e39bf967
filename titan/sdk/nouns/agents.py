"""`client.agents`: agent runs with their stages and totals."""

from __future__ import annotations

import builtins

from titan.api.budgets import AgentRunView, GetAgentRun, ListAgentRuns
from titan.common.moments import Moment, check_moments
from titan.sdk.listing import rows_needed, selected
from titan.sdk.nouns import M, Noun, verb


class Agents(Noun[M]):
    """The operations of `titan agents`."""

    @verb
    async def list(
        self,
        limit: int = 100,
        *,
        since: Moment | None = None,
        until: Moment | None = None,
        state: str = "",
    ) -> builtins.list[AgentRunView]:
        """Returns agent runs with their totals, newest first."""
        check_moments(since=since, until=until)
        needed = rows_needed(limit, since, until, state)
        found = await self._session.read_all(ListAgentRuns(), AgentRunView, limit=needed)
        return selected("agents list", found, limit=limit, since=since, until=until, state=state)

    @verb
    async def get(self, agent_run_id: str) -> AgentRunView:
        """Returns an agent run with its stages, oldest first. Raises `NotFound`."""
        return await self._session.read(GetAgentRun(agent_run_id=agent_run_id), AgentRunView)
