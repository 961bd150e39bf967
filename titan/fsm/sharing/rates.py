"""Rates: a sliding window for each, so that no period, wherever it begins, holds more than the limit.

An attempt pays when it is assigned; a task tells by `Spend` what it has really used. Payments that are
close together share a row, with the time of the last: that bounds a window and errs on the side of waiting.
"""

from __future__ import annotations

from typing import NamedTuple

from titan import limits
from titan.api.states import SUSPENDED
from titan.fsm.expressions.filling import filled_spec
from titan.fsm.kernel import timers
from titan.fsm.kernel.events import RateRefunded
from titan.fsm.kernel.handlers import Turn
from titan.fsm.rules.retry_policy import decode_spec
from titan.fsm.state.features import Feature
from titan.fsm.state.model import Attempt, Job, Run, State
from titan.fsm.state.sharing import RateWindow, WindowId
from titan.spec.messages import msg
from titan.spec.operations import ExpressionError
from titan.spec.sharing import rate_words, units_of
from titan.spec.version_gates import Since


class Cost(NamedTuple):
    """What one start of a job takes of one rate."""

    window: WindowId
    limit: int
    units: int


def costs_of(state: State, run: Run, job: Job) -> list[Cost]:
    """What the job pays as it starts."""
    if not job.features & Feature.RATED or _is_resuming(state, run, job):
        return []
    return _declared_costs(state, run, job)


def _is_resuming(state: State, run: Run, job: Job) -> bool:
    """Whether the job's next attempt continues a suspended one, which has already paid."""
    if state.version < Since.FREE_RESUMPTION or not job.started_ms:
        return False
    last = next((one for one in reversed(job.history) if one.cause != "retracted"), None)
    if last is None or last.cause != SUSPENDED:
        return False
    return all(run.reopened.get(name, 0) <= last.assigned_ms for name in job.parents)


def charge(turn: Turn, run: Run, job: Job, attempt: Attempt) -> None:
    """Pay for a new attempt. A resumed one pays only for the units that it reports."""
    is_resuming = _is_resuming(turn.state, run, job)
    for cost in _declared_costs(turn.state, run, job):
        if is_resuming:
            attempt.prepaid[cost.window[1]] = 0
        else:
            pay(turn, cost)


def _declared_costs(state: State, run: Run, job: Job) -> list[Cost]:
    if not job.features & Feature.RATED:
        return []
    try:
        spec = filled_spec(state, run, decode_spec(job))
    except ExpressionError:
        return []  # a value has gone: the attempt fails before a worker hears of it
    return [
        Cost((run.namespace, one.name, one.period_ms), one.limit, units_of(one))
        for one in spec.rates
    ]


def recent(state: State, window: WindowId, *, now_ms: int) -> list[tuple[int, int]]:
    """The payments that still count."""
    known = state.rates.get(window)
    return [row for row in known.spent if row[0] + window[2] > now_ms] if known else []


def free_at_ms(state: State, cost: Cost, *, now_ms: int, beside: int = 0) -> int:
    """When it can be paid, `beside` units that are about to be; 0 when it can now. A job that pays
    only afterwards needs one unit to be left."""
    if cost.window not in state.rates and len(state.rates) >= limits.RATES_MAX:
        return now_ms + limits.RATES_FULL_WAIT_MS
    room = cost.limit - max(cost.units, 1) - beside
    if room < 0:
        return now_ms + cost.window[2]
    for at_ms, units in reversed(recent(state, cost.window, now_ms=now_ms)):
        room -= units
        if room < 0:
            return at_ms + cost.window[2]
    return 0


def why_not(state: State, costs: list[Cost], *, now_ms: int) -> str:
    """Why they cannot be paid now; "" when they can."""
    for cost in costs:
        if free_at_ms(state, cost, now_ms=now_ms):
            _, name, period_ms = cost.window
            if cost.window not in state.rates:
                return msg("the maximum of {} rate limits is already in use", limits.RATES_MAX)
            return msg("rate limit '{}' of {} is reached", name, rate_words(cost.limit, period_ms))
    return ""


def pay(turn: Turn, cost: Cost) -> None:
    """Note the units as spent now."""
    state, now_ms = turn.state, turn.at.now_ms
    rows, units = recent(state, cost.window, now_ms=now_ms), cost.units
    step_ms = -(-cost.window[2] // limits.RATE_ROWS_MAX)
    if units and rows and rows[-1][0] // step_ms == now_ms // step_ms:
        units = min(units + rows.pop()[1], limits.BUDGET_AMOUNT_MAX)
    window = state.rates.setdefault(cost.window, RateWindow(limit=cost.limit))
    window.limit, window.spent = cost.limit, [*rows, (now_ms, units)] if units else rows
    if not window.due_ms:
        _look_again(state, cost.window, after_ms=now_ms)


def spend(turn: Turn, attempt: Attempt, *, name: str, units: int) -> None:
    """A task has used so many units, first of those that its start has paid. The rest may be over the
    limit: later jobs wait for that."""
    run = turn.state.runs[attempt.run]
    for cost in _declared_costs(turn.state, run, run.jobs[attempt.job]):
        if cost.window[1] == name:
            left = attempt.prepaid.get(name, cost.units) - units
            attempt.prepaid[name] = max(0, left)
            if left < 0:
                pay(turn, cost._replace(units=-left))


def settle(turn: Turn, attempt: Attempt) -> None:
    """A task that has told what it used has ended by itself: it gets back what it has paid too much."""
    run = turn.state.runs[attempt.run]
    for cost in _declared_costs(turn.state, run, run.jobs[attempt.job]):
        if left := attempt.prepaid.get(cost.window[1]):
            _refund(turn, cost.window, left, since_ms=attempt.assigned_ms)


def _refund(turn: Turn, window: WindowId, units: int, *, since_ms: int) -> None:
    """Take units off the oldest payments that can be this attempt's. One that is older than the period
    gets nothing: what it paid may have left the window, and the rest be others'."""
    known = turn.state.rates.get(window)
    if known is None or since_ms + window[2] <= turn.at.now_ms:
        return
    for place, (at_ms, spent) in enumerate(known.spent):
        if at_ms >= since_ms:
            back = min(units, spent)
            known.spent[place] = (at_ms, spent - back)
            units -= back
    turn.events.append(RateRefunded(*window))


def expire(turn: Turn, key: tuple[str, ...]) -> None:
    """The timer of a window: it goes once nothing in it counts."""
    window = (key[0], key[1], int(key[2]))
    if rows := recent(turn.state, window, now_ms=turn.at.now_ms):
        _look_again(turn.state, window, after_ms=rows[-1][0])
    else:
        del turn.state.rates[window]


def _look_again(state: State, window: WindowId, *, after_ms: int) -> None:
    due_ms = state.rates[window].due_ms = after_ms + window[2]
    timers.set_timer(state, timers.RATE, *map(str, window), due_ms=due_ms)
