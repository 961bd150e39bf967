"""Orders about budgets: setting limits, and spending units from inside a task."""

from __future__ import annotations

from typing import Any

import msgspec

from titan.api.budgets import SetBudget, Spend
from titan.fsm.budgets import debits
from titan.fsm.coordination.effects import Draft, batchable
from titan.fsm.kernel.handlers import Stamp, Turn, handles
from titan.fsm.kernel.outcomes import Outcome, Rejected
from titan.fsm.results.outputs import asking
from titan.fsm.sharing import rates
from titan.fsm.state.model import Run, State
from titan.fsm.state.records import RunBudget
from titan.fsm.state.watched import read_only
from titan.ids import RunId
from titan.limits import BUDGET_AMOUNT_MAX, BUDGET_UNITS_MAX, NAME_CHARS_MAX
from titan.spec.budgets import BudgetSpec, changed, problem_of
from titan.spec.messages import msg
from titan.spec.namespaces import plain, qualified
from titan.spec.version_gates import Since


@handles(SetBudget)
def set_budget(state: State, cmd: SetBudget, at: Stamp) -> Outcome:
    """Change limits, or give an agent run a budget: what its runs have used so far counts."""
    why = problem_of(cmd.limit, is_change=True)
    if why:
        return Rejected("invalid", f"budget: {why}")
    known = state.budgets.get(cmd.budget)
    if known is None:
        return _make(state, cmd, at)
    if cmd.limit.units and len({**known.limit.units, **cmd.limit.units}) > BUDGET_UNITS_MAX:
        return Rejected("invalid", f"budget: at most {BUDGET_UNITS_MAX} kinds of units")
    turn = Turn(state, at)
    before = known.limit
    known.limit = changed(before, cmd.limit)
    if known.limit.wall_ms != before.wall_ms:
        debits.set_wall(state, known)
    debits.look_at_all(state, known, now_ms=state.now_ms)
    return turn.done("changed")


def _make(state: State, cmd: SetBudget, at: Stamp) -> Outcome:
    agent = plain(cmd.budget).removeprefix(debits.AGENT)
    if agent == plain(cmd.budget):
        why = msg(
            "run {} has no budget of its own: set one when you submit the run", cmd.budget[:200]
        )
        return Rejected("unknown_budget", why)
    if not 1 <= len(agent) <= NAME_CHARS_MAX:
        return Rejected(
            "invalid", msg("an agent run id must have 1 to {} characters", NAME_CHARS_MAX)
        )
    _make_room(state)
    refusal = debits.why_full(state)
    if refusal is not None:
        return refusal
    turn = Turn(state, at)
    budget = debits.open_budget(state, cmd.budget, changed(BudgetSpec(), cmd.limit))
    budget.runs.update(state.agents.get(qualified(at.namespace, agent), {}))
    if state.version >= Since.RUN_AS_AGENT:
        _cover_run(state, budget, RunId(agent), namespace=at.namespace)
    debits.add_all(budget.spent, map(state.runs.__getitem__, budget.runs))
    return turn.done("made")


def _cover_run(state: State, budget: RunBudget, name: RunId, *, namespace: str) -> None:
    """A run without an `agent_run_id` goes by its own id. The runs that it has started count too."""
    top = state.runs.get(name)
    if top is None or top.namespace != namespace or budget.runs:
        return
    depths = {name: 0}
    for run in read_only(state.runs).values():  # oldest first
        if (above := run.parent_run or run.caller_run) in depths:
            depths[run.id] = depths[above] + 1
    for one, depth in depths.items():
        state.runs[one].budgets = {**state.runs[one].budgets, budget.id: depth}
        budget.runs[one] = None


def _make_room(state: State) -> None:
    """One that was set long ago and that no run has come for gives way."""
    if debits.why_full(state) is None:
        return
    for name, budget in state.budgets.items():
        if not budget.runs:
            del state.budgets[name]
            return


