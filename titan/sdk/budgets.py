"""Budgets and agent runs: the client's side."""

from __future__ import annotations

from collections.abc import Mapping

from titan.api.budgets import (
    AgentRunView,
    BudgetView,
    GetAgentRun,
    GetBudget,
    ListAgentRuns,
    ListBudgets,
    SetBudget,
)
from titan.limits import DURATION_MS_MAX, LIST_PAGE_MAX
from titan.sdk.caller import Budget as Budget  # noqa: PLC0414 - released programs import it here
from titan.sdk.session import ClientCore
from titan.spec.budgets import BudgetSpec


class BudgetsApi(ClientCore):
    """What a client may ask and change about budgets."""

    async def set_budget(
        self,
        budget: object = None,
        *,
        agent_run_id: str | None = None,
        jobs: int | None = None,
        depth: int | None = None,
        wall_s: float | None = None,
        cpu_s: float | None = None,
        units: Mapping[str, int] | None = None,
        on_limit: str | None = None,
    ) -> BudgetView:
        """Updates a run's budget, or creates or updates an agent run's budget. Returns the budget.

            await client.budgets.set(agent_run_id="book-1", jobs=500, units={"tokens": 100_000})

        Pass either `budget`, which is a run or a budget ID, or `agent_run_id`.

        - `jobs`: how many jobs the covered runs may have in total.
        - `depth`: how deeply runs may be nested. 0 allows no nested runs.
        - `wall_s`: the time from submission after which the runs are cancelled.
        - `cpu_s`: the CPU time that their attempts may use.
        - `units`: limits on the units that tasks report with `spend`.
        - `on_limit`: whether new jobs "fail", "queue" or wait at a "gate" once the number of jobs or
          the CPU time is exhausted. A new budget has "fail".

        Omitted limits are unchanged, and -1 removes a limit. Raises `NotFound` if the run has no budget.
        """
        if (budget is None) == (agent_run_id is None):
            raise ValueError("specify either a run or an agent_run_id")
        name = f"agent:{agent_run_id}" if agent_run_id is not None else str(budget)
        limit = BudgetSpec(
            jobs=jobs,
            depth=depth,
            wall_ms=_ms(wall_s),
            cpu_ms=_ms(cpu_s),
            units=dict(units or {}),
            on_limit=on_limit or "",
        )
        await self._write(SetBudget(budget=name, limit=limit))
        return await self.get_budget(name)

    async def get_budget(self, budget: object) -> BudgetView:
        """Returns the budget of a run, or of `"agent:<agent run id>"`. Raises `NotFound`."""
        return await self._read(GetBudget(budget=str(budget)), BudgetView)

    async def list_budgets(self) -> list[BudgetView]:
        """Returns all budgets, sorted by id."""
        found: list[BudgetView] = []
        while True:
            query = ListBudgets(limit=LIST_PAGE_MAX, after=found[-1].id if found else "")
            page = await self._read(query, list[BudgetView])
            found += page
            if len(page) < LIST_PAGE_MAX:
                return found

    async def agent_runs(self, limit: int = 100) -> list[AgentRunView]:
        """Returns agent runs with their totals, newest first."""
        found: list[AgentRunView] = []
        while len(found) < limit:
            size = min(LIST_PAGE_MAX, limit - len(found))
            query = ListAgentRuns(limit=size, after=found[-1].id if found else "")
            page = await self._read(query, list[AgentRunView])
            found += page
            if len(page) < size:
                break
        return found

    async def agent_run(self, agent_run_id: str) -> AgentRunView:
        """Returns an agent run with its stages, oldest first. Raises `NotFound`."""
        return await self._read(GetAgentRun(agent_run_id=agent_run_id), AgentRunView)


def _ms(seconds: float | None) -> int | None:
    if seconds is None:
        return None
    return -1 if seconds == -1 else int(min(seconds * 1000, DURATION_MS_MAX))
