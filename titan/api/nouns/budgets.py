"""`client.budgets`: the limits of runs and agent runs."""

from __future__ import annotations

import builtins
from collections.abc import Mapping

from titan.api.budgets import BudgetView, GetBudget, ListBudgets, SetBudget
from titan.api.operations.declarations import Change, Lookup, Outcome
from titan.api.operations.names import Pick, RunName
from titan.api.operations.verbs import M, Noun
from titan.api.rules import Can
from titan.errors import UserError
from titan.spec.budgets import BudgetSpec, limit_ms, problem_of
from titan.spec.durations import Duration, seconds_of


class Budgets(Noun[M]):
    """The operations of `titan budgets`."""

    @Lookup("GET /budgets", page=100)
    async def list(self, *, limit: int | None = None) -> builtins.list[BudgetView]:
        """List the budgets, sorted by ID."""
        return await self._session.select(ListBudgets(), BudgetView, limit=limit)

    @Lookup("GET /budgets/{id}", fields={"budget": "id"})
    async def get(self, budget: RunName) -> BudgetView:
        """Show a budget's limits and usage.

        `budget` is a run, or `agent:NAME`.

        Raises `NotFound`.
        """
        query = GetBudget(budget=await self._budget_id(budget, Pick.NEWEST))
        return await self._session.read(query, BudgetView)

    @Change(
        "PUT /budgets/{id}",
        Can.OPERATE,
        fields={"budget": "id", "agent_run_id": "", "wall_time": "wall_s", "cpu_time": "cpu_s"},
        flags={"budget": "BUDGET", "agent_run_id": "", "units": "--unit NAME=N"},
        answer=Outcome,
    )
    async def set(
        self,
        budget: RunName | None = None,
        *,
        agent_run_id: str | None = None,
        jobs: int | None = None,
        depth: int | None = None,
        wall_time: Duration | None = None,
        cpu_time: Duration | None = None,
        units: Mapping[str, int] | None = None,
        on_limit: str | None = None,
    ) -> BudgetView:
        """Set a budget's limits.

        `budget` is a run or `agent:NAME`; an agent's budget is created if needed. Omitted limits are
        unchanged, and -1 removes a limit.

            client.budgets.set(agent_run_id="book-1", jobs=500, units={"tokens": 100_000})

        - `agent_run_id`: the agent run, in place of `budget`.
        - `jobs`: how many jobs the covered runs may have in total.
        - `depth`: how deeply runs may be nested. 0 allows no nested runs.
        - `wall_time`: the time from the start of the budget after which its runs are cancelled.
        - `cpu_time`: the CPU time that their finished attempts may use.
        - `units`: limits on the units that tasks report with `spend`, such as tokens.
        - `on_limit`: whether new jobs `fail`, `queue` or wait at a `gate` once the number of jobs or
          the CPU time is exhausted. A new budget has `fail`.

        Returns the budget. Raises `NotFound` if the run has no budget.
        """
        if (budget is None) == (agent_run_id is None):
            raise ValueError("specify either a run or an agent_run_id")
        name = await self._budget_id(
            f"agent:{agent_run_id}" if budget is None else budget, Pick.ACTIVE
        )
        limit = BudgetSpec(
            jobs=jobs,
            depth=depth,
            wall_ms=limit_ms(seconds_of(wall_time, "wall_time")),
            cpu_ms=limit_ms(seconds_of(cpu_time, "cpu_time")),
            units=dict(units or {}),
            on_limit=on_limit or "",
        )
        if problem := problem_of(limit, is_change=True):
            raise UserError(problem)
        await self._write(SetBudget(budget=name, limit=limit))
        return await self.get(name)

    async def _budget_id(self, budget: RunName, pick: Pick) -> str:
        is_agent = isinstance(budget, str) and budget.startswith("agent:")
        return str(budget) if is_agent else await self._session.run_id(budget, pick)