# --- units ----------------------------------------------------------------------------------------


class PendingSpend(msgspec.Struct):
    """What the batch spends so far."""

    units: dict[str, int] = msgspec.field(default_factory=dict)


@handles(Spend)
def spend(state: State, cmd: Spend, at: Stamp) -> Outcome:
    """Use some units, or give them back."""
    refusal = check_spend(Draft(state, at), cmd)
    if refusal is not None:
        return refusal
    turn = Turn(state, at)
    return turn.done(apply_spend(turn, cmd, None))


def check_spend(draft: Draft, cmd: Spend) -> Rejected | None:
    """Why the task cannot spend that."""
    attempt = asking(draft.state, draft.at)
    if isinstance(attempt, Rejected):
        return attempt
    refusal = _why_not(cmd)
    if refusal is not None:
        return refusal
    run, beside = draft.state.runs[attempt.run], draft.pad(PendingSpend).units
    before = beside.get(cmd.unit, 0)
    refusal = _why_not_units(draft.state, run, cmd, before=before, kinds={**run.units, **beside})
    if refusal is None:
        beside[cmd.unit] = before + cmd.amount
    return refusal


def _why_not(cmd: Spend) -> Rejected | None:
    if not 1 <= len(cmd.unit) <= NAME_CHARS_MAX:
        return Rejected(
            "invalid", msg("the name of a unit must have 1 to {} characters", NAME_CHARS_MAX)
        )
    if abs(cmd.amount) > BUDGET_AMOUNT_MAX:
        return Rejected("invalid", msg("an amount must be at most {}", BUDGET_AMOUNT_MAX))
    return None


def _why_not_units(
    state: State, run: Run, cmd: Spend, *, before: int, kinds: dict[str, int]
) -> Rejected | None:
    mine = run.units.get(cmd.unit, 0) + before + cmd.amount
    if mine < 0:
        return Rejected("invalid", msg("run {} has not spent that many {}", run.id, cmd.unit))
    if mine > BUDGET_AMOUNT_MAX:
        return Rejected(
            "invalid", msg("a run can spend at most {} {}", BUDGET_AMOUNT_MAX, cmd.unit)
        )
    if cmd.unit not in kinds and len(kinds) >= BUDGET_UNITS_MAX:
        return Rejected(
            "too_large", msg("a run can spend at most {} kinds of units", BUDGET_UNITS_MAX)
        )
    for budget in debits.covering(state, run):
        spent = budget.spent.units.get(cmd.unit, 0) + before
        most = budget.limit.units.get(cmd.unit)
        if most is not None and cmd.amount > 0 and spent + cmd.amount > most:
            why = msg(
                "{} of {} {} are spent, {} more were requested", spent, most, cmd.unit, cmd.amount
            )
            return Rejected(debits.EXHAUSTED, f"budget {budget.id}: {why}")
    return None


def apply_spend(turn: Turn, cmd: Spend, _ticket: None) -> Any:
    """Debit it; answers what is left in the tightest budget, None when nothing limits it."""
    attempt = turn.state.attempts[turn.at.attempt]
    run = turn.state.runs[attempt.run]
    rates.spend(turn, attempt, name=cmd.unit, units=cmd.amount)
    _count(run.units, cmd)
    left: int | None = None
    for budget in debits.covering(turn.state, run):
        _count(budget.spent.units, cmd)
        rest = _rest(budget, cmd.unit)
        left = rest if left is None or (rest is not None and rest < left) else left
    return left


def _rest(budget: RunBudget, unit: str) -> int | None:
    most = budget.limit.units.get(unit)
    return None if most is None else max(0, most - budget.spent.units.get(unit, 0))


def _count(units: dict[str, int], cmd: Spend) -> None:
    units[cmd.unit] = units.get(cmd.unit, 0) + cmd.amount


batchable(Spend, check=check_spend, apply=apply_spend)
