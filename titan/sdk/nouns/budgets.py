"""`client.budgets`: the limits of runs and agent runs."""

from __future__ import annotations

import builtins
from collections.abc import Mapping

from titan.api.budgets import BudgetView, GetBudget, ListBudgets, SetBudget
from titan.sdk.listing import selected
from titan.sdk.names import Pick
from titan.sdk.nouns import M, Noun, verb
from titan.spec.budgets import BudgetSpec, limit_ms
from titan.spec.durations import Duration, seconds_of


class Budgets(Noun[M]):
    """The operations of `titan budgets`."""

    @verb
    async def list(self, *, limit: int | None = None) -> builtins.list[BudgetView]:
        """Returns all budgets, sorted by id."""
        found = await self._session.read_all(ListBudgets(), BudgetView)
        return selected("budgets list", found, limit=limit)

    @verb
    async def get(self, budget: object) -> BudgetView:
        """Returns the budget of a run, or of `"agent:<agent run id>"`. Raises `NotFound`."""
        budget = await self._session.run_named(budget, Pick.NEWEST)
        return await self._session.read(GetBudget(budget=str(budget)), BudgetView)

    @verb
    async def set(
        self,
        budget: object = None,
        *,
        agent_run_id: str | None = None,
        jobs: int | None = None,
        depth: int | None = None,
        wall_time: Duration | None = None,
        cpu_time: Duration | None = None,
        units: Mapping[str, int] | None = None,
        on_limit: str | None = None,
    ) -> BudgetView:
        """Updates a run's budget, or creates or updates an agent run's budget. Returns the budget.

            client.budgets.set(agent_run_id="book-1", jobs=500, units={"tokens": 100_000})

        Pass either `budget`, which is a run or a budget ID, or `agent_run_id`.

        - `jobs`: how many jobs the covered runs may have in total.
        - `depth`: how deeply runs may be nested. 0 allows no nested runs.
        - `wall_time`: the time from submission after which the runs are cancelled.
        - `cpu_time`: the CPU time that their attempts may use.
        - `units`: limits on the units that tasks report with `spend`.
        - `on_limit`: whether new jobs "fail", "queue" or wait at a "gate" once the number of jobs or
          the CPU time is exhausted. A new budget has "fail".

        Omitted limits are unchanged, and -1 removes a limit. Raises `NotFound` if the run has no budget.
        """
        budget = await self._session.run_named(budget, Pick.ACTIVE)
        wall_s = seconds_of(wall_time, "wall_time")
        cpu_s = seconds_of(cpu_time, "cpu_time")
        if (budget is None) == (agent_run_id is None):
            raise ValueError("specify either a run or an agent_run_id")
        name = f"agent:{agent_run_id}" if agent_run_id is not None else str(budget)
        limit = BudgetSpec(
            jobs=jobs,
            depth=depth,
            wall_ms=limit_ms(wall_s),
            cpu_ms=limit_ms(cpu_s),
            units=dict(units or {}),
            on_limit=on_limit or "",
        )
        await self._session.write(SetBudget(budget=name, limit=limit))
        return await self.get(name)
