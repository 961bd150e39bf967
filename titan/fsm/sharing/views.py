"""Concurrency keys and rates as people see them."""

from __future__ import annotations

import heapq
from collections import Counter
from collections.abc import Iterable
from itertools import islice
from typing import Final

from titan.api.teams import Claimant, ConcurrencyView, LimitsView, ListLimits, RateView
from titan.fsm.sharing import rates
from titan.fsm.state.model import State
from titan.fsm.state.sharing import ConcurrencyKey, WindowId
from titan.limits import LIMITS_TOLD_MAX

_NAMED_MAX: Final = 3


def list_limits(state: State, _: ListLimits) -> LimitsView:
    """Answers `ListLimits`."""
    keys = {name: key for (_namespace, name), key in state.concurrency_keys.items() if key.holders}
    longest = heapq.nsmallest(LIMITS_TOLD_MAX, keys, key=lambda name: (-_waiting(keys[name]), name))
    windows = [_rate(state, one) for one in state.rates]
    fullest = heapq.nlargest(LIMITS_TOLD_MAX, windows, key=lambda one: one.spent / one.limit)
    return LimitsView(
        keys=tuple(_key(state, name, keys[name]) for name in longest),
        rates=tuple(fullest),
        more=len(keys) - len(longest) + len(windows) - len(fullest),
    )


def waiting_for_keys(state: State) -> Counter[str]:
    """How many runs and jobs of each namespace do."""
    found: Counter[str] = Counter()
    for (namespace, _), key in state.concurrency_keys.items():
        if key.lines:
            found[namespace] += _waiting(key)
    return found


def _waiting(key: ConcurrencyKey) -> int:
    return sum(map(len, key.lines.values()))


def _key(state: State, name: str, key: ConcurrencyKey) -> ConcurrencyView:
    newest = state.key_claims[key.holders[-1]]
    return ConcurrencyView(
        key=name,
        limit=next(one.limit for one in newest.limits if one.key == name),
        held=len(key.holders),
        waiting=_waiting(key),
        holders=_first(state, key.holders),
        next=_first(state, heapq.merge(*key.lines.values())),
    )


def _first(state: State, numbers: Iterable[int]) -> tuple[Claimant, ...]:
    found = (state.key_claims[number] for number in islice(numbers, _NAMED_MAX))
    return tuple(Claimant(claim.run, claim.job) for claim in found)


def _rate(state: State, window: WindowId) -> RateView:
    spent = sum(units for _, units in rates.recent(state, window, now_ms=state.now_ms))
    return RateView(
        name=window[1], limit=state.rates[window].limit, period_ms=window[2], spent=spent
    )
